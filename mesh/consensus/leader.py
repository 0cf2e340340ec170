"""
What a leader knows of those it tells the log, and what it makes of their answers.

It lasts for one term: who leads again begins anew.

Source: Ongaro, Ousterhout, extended version, 2014, §5.3, §5.4.2, https://raft.github.io/raft.pdf;
Ongaro: Consensus: Bridging Theory and Practice, 2014, §10.2 (the next batch does not wait for the
last answer).
"""

from __future__ import annotations

from typing import Final

from attrs import Factory

from capability.ids import NodeKey
from crdt.classes import define
from mesh.consensus.effects import Append, Appended, Install, Installed, RaftMessage, Tell
from mesh.consensus.log import Log, Snapshot

#: Entries of one `Append`, in bytes, if it has more than one. A guess: some ms of a slow link.
APPEND_BYTES_MAX: Final = 64 * 1024
#: `Append`s with entries that one follower has not answered; more wait, and go together.
#: The bound avoids flooding a slow follower.
FLIGHTS_MAX: Final = 8
#: A piece of a snapshot; the next one follows the answer. A few milliseconds on a slow link.
PIECE_BYTES_MAX: Final = 64 * 1024


@define
class Follower:
    """How far one that is told the log has it (`match`), and what it is told next."""

    next: int
    match: int = 0
    #: An answer to what was said before this number tells nothing new about `next`.
    since: int = 0
    #: The last entry of each `Append` that is not answered. At most FLIGHTS_MAX.
    flights: list[int] = Factory(list)
    #: The snapshot that is on its way, and how much of it is there.
    snapshot: Snapshot | None = None
    offset: int = 0


class Leading:
    """The leader's side of one term."""

    __slots__ = ("_log", "_own", "_term", "first", "followers", "number")

    def __init__(self, own: NodeKey, term: int, log: Log) -> None:
        self._own = own
        self._term = term
        self._log = log
        #: The first entry of this term: until it is decided nothing else is known to be.
        self.first = log.last + 1
        self.number = 0
        others = (node for node in log.voters if node != own)
        self.followers = {node: Follower(log.last + 1) for node in others}

    # What is said

    def beat(self) -> list[Tell]:
        """Tell everybody that this node leads, and what they lack."""
        self.number += 1
        return [Tell(node, self._next(each)) for node, each in self.followers.items()]

    def spread(self) -> list[Tell]:
        """Tell new entries to all who are not behind with their answers."""
        said = []
        for node, each in self.followers.items():
            while self._is_owed(each):
                said.append(Tell(node, self._next(each)))
        return said

    def _is_owed(self, follower: Follower) -> bool:
        has_room = len(follower.flights) < FLIGHTS_MAX
        is_here = self._log.term_at(follower.next) is not None
        return has_room and is_here and self._log.term_at(follower.next - 1) is not None

    def _next(self, follower: Follower) -> RaftMessage:
        log, after = self._log, follower.next - 1
        log_term = log.term_at(after)
        if log_term is None:
            return self._piece(follower)
        entries = log.batch(after, APPEND_BYTES_MAX) if self._is_owed(follower) else ()
        if entries:
            follower.next = entries[-1].index + 1
            follower.flights.append(entries[-1].index)
        return Append(self._term, self.number, after, log_term, entries, log.commit)

    def _piece(self, follower: Follower) -> Install:
        whole = follower.snapshot
        # One that is on its way goes on, if the entries after it are still here.
        if whole is None or self._log.term_at(whole.index) is None:
            whole = follower.snapshot = self._log.snapshot
            follower.offset = 0
        end = follower.offset + PIECE_BYTES_MAX
        piece = Snapshot(whole.index, whole.term, whole.voters, whole.state[follower.offset : end])
        is_last = end >= len(whole.state)
        return Install(self._term, self.number, piece, follower.offset, is_last)

    # What is answered

    def appended(self, sender: NodeKey, answer: Appended) -> list[Tell]:
        """A follower's log agrees up to somewhere, or does not."""
        follower = self.followers.get(sender)
        if follower is None:
            return []
        if answer.is_matching:
            follower.match = max(follower.match, min(answer.index, self._log.last))
            follower.next = max(follower.next, follower.match + 1)
            follower.flights = [last for last in follower.flights if last > follower.match]
            if follower.snapshot is not None and follower.match >= follower.snapshot.index:
                follower.snapshot = None
            return []
        if answer.number < follower.since:
            return []
        # Whatever else is under way will be refused, too: one answer to it is enough.
        self.number += 1
        follower.since = self.number
        follower.flights.clear()
        agreeing = self._log.agreeing(answer.index, answer.log_term)
        follower.next = max(follower.match, min(agreeing, self._log.last)) + 1
        return [Tell(sender, self._next(follower))]

    def installed(self, sender: NodeKey, answer: Installed) -> list[Tell]:
        """A piece of the snapshot has come: the next one."""
        follower = self.followers.get(sender)
        if follower is None:
            return []
        if follower.snapshot is None or follower.snapshot.index != answer.index:
            return []
        has_more = answer.offset > follower.offset
        follower.offset = answer.offset
        # Of two equal answers one is followed by a piece; the beats repeat what is lost.
        return [Tell(sender, self._next(follower))] if has_more else []

    def decided(self) -> int:
        """
        The last entry that a majority has.

        One of an earlier term counts only with one of this term after it (figure 8).
        """
        matches = {node: each.match for node, each in self.followers.items()}
        index = self._majority(matches, own=self._log.last)
        return max(index, self._log.commit) if index >= self.first else self._log.commit

    def _majority(self, reached: dict[NodeKey, int], *, own: int) -> int:
        """What a majority of the voters has reached; this node is one of them, or not any more."""
        order = sorted((reached.get(node, own) for node in self._log.voters), reverse=True)
        return order[len(order) // 2]
