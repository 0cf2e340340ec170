"""
Comparison of two nodes' frontier rows, and the shared history that shortens it.

The initiator sends its rows, sorted, in several messages: all of them, or those changed since a
root that both have confirmed. The responder merges each message with its own rows and returns those
of the lanes in which it has more. After one round trip both know what they lack, and neither has
stored the other's list.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from capability.frontier import FrontierRow
from capability.ids import NodeKey, digest
from crdt.classes import define, frozen
from mesh.core.bounded import put_newest
from mesh.core.ports import ReplicaPort
from mesh.gossip.limits import COMMON_ROOTS_MAX, ROWS_MAX
from mesh.gossip.messages import Rows
from mesh.gossip.ranges import LaneKey

_DOMAIN_COMMON: Final = b"worknode-mesh/v1/common\0"


def key_of(row: FrontierRow) -> LaneKey:
    """Return the key that identifies and sorts a row: (lane, author)."""
    return (row.lane, row.author)


def all_rows(replica: ReplicaPort) -> list[FrontierRow]:
    """Return the row of every stored lane, ascending by (lane, author)."""
    return [*replica.rows(0), *replica.rows(1)]


@frozen
class Difference:
    """How this node's copy of a lane differs from a peer's, going by their heads."""

    #: The peer has entries beyond the local head.
    want: bool
    #: This node has something that the peer lacks, so the local row is worth sending.
    offer: bool
    #: This node has a fork proof that the peer lacks.
    proof: bool
    #: Same seq, no proof, different heads: the copies diverge at an unknown earlier position.
    split: bool
    #: Same proof but different branches after it: one side lacks the other's branch.
    branch: bool


def compare(mine: FrontierRow, theirs: FrontierRow) -> Difference:
    """Work out how this node's copy of a lane differs from a peer's, from their heads."""
    same_seq = mine.seq == theirs.seq
    differ = same_seq and mine.seq > 0 and mine.head != theirs.head
    branch = bool(mine.proof) and mine.proof == theirs.proof and mine.head != theirs.head
    return Difference(
        want=theirs.seq > mine.seq and not branch,
        offer=mine.seq > theirs.seq or differ or branch or mine.proof != theirs.proof,
        proof=bool(mine.proof) and mine.proof != theirs.proof,
        branch=branch,
        # A lane with a fork proof needs no bisection. If the proofs differ, they are exchanged
        # first, which changes the rows. If both sides have the same proof, their copies are equal
        # below the fork, because the proof's headers hash the earlier entries.
        split=differ and not mine.proof and not theirs.proof,
    )


def parts_of(exchange: int, base: bytes, rows: Sequence[FrontierRow]) -> Iterator[Rows]:
    """Split a list of rows into peer messages, always at least one."""
    for part, start in enumerate(range(0, max(len(rows), 1), ROWS_MAX)):
        chunk = tuple(rows[start : start + ROWS_MAX])
        yield Rows(exchange, base, part, start + ROWS_MAX >= len(rows), chunk)


@define
class PartSequence:
    """Checks that the messages of a peer's list of rows arrive in order and sorted."""

    exchange: int
    _next: int = 0
    _last: LaneKey = (-1, NodeKey(b""))

    def accept(self, rows: Rows) -> bool:
        """Whether *rows* is the next expected message of the list; if so, advance."""
        if rows.exchange != self.exchange or rows.part != self._next:
            return False
        if rows.rows:
            if key_of(rows.rows[0]) <= self._last:
                return False
            self._last = key_of(rows.rows[-1])
        self._next += 1
        return True


@define
class RowMerge:
    """The state of a response that merges this node's rows with a peer's, message by message."""

    parts: PartSequence
    #: The local rows that may differ: all, or those changed since the base.
    mine: Sequence[FrontierRow]
    position: int = 0
    sent: int = 0

    def merge_part(self, rows: Rows, replica: ReplicaPort) -> list[FrontierRow]:
        """Return the local rows, up to this message's last, that have something the peer lacks."""
        theirs = {key_of(row): row for row in rows.rows}
        end = max(theirs, default=(-1, NodeKey(b"")))
        offered = {}
        while self.position < len(self.mine) and (
            rows.last or key_of(self.mine[self.position]) <= end
        ):
            row = self.mine[self.position]
            self.position += 1
            # If the peer has not listed the lane, its row is unchanged since the base, absent, or
            # beyond `ROWS_LISTED_MAX`.
            if key_of(row) not in theirs:
                offered[key_of(row)] = row
        for key, their_row in theirs.items():
            # Use the current row, not the one from the start of the exchange.
            my_row = replica.row(key[1], key[0])
            if compare(my_row, their_row).offer:
                offered[key] = my_row
        return [offered[key] for key in sorted(offered)]

    def messages(self, rows: Rows, offered: Sequence[FrontierRow]) -> Iterator[Rows]:
        """
        Yield the response to the message *rows*, made of the local rows *offered*.

        The last part of the peer's list ends the response.
        """
        if not offered and not rows.last:
            return
        for message in parts_of(rows.exchange, rows.base, offered):
            last = message.last and rows.last
            yield Rows(rows.exchange, rows.base, self.sent, last, message.rows)
            self.sent += 1


class CommonRoots:
    """
    The roots that a peer confirmed as equal, with our version at the time.

    They are kept in memory only, so the first exchange after a restart sends all rows. A remembered
    version is always durable, because messages are sent after the commit that they depend on.
    """

    __slots__ = ("_by_peer", "_versions")

    def __init__(self) -> None:
        self._versions: dict[bytes, int] = {}
        self._by_peer: dict[NodeKey, bytes] = {}

    def remember(self, peer: NodeKey, roots: tuple[bytes, bytes], version: int) -> None:
        """Record that *peer* has the logs that this node had at change counter *version*."""
        base = digest(_DOMAIN_COMMON, roots[0] + roots[1])
        put_newest(self._versions, base, version, COMMON_ROOTS_MAX)
        put_newest(self._by_peer, peer, base, COMMON_ROOTS_MAX)

    def of_peer(self, peer: NodeKey) -> tuple[bytes, int] | None:
        """Return the root and local version from when *peer* was last in sync, or None."""
        base = self._by_peer.get(peer, b"")
        version = self._versions.get(base)
        return None if version is None else (base, version)

    def version(self, base: bytes) -> int | None:
        """Return the replica's change counter at which its logs had the hash *base*, or None."""
        return self._versions.get(base)
