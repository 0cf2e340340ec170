"""
Log replication: a leader's record of each follower's progress, for one term.

Source: Ongaro, Ousterhout, extended version, 2014, §5.3, §5.4.2, https://raft.github.io/raft.pdf;
    Ongaro: Consensus: Bridging Theory and Practice, 2014, §10.2 (pipelining).
"""

from __future__ import annotations

from typing import Final

from attrs import Factory

from capability.ids import NodeKey
from crdt.classes import define
from mesh.consensus.effects import Append, Appended, Install, Installed, RaftMessage, SendMessage
from mesh.consensus.log import Log, Snapshot

#: Entry bytes in an `Append` with several entries. An estimate: a few ms on a slow link.
APPEND_BYTES_MAX: Final = 64 * 1024
#: Unacknowledged non-empty `Append`s per follower, to avoid flooding a slow one. Further entries
#: wait and are sent together.
IN_FLIGHT_MAX: Final = 8
#: Size of a snapshot chunk, a few ms on a slow link. The next is sent after the response.
CHUNK_BYTES_MAX: Final = 64 * 1024


@define
class Follower:
    """The Raft leader's record of one follower: how much log it has, and what to send it next."""

    next: int
    match: int = 0
    #: Responses to messages before this number are too old to affect `next`.
    since: int = 0
    #: The last index of each unacknowledged `Append`. At most IN_FLIGHT_MAX.
    in_flight: list[int] = Factory(list)
    #: The snapshot in transit, and how much of it has arrived.
    snapshot: Snapshot | None = None
    offset: int = 0


class LeaderState:
    """The leader's state for one term."""

    __slots__ = ("_log", "_own", "_term", "first", "followers", "number")

    def __init__(self, own: NodeKey, term: int, log: Log) -> None:
        self._own = own
        self._term = term
        self._log = log
        #: The first entry of this term. Until it commits, the commit index is not known.
        self.first = log.last + 1
        self.number = 0
        others = (node for node in log.voters if node != own)
        self.followers = {node: Follower(log.last + 1) for node in others}

    # Sending

    def heartbeat(self) -> list[SendMessage]:
        """Return a heartbeat for every follower, with any entries that it lacks."""
        self.number += 1
        return [
            SendMessage(node, self._next(follower)) for node, follower in self.followers.items()
        ]

    def replicate(self) -> list[SendMessage]:
        """Return messages with new entries for followers that have few in flight."""
        messages = []
        for node, follower in self.followers.items():
            while self._can_send(follower):
                messages.append(SendMessage(node, self._next(follower)))
        return messages

    def _can_send(self, follower: Follower) -> bool:
        has_room = len(follower.in_flight) < IN_FLIGHT_MAX
        is_retained = self._log.term_at(follower.next) is not None
        return has_room and is_retained and self._log.term_at(follower.next - 1) is not None

    def _next(self, follower: Follower) -> RaftMessage:
        log = self._log
        after = follower.next - 1
        log_term = log.term_at(after)
        if log_term is None:
            return self._snapshot_chunk(follower)
        entries = log.batch(after, APPEND_BYTES_MAX) if self._can_send(follower) else ()
        if entries:
            follower.next = entries[-1].index + 1
            follower.in_flight.append(entries[-1].index)
        return Append(self._term, self.number, after, log_term, entries, log.commit)

    def _snapshot_chunk(self, follower: Follower) -> Install:
        snapshot = follower.snapshot
        # Continue a snapshot in transit if the entries after it are still retained.
        if snapshot is None or self._log.term_at(snapshot.index) is None:
            snapshot = follower.snapshot = self._log.snapshot
            follower.offset = 0
        end = follower.offset + CHUNK_BYTES_MAX
        chunk = Snapshot(
            snapshot.index, snapshot.term, snapshot.voters, snapshot.state[follower.offset : end]
        )
        is_last = end >= len(snapshot.state)
        return Install(self._term, self.number, chunk, follower.offset, is_last)

    # Responses

    def on_appended(self, sender: NodeKey, response: Appended) -> list[SendMessage]:
        """Handle a follower's response to Raft's AppendEntries; resend if the logs differ."""
        follower = self.followers.get(sender)
        if follower is None:
            return []
        if response.is_matching:
            follower.match = max(follower.match, min(response.index, self._log.last))
            follower.next = max(follower.next, follower.match + 1)
            follower.in_flight = [last for last in follower.in_flight if last > follower.match]
            if follower.snapshot is not None and follower.match >= follower.snapshot.index:
                follower.snapshot = None
            return []
        if response.number < follower.since:
            return []
        # The other appends in flight will be rejected too, so ignore their responses.
        self.number += 1
        follower.since = self.number
        follower.in_flight.clear()
        match_hint = self._log.match_hint(response.index, response.log_term)
        follower.next = max(follower.match, min(match_hint, self._log.last)) + 1
        return [SendMessage(sender, self._next(follower))]

    def on_installed(self, sender: NodeKey, response: Installed) -> list[SendMessage]:
        """Handle a follower's acknowledgement of a Raft snapshot chunk by sending the next one."""
        follower = self.followers.get(sender)
        if follower is None:
            return []
        if follower.snapshot is None or follower.snapshot.index != response.index:
            return []
        has_more = response.offset > follower.offset
        follower.offset = response.offset
        # A duplicate response triggers no chunk; heartbeats repeat lost ones.
        return [SendMessage(sender, self._next(follower))] if has_more else []

    def commit_index(self) -> int:
        """
        Return the last index that a majority has.

        An entry from an earlier term commits only with a later one from this term (figure 8 of the
        Raft paper).
        """
        matches = {node: follower.match for node, follower in self.followers.items()}
        index = self._majority(matches, own=self._log.last)
        return max(index, self._log.commit) if index >= self.first else self._log.commit

    def _majority(self, reached: dict[NodeKey, int], *, own: int) -> int:
        """Return the highest log index that a majority has reached; *own* is this node's."""
        order = sorted((reached.get(node, own) for node in self._log.voters), reverse=True)
        return order[len(order) // 2]
