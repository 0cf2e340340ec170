"""
Successions: signed handovers of a task from one group of voters to the next.

Voters leave or move to other machines. A majority of a task's voters then signs a handover to new
voters, and issues no further permits. The handover gives the task a new lot, so the same voters can
return later. The new voters continue the numbering of decisions.

Source: docs/internals/formats/log.md §Permits.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import Value, array, ascending, decode_body, encode_body, fixed, unsigned
from capability.ids import DOMAIN_SUCCESSION, WORKNODE_BYTES, NodeKey, digest
from capability.keys import PUBLIC_BYTES
from capability.permit import VOTERS_MAX, Voters, read_signatures, verify_permit
from crdt.classes import frozen

#: How often the voters of one task can change. Later successions are ignored.
SUCCESSIONS_MAX: Final = 64
#: Size of the cache of tasks' voters; an estimate of the number of tasks in use.
_SEATS_MAX: Final = 4_096


@frozen
class Succession:
    """
    A signed handover of the right to decide who may claim a task, to the nodes *keys*.

    An exclusive task is awarded by a majority of a fixed group of nodes, so that it never runs
    twice at once. That majority signs a handover to replace the group, for example when a node
    leaves. *index* is the handover's position in the outgoing group's consensus log.
    """

    index: int
    keys: tuple[NodeKey, ...]
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """
        Serialize this signed change of the nodes that decide who may claim a task.

        It is stored in a field of the task.
        """
        return encode_body((self.index, self.keys, self.signatures), "succession")

    @classmethod
    def decode(cls, data: bytes) -> Succession:
        """
        Deserialize a signed change of the nodes that decide who may claim a task.

        Raises FormError if it is malformed.
        """
        index, keys, pairs = decode_body(data, 3, "succession")
        return cls(
            unsigned(index, "succession index", least=1),
            read_voters(keys),
            read_signatures(pairs),
        )


def read_voters(value: Value) -> tuple[NodeKey, ...]:
    """Decode the sorted public keys of a consensus group's voting nodes. Raises FormError."""
    listed = array(value, "voters", least=1, most=VOTERS_MAX)
    keys = tuple(NodeKey(fixed(key, PUBLIC_BYTES, "voter")) for key in listed)
    ascending(keys, "voters")
    return keys


def statement(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    """
    Return the bytes to sign so that the nodes *keys* decide from now on who may claim a task.

    A majority of the nodes that have decided it so far must sign. *lot* identifies the task, and
    *index* is the handover's position in their consensus log.
    """
    return DOMAIN_SUCCESSION + _change(lot, index, keys)


def _change(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    return lot + index.to_bytes(8, "big") + b"".join(keys)


@frozen
class Seat:
    """
    A group of nodes whose majority decides, or once decided, who may claim an exclusive task.

    The group is replaced when, for example, one of its nodes leaves. *base* is the sum of the log
    positions of the earlier handovers; this group's attempt numbers are offset by it.
    """

    voters: bytes
    base: int = 0

    @property
    def lot(self) -> bytes:
        """
        The id under which the nodes that decide who may claim a task record their decisions.

        It is unique to this task and group, so their signatures are valid for no other.
        """
        return self.voters[:WORKNODE_BYTES]

    @property
    def keys(self) -> tuple[NodeKey, ...]:
        """The public keys of the nodes that decide who may claim the task; empty if malformed."""
        try:
            return Voters.decode(self.voters).keys
        except FormError:
            return ()

    def allows(self, permit: bytes, holder: NodeKey, session: bytes) -> int | None:
        """
        Verify that a majority of this group of nodes signed *permit*, awarding an agent a task.

        The agent is *session* on the node *holder*. Returns the number of its attempt at the task,
        or None if the permit is invalid.
        """
        index = verify_permit(self.voters, permit, holder, session)
        return None if index is None else self.base + index


@lru_cache(maxsize=_SEATS_MAX)
def seats(voters: bytes, successions: tuple[bytes, ...]) -> tuple[Seat, ...]:
    """
    Return each group of nodes that has decided who may claim a task, the current one last.

    A group hands over to a new one when, for example, one of its nodes leaves.

    Args:
        voters: The group named when the task was created.
        successions: The stored handovers from one group to the next, from any author.

    Never raises. Cost: 55 µs per signature, then cached.
    """
    groups, remaining = [Seat(voters)], {*successions}
    while remaining and len(groups) <= SUCCESSIONS_MAX:
        signed = {data: seat for data in remaining if (seat := _next(groups[-1], data)) is not None}
        if not signed:
            break
        # Honest voters sign only one succession.
        data = min(signed)
        groups.append(signed[data])
        remaining.remove(data)
    return tuple(groups)


def _next(seat: Seat, data: bytes) -> Seat | None:
    """
    Return the nodes that next decide who may claim a task, after the current group *seat*.

    Returns None unless *data* is a handover record signed by a majority of the current group.
    """
    try:
        group, succession = Voters.decode(seat.voters), Succession.decode(data)
    except FormError:
        return None
    if not group.have_signed(
        statement(group.lot, succession.index, succession.keys), succession.signatures
    ):
        return None
    lot = digest(
        DOMAIN_SUCCESSION, _change(group.lot, succession.index, succession.keys), WORKNODE_BYTES
    )
    return Seat(Voters(lot, succession.keys).encode(), seat.base + succession.index)
