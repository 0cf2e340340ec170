"""
Fetching from one peer: missing entries, branches of forked lanes, and fork evidence.

One request for entries, a *window*, is in flight per link, and each lane on one link at a time.
Entries that a peer advertises but does not send are reported and requested from other peers.
"""

from __future__ import annotations

from collections.abc import Callable

from mesh.core.effects import Effect, Log, Send
from mesh.core.inputs import Now
from mesh.core.limits import REPAIR_INTERVAL_MS, WINDOW_BYTES
from mesh.core.ports import ReplicaPort
from mesh.gossip.bisect import Bisection, ForkFound, SearchFailed
from mesh.gossip.branch import BranchFetch
from mesh.gossip.limits import IN_FLIGHT_MS_MAX, SLOW_WINDOW_MS_MAX
from mesh.gossip.messages import Entries, Get, GetById, GetHeaders, Headers, Message, Range
from mesh.gossip.ranges import InFlight, LaneKey
from mesh.gossip.serve import PullRequest, respond
from mesh.gossip.session import Session, Window


class Pull:
    """The part of anti-entropy that fetches missing entries, each lane from one peer at a time."""

    __slots__ = ("_encode", "_in_flight", "_replica")

    def __init__(self, replica: ReplicaPort, encode: Callable[[Message], bytes]) -> None:
        self._replica = replica
        self._encode = encode
        self._in_flight = InFlight()

    def _send(self, session: Session, message: Message) -> Effect:
        return Send(session.link, self._encode(message))

    # The peer's requests

    def serve(self, session: Session, request: PullRequest, now: Now) -> list[Effect]:
        """Respond to a request for entries or headers, or hold it until the link drains."""
        if session.blocked:
            session.deferred_requests[type(request)] = request
            return []
        # The roots are expected to differ while the peer is fetching.
        session.exchange_ms = max(session.exchange_ms, now.mono_ms + REPAIR_INTERVAL_MS)
        session.served = session.busy
        return [self._send(session, respond(request, self._replica))]

    # This node's requests

    def send_requests(self, session: Session, now: Now) -> list[Effect]:
        """Send a peer the next requests for missing entries, unless its send buffer is full."""
        if session.blocked:
            return []
        effects: list[Effect] = []
        while session.bisection is None and session.split:
            key = min(session.split)
            high = min(session.split.pop(key), self.stored_seq(key))
            floor = self._replica.floor(key[1], key[0])
            if high > floor:
                session.bisection = Bisection(key, high, floor)
                effects.append(self._request_headers(session, session.bisection))
        if session.branch is None and session.branches:
            effects.append(self._request_headers(session, session.next_branch(now.mono_ms)))
        if session.window is None and session.wants:
            effects += self._next_window(session, now)
        return effects

    def stored_seq(self, key: LaneKey) -> int:
        return self._replica.row(key[1], key[0]).seq

    def _next_window(self, session: Session, now: Now) -> list[Effect]:
        ranges = self._choose(session, now)
        if not ranges and session.wants and not session.wants.free_ms:
            if not session.wants.next_pass():
                return [self._report_undelivered(session, now)]
            ranges = self._choose(session, now)
        # Waiting for lanes reserved by other links is not this peer's failure.
        session.progress_ms = now.mono_ms
        if not ranges:
            return []
        session.window = Window(session.next_number(), ranges, now.mono_ms)
        if now.mono_ms >= session.reserved_until_ms:
            session.reserved_until_ms = now.mono_ms + IN_FLIGHT_MS_MAX
        for item in ranges:
            self._in_flight.reserve((item.lane, item.author), session.link, now.mono_ms)
        return [self._send(session, Get(session.window.request, ranges, WINDOW_BYTES))]

    def _choose(self, session: Session, now: Now) -> tuple[Range, ...]:
        return session.wants.choose(
            self.stored_seq,
            lambda key: self._in_flight.is_available(key, session.link, now.mono_ms),
            self._in_flight.reserved_until,
        )

    def _report_undelivered(self, session: Session, now: Now) -> Effect:
        lanes = len(session.wants)
        session.wants.clear()
        if session.gained:
            session.failures = 0
        session.suspend_requests(now.mono_ms)
        return _warn(session, "repair.unkept", ("lanes", lanes), now)

    def on_entries(self, session: Session, message: Entries) -> bool:
        """Record which lanes a response advanced. Ignore an unrequested one and return False."""
        window = session.window
        if window is None or window.request != message.request:
            return False
        advanced = [
            index
            for index, item in enumerate(window.ranges)
            if self.stored_seq((item.lane, item.author)) >= item.first
        ]
        # If the budget truncated the response, the ranges after that point are not stalled.
        reached = len(window.ranges) if message.done else max(advanced, default=0) + 1
        for index, item in enumerate(window.ranges[:reached]):
            key = (item.lane, item.author)
            if index in advanced:
                session.wants.advanced(key)
                session.gained = True
            else:
                session.wants.stall(key)
        self.release(session)
        return True

    def keep_lanes(self, session: Session, now: Now) -> None:
        """Keep the lanes of a slow response reserved, so that no other link fetches them too."""
        window = session.window
        if window is None or now.mono_ms >= window.since_ms + SLOW_WINDOW_MS_MAX:
            return
        for item in window.ranges:
            key = item.lane, item.author
            if self._in_flight.is_available(key, session.link, now.mono_ms):
                self._in_flight.reserve(key, session.link, now.mono_ms)

    def release(self, session: Session) -> None:
        """Drop the outstanding request to a peer, so that others can be asked for the same logs."""
        if session.window is not None:
            keys = [(item.lane, item.author) for item in session.window.ranges]
            self._in_flight.release(keys, session.link)
            session.window = None

    def give_up(self, session: Session, now: Now) -> Effect:
        """Abandon a stalled round of anti-entropy with a peer, back off, and return a warning."""
        self.release(session)
        lanes = len(session.wants)
        session.reset()
        session.suspend_requests(now.mono_ms)
        return _warn(session, "repair.timeout", ("lanes", lanes), now)

    # Forks

    def on_mismatch(self, session: Session, key: LaneKey, seq: int, now: Now) -> None:
        """Queue a search for where a log forks, as the peer's entry at *seq* differs from ours."""
        session.wants.drop(key)
        if now.mono_ms >= session.backoff_until_ms and self.stored_seq(key) >= seq:
            session.add_bisection(key, seq)
            session.mark_progress(now.mono_ms)

    def on_fork_proved(self, session: Session, key: LaneKey) -> None:
        """Stop requesting a lane beyond its proven fork. The selected branch is fetched by id."""
        proof = self._replica.fork_proof(key[1], key[0])
        if proof is not None:
            session.wants.cap(key, proof[0].header.seq - 1)

    def _request_headers(self, session: Session, search: Bisection | BranchFetch) -> Effect:
        lane, author = search.key
        seqs = search.next_request(session.next_number())
        return self._send(session, GetHeaders(search.request, author, lane, seqs))

    def on_headers(
        self, session: Session, message: Headers, now: Now
    ) -> tuple[list[Effect], ForkFound | None]:
        """
        Continue the search for a fork, or for a selected branch, with a peer's headers.

        Return the effects, and the fork's proof if it was just found.
        """
        branch = session.branch
        if branch is not None and branch.request == message.request:
            session.progress_ms = now.mono_ms
            return self._on_branch(session, branch, message, now), None
        search = session.bisection
        if search is None or search.request != message.request:
            return [], None
        session.progress_ms = now.mono_ms
        lane, author = search.key
        result = search.on_headers(
            message.headers, lambda seq: self._replica.header_at(author, lane, seq)
        )
        match result:
            case None:
                return [self._request_headers(session, search)], None
            case ForkFound():
                session.bisection = None
                return [], result
            case SearchFailed(reason):
                session.bisection = None
                session.suspend_requests(now.mono_ms)
                return [_warn(session, "repair.no_fork", ("reason", reason), now)], None

    # Pinned branches

    def _on_branch(
        self, session: Session, branch: BranchFetch, message: Headers, now: Now
    ) -> list[Effect]:
        lane, author = branch.key
        failed = branch.on_headers(
            message.headers, lambda seq, entry_id: self._replica.holds(author, lane, seq, entry_id)
        )
        if failed is not None:
            # The peer's row may have changed; the next comparison will find the branch again.
            session.branch = None
            session.failed(now.mono_ms)
            return [_warn(session, "repair.no_branch", ("reason", failed.reason), now)]
        if not branch.is_walk_complete and now.mono_ms >= branch.until_ms:
            # An author can sign more headers than any node could walk.
            session.branch = None
            session.branch_timed_out(branch.key)
            session.failed(now.mono_ms)
            return [_warn(session, "repair.no_branch", ("reason", "the branch is too long"), now)]
        if not branch.is_walk_complete:
            return [self._request_headers(session, branch)]
        session.branch_timeouts.pop(branch.key, None)
        return self._fetch_branch(session, branch, now)

    def _fetch_branch(self, session: Session, branch: BranchFetch, now: Now) -> list[Effect]:
        """Request the missing entries of a forked lane's selected branch, lowest first."""
        lane, author = branch.key
        ids = branch.missing(lambda seq, entry_id: self._replica.holds(author, lane, seq, entry_id))
        if not ids:
            session.branch = None
            return []
        self._replica.expect(ids)
        session.fetch = Window(session.next_number(), (), now.mono_ms)
        return [self._send(session, GetById(session.fetch.request, ids))]

    def on_branch_entries(
        self, session: Session, message: Entries, now: Now
    ) -> list[Effect] | None:
        """Handle requested entries of a forked lane's branch. Return None if unrequested."""
        if session.fetch is None or session.fetch.request != message.request:
            return None
        session.fetch = None
        branch = session.branch
        if branch is None:
            return []
        remaining = len(branch.ids)
        effects = self._fetch_branch(session, branch, now)
        if len(branch.ids) < remaining:
            session.gained = True
            session.progress_ms = now.mono_ms
            return effects
        session.branch = None
        session.fetch = None
        session.failed(now.mono_ms)
        return [_warn(session, "repair.no_branch", ("reason", "entries are missing"), now)]


def _warn(session: Session, event: str, detail: tuple[str, object], now: Now) -> Log:
    pause = max(session.exchange_ms - now.mono_ms, 0)
    return Log("warning", event, (("peer", session.peer.hex()), detail, ("pause_ms", pause)))
