"""
Anti-entropy: two nodes compare their logs, and each requests what it lacks.

On each ready link, the nodes exchange `Roots` at least every `REPAIR_INTERVAL_MS`, or every
`IDLE_COMPARE_MS` while they are in sync and nothing changes. If the roots differ, one side sends
its `Rows` and the other responds with the rows in which it has more. Fork proofs follow, then entry
ranges, authority before data, in windows of `WINDOW_BYTES` with one in flight per link. Finally the
roots are compared again, so "in sync" always rests on exchanged digests. The protocol is symmetric:
if both sides start at once, both exchanges are answered.

The engine drives it as follows. Each method returns effects or a `Reconciled`.

- `link_ready` after the peer's hello is accepted, and `link_closed` when the link closes.
- `handle(link, message, now)` for every message except hello, goodbye and push. Pass
  `Reconciled.entries` to the replica and call `entries_done` in the same step, even if none was
  stored. Verify `Reconciled.forks`, pass them to the replica and call `forks_done` in the same
  step, even if they were rejected; it notifies all links.
- `sift` for a push, before its entries go to the replica.
- After a push: `gap` for an entry with missing predecessors, `entries_done` for entries whose
  predecessor differs from the local one, and `proof_stored` if the replica itself saw a fork.
- `frontier_changed` after a step that changed a frontier row.
- `blocked` and `drained` as the link's send buffer fills and empties.
- `congested` while the link is busy with a large transfer.
- `tick` at `deadline`.

False rows cost a bounded number of requests. A peer that does not deliver what it advertises is
reported and backed off, and its lanes are requested from other links.

Source: docs/development/formats/wire.md §Exchange.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from capability.entry import LANE_AUTHORITY, SignedHeader, decode_entry
from capability.errors import FormError
from capability.frontier import proof_digest
from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Congested, Now
from mesh.core.ports import ReplicaPort
from mesh.gossip.bisect import ForkFound
from mesh.gossip.catch_up import STALL_MS, CatchUps
from mesh.gossip.comparison import Comparison
from mesh.gossip.messages import (
    Entries,
    ForkProof,
    Get,
    GetById,
    GetHeaders,
    Headers,
    Message,
    NeedFull,
    Push,
    Roots,
    RootsReply,
    Rows,
)
from mesh.gossip.pull import Pull
from mesh.gossip.ranges import LaneKey
from mesh.gossip.serve import fork_proof
from mesh.gossip.session import LinkSync, Session

__all__ = ["ForkFound", "LinkSync", "Reconcile", "Reconciled"]


@frozen
class Reconciled:
    """The result of a message: effects, entries to ingest, and fork proofs still to verify."""

    effects: list[Effect]
    entries: tuple[bytes, ...] = ()
    forks: tuple[ForkFound, ...] = ()


class Reconcile:
    """Anti-entropy: compares logs with every connected peer and fetches what is missing."""

    __slots__ = (
        "_comparison",
        "_deadlines",
        "_encode",
        "_node",
        "_pull",
        "_replica",
        "_sessions",
        "_touched",
        "catch_ups",
    )

    def __init__(
        self, node: NodeKey, replica: ReplicaPort, encode: Callable[[Message], bytes]
    ) -> None:
        self._node = node
        self._replica = replica
        self._encode = encode
        self._comparison = Comparison(replica, encode)
        self._pull = Pull(replica, encode)
        self.catch_ups = CatchUps(replica)
        # At most LINKS_MAX, enforced by membership.
        self._sessions: dict[int, Session] = {}
        # The deadline of each link. Cached, because it is needed after every batch and most batches
        # touch at most one link.
        self._deadlines: dict[int, int] = {}
        self._touched: dict[int, None] = {}

    def _session(self, link: int) -> Session | None:
        """Return a link's anti-entropy state, and invalidate its cached deadline."""
        self._touched[link] = None
        return self._sessions.get(link)

    # Links

    def link_ready(
        self, link: int, peer: NodeKey, auth_root: bytes, data_root: bytes, now: Now
    ) -> list[Effect]:
        """
        Start anti-entropy with a newly accepted peer, given its roots.

        The node with the lower key starts the comparison, so that only one list of rows is sent.
        The other node starts one if it receives nothing for slightly more than
        `REPAIR_INTERVAL_MS`.
        """
        parity = int(self._node > peer)
        session = Session(link, peer, parity)
        session.catch_up = self.catch_ups.opened(link, peer, now.mono_ms)
        session.compare_later(now.mono_ms)
        self._sessions[link] = session
        self._touched[link] = None
        roots = self._replica.roots()
        if auth_root != roots[0]:
            session.authority_due_ms = now.mono_ms + STALL_MS
        is_equal = (auth_root, data_root) == roots
        if is_equal:
            session.catch_up.complete()
        if parity:
            return []
        if is_equal:
            return self._comparison.request_roots(session, now)
        return self._comparison.begin(session, now)

    def link_closed(self, link: int, now: Now) -> list[Effect]:
        """Forget a closed link, and ask other peers for the lanes it was fetching."""
        self._touched[link] = None
        session = self._sessions.pop(link, None)
        if session is None:
            return []
        self._pull.release(session)
        self.catch_ups.closed(link, session.catch_up, now.mono_ms)
        return self._resume_others(link, now)

    def restart(self, now: Now) -> list[Effect]:
        """Compare and catch up as on new links, after a pruning has moved this node's frontier."""
        sessions = [session for _, session in self._all_sessions()]
        self._sessions.clear()
        for session in sessions:
            self._pull.release(session)
        self.catch_ups = CatchUps(self._replica)
        effects: list[Effect] = []
        for session in sessions:
            effects += self.link_ready(session.link, session.peer, b"", b"", now)
            self._sessions[session.link].blocked = session.blocked
        return effects + self.sync_now(now)

    def blocked(self, link: int) -> None:
        """Pause anti-entropy requests and responses to a peer whose send buffer is full."""
        if (session := self._session(link)) is not None:
            session.blocked = True

    def drained(self, link: int, now: Now) -> list[Effect]:
        """Resume anti-entropy with a peer once its send buffer has room again."""
        session = self._session(link)
        if session is None:
            return []
        session.blocked = False
        waiting, session.deferred_requests = session.deferred_requests, {}
        effects: list[Effect] = []
        for request in waiting.values():
            effects += self._pull.serve(session, request, now)
        return effects + self._resume(session, now)

    def congested(self, item: Congested, now: Now) -> None:
        """Restart the waits for a peer's responses, which queue behind a large transfer."""
        session = self._session(item.link)
        if session is None:
            return
        session.congested_ms = now.mono_ms
        if item.is_receiving:
            self._pull.keep_lanes(session, now)
            self.catch_ups.arriving(session.catch_up, now.mono_ms)

    # Messages

    def handle(self, link: int, message: object, now: Now) -> Reconciled:
        """Handle one message. Unsolicited ones and those on unready links are ignored."""
        session = self._session(link)
        if session is None:
            return Reconciled([])
        match message:
            case Entries(request, entries):
                windows = session.window, session.fetch
                is_requested = any(
                    window is not None and window.request == request for window in windows
                )
                return Reconciled([], entries=entries if is_requested else ())
            case Headers():
                effects, fork = self._pull.on_headers(session, message, now)
                if fork is not None:
                    # The round continues in `forks_done`, once the proof is verified.
                    return Reconciled(effects, forks=(fork,))
                return Reconciled(effects + self._resume(session, now))
            case Rows():
                proofs, response = self._comparison.on_rows(session, message, now)
                requests = self._pull.send_requests(session, now) if session.busy else []
                effects = [*proofs, *requests, *response]
                return Reconciled(effects + self._resume(session, now))
            case ForkProof(first, second):
                return self._on_fork_proof(session, first, second)
            case _:
                effects = self._compare_or_serve(session, message, now)
                return Reconciled(effects + self._resume(session, now))

    def sift(self, link: int, push: Push, now: Now) -> Reconciled:
        """
        Return the pushed entries that may be stored now, and request the others for later.

        A node takes no data from a new peer before it has that peer's authority entries. These may
        revoke another peer, to which the node would pass the data on.
        """
        session = self._sessions.get(link)
        if session is None or not self._awaits_authority(session, now):
            return Reconciled([], entries=push.entries)
        try:
            headers = [decode_entry(data, may_be_blanked=True).header for data in push.entries]
        except FormError:
            # The replica refuses the peer for that.
            return Reconciled([], entries=push.entries)
        effects: list[Effect] = []
        entries = []
        for data, header in zip(push.entries, headers, strict=True):
            if header.lane == LANE_AUTHORITY:
                entries.append(data)
            elif session.catch_up.is_listed:
                # Request the entry again. If the peer has not listed its logs yet, there is no
                # need, since that list will include the entry.
                effects += self.gap(link, header.author, header.lane, header.seq + 1, now)
        return Reconciled(effects, entries=tuple(entries))

    def _awaits_authority(self, session: Session, now: Now) -> bool:
        if now.mono_ms >= session.authority_due_ms:
            return False
        if session.catch_up.is_listed and not session.wants.lacks_authority(self._pull.stored_seq):
            session.authority_due_ms = 0
            return False
        return True

    def _compare_or_serve(self, session: Session, message: object, now: Now) -> list[Effect]:
        match message:
            case Roots():
                return self._comparison.on_roots(session, message, now)
            case RootsReply():
                return self._comparison.on_reply(session, message, now)
            case NeedFull(exchange):
                return self._comparison.on_need_full(session, exchange, now)
            case Get() | GetById() | GetHeaders():
                return self._pull.serve(session, message, now)
            case _:
                return []

    def _on_fork_proof(
        self, session: Session, first: SignedHeader, second: SignedHeader
    ) -> Reconciled:
        header = first.header
        proof = proof_digest((first.id, second.id))
        session.mark_proof_known((header.lane, header.author), proof)
        if self._replica.row(header.author, header.lane).proof == proof:
            return Reconciled([])
        return Reconciled([], forks=(ForkFound(first, second),))

    def entries_done(
        self,
        link: int,
        message: Entries | Push,
        stored: Sequence[tuple[NodeKey, int, int]],
        mismatches: Sequence[tuple[LaneKey, int]],
        now: Now,
    ) -> list[Effect]:
        """
        Continue after the replica has processed the entries of a response or push.

        Args:
            link: The link that they arrived on.
            message: The response or push.
            stored: (author, lane, seq) of the newly stored entries.
            mismatches: ((lane, author), seq) where this node has a different entry.
            now: Both clocks.
        """
        session = self._session(link)
        if session is None:
            return []
        for key, seq in mismatches:
            self._pull.on_mismatch(session, key, seq, now)
        if isinstance(message, Push):
            return self._resume(session, now)
        if stored:
            session.gained = True
            self.catch_ups.fetched(session.catch_up, stored, now.mono_ms)
        matched = self._pull.on_entries(session, message)
        effects: list[Effect] = []
        if not matched:
            effects = self._pull.on_branch_entries(session, message, now) or []
            return effects + self._resume(session, now)
        session.progress_ms = now.mono_ms
        if now.mono_ms >= session.reserved_until_ms:
            # This link's turn is over, so the other links choose their lanes first. Otherwise a
            # peer that trickles entries could keep all lanes reserved.
            effects = self._resume_others(link, now)
            return effects + self._resume(session, now)
        effects = self._resume(session, now)
        return effects + self._resume_others(link, now)

    def forks_done(
        self,
        link: int,
        stored: Sequence[tuple[NodeKey, int]],
        now: Now,
        *,
        mismatches: Sequence[tuple[LaneKey, int]] = (),
    ) -> list[Effect]:
        """
        Continue after a peer's fork proofs were verified, and forward the new ones.

        Args:
            link: The link that they arrived on.
            stored: (author, lane) of the newly stored proofs.
            now: Both clocks.
            mismatches: ((lane, author), seq) where a fork's predecessor differs from the local
                entry, so the copies diverge earlier.
        """
        effects: list[Effect] = []
        session = self._session(link)
        if session is not None:
            session.gained = session.gained or bool(session.busy and stored)
            for key, seq in mismatches:
                self._pull.on_mismatch(session, key, seq, now)
        for author, lane in stored:
            effects += self.proof_stored(author, lane)
        return effects + (self._resume(session, now) if session is not None else [])

    def gap(self, link: int, author: NodeKey, lane: int, seq: int, now: Now) -> list[Effect]:
        """Ask the peer that pushed entry *seq* for the earlier entries that this node lacks."""
        session = self._session(link)
        if session is None or now.mono_ms < session.backoff_until_ms:
            return []
        if seq - 1 > self._replica.row(author, lane).seq:
            session.wants.add((lane, author), seq - 1)
            session.mark_progress(now.mono_ms)
        return self._resume(session, now)

    def proof_stored(self, author: NodeKey, lane: int) -> list[Effect]:
        """
        Send a fork proof that the replica itself found to every peer that lacks it.

        For proofs from a peer, `forks_done` does this.
        """
        effects: list[Effect] = []
        key = (lane, author)
        message = fork_proof(self._replica, key)
        if message is None:
            return []
        proof = proof_digest((message.first.id, message.second.id))
        data = self._encode(message)
        for link, session in self._all_sessions():
            self._pull.on_fork_proved(session, key)
            if session.proofs.get(key) != proof:
                session.mark_proof_known(key, proof)
                effects.append(Send(link, data))
        return effects

    # Time

    @property
    def deadline(self) -> int | None:
        """When `tick` is due, in monotonic ms; None without peers."""
        for link in self._touched:
            session = self._sessions.get(link)
            if session is None:
                self._deadlines.pop(link, None)
            else:
                self._deadlines[link] = session.deadline
        self._touched.clear()
        return min(self._deadlines.values(), default=None)

    def tick(self, now: Now) -> list[Effect]:
        """Start the comparisons that are due, and abandon stalled rounds of anti-entropy."""
        effects: list[Effect] = []
        for link, session in self._all_sessions():
            if now.mono_ms < session.deadline:
                continue
            if not session.busy and session.roots_request is None:
                effects += self._comparison.request_roots(session, now)
            elif not session.busy:
                session.roots_request = None
                session.failed(now.mono_ms)
            elif not session.has_work or now.mono_ms < session.timeout_ms:
                effects += self._resume(session, now)
            else:
                effects.append(self._pull.give_up(session, now))
                effects += self._resume_others(link, now)
        return effects

    def sync_now(self, now: Now) -> list[Effect]:
        """Compare logs with every idle peer now, regardless of backoff and earlier results."""
        effects: list[Effect] = []
        for _, session in self._all_sessions():
            session.exchange_ms = session.backoff_until_ms = now.mono_ms
            # The caller wants a current result; the peer may have new entries.
            session.equal_version = None
            if not session.busy:
                effects += self._comparison.request_roots(session, now)
        return effects

    def frontier_changed(self, now: Now) -> None:
        """Schedule log comparisons with peers, because the locally stored logs have changed."""
        for _, session in self._all_sessions():
            if not session.busy:
                session.frontier_changed(now.mono_ms)

    def equal_peers(self) -> list[NodeKey]:
        """Return the peers whose logs matched this node's, with no local change since then."""
        return [sync.peer for sync in self.status() if sync.in_sync]

    def status(self) -> tuple[LinkSync, ...]:
        """Return the sync status of each accepted link, ordered by link id."""
        self.catch_ups.refresh()
        version = self._replica.version
        return tuple(self._sessions[link].status(version) for link in sorted(self._sessions))

    def _all_sessions(self) -> list[tuple[int, Session]]:
        """Return each link's state, the least recently served first, and invalidate deadlines."""
        self._touched.update(dict.fromkeys(self._sessions))
        return sorted(self._sessions.items(), key=lambda item: (item[1].reserved_until_ms, item[0]))

    def _resume(self, session: Session, now: Now) -> list[Effect]:
        effects = self._pull.send_requests(session, now) if session.busy else []
        if session.busy and not session.has_work:
            effects += self._comparison.finish(session, now)
        return effects

    def _resume_others(self, link: int, now: Now) -> list[Effect]:
        """Let other links request the lanes that *link* stopped fetching."""
        effects: list[Effect] = []
        for other, session in self._all_sessions():
            if other != link and session.wants.free_ms:
                effects += self._resume(session, now)
        return effects
