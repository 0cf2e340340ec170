"""
Comparison of frontiers with one peer: roots first, then rows.

Missing entries are queued for fetching (`Session.wants`). An exchange that gains nothing is
followed by a pause, so two nodes that cannot agree (one withholds entries or lies) only compare
roots periodically.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from capability.frontier import FrontierRow
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.core.ports import ReplicaPort
from mesh.gossip.exchange import (
    CommonRoots,
    PartSequence,
    RowMerge,
    all_rows,
    compare,
    key_of,
    parts_of,
)
from mesh.gossip.limits import IDLE_COMPARE_MS, ROWS_LISTED_MAX
from mesh.gossip.messages import Message, NeedFull, Roots, RootsReply, Rows
from mesh.gossip.serve import fork_proof
from mesh.gossip.session import RootsRequest, Session


class Comparison:
    """The part of anti-entropy that finds out which logs differ between this node and a peer."""

    __slots__ = ("_common", "_encode", "_replica")

    def __init__(self, replica: ReplicaPort, encode: Callable[[Message], bytes]) -> None:
        self._replica = replica
        self._encode = encode
        self._common = CommonRoots()

    def _send(self, session: Session, message: Message) -> Effect:
        return Send(session.link, self._encode(message))

    def request_roots(self, session: Session, now: Now) -> list[Effect]:
        """Start comparing logs with a peer by sending it the hashes that summarize this node's."""
        session.compare_later(now.mono_ms)
        if session.blocked:
            return []
        roots = self._replica.roots()
        nonce = session.next_number()
        session.roots_request = RootsRequest(nonce, roots, self._replica.version, now.mono_ms)
        return [self._send(session, Roots(*roots, nonce))]

    def on_roots(self, session: Session, message: Roots, now: Now) -> list[Effect]:
        """Answer a peer's roots with ours. If they match, postpone our own comparison."""
        if session.blocked:
            return []
        roots = self._replica.roots()
        equal = roots == (message.auth_root, message.data_root)
        session.compared_ms = now.wall_ms
        if equal:
            self._mark_equal(session, roots, self._replica.version, now)
        else:
            session.equal_version = None
        return [self._send(session, RootsReply(*roots, message.nonce, equal))]

    def on_reply(self, session: Session, message: RootsReply, now: Now) -> list[Effect]:
        """Start an exchange if a reply's roots differ from ours; its `equal` is not trusted."""
        request = session.roots_request
        if request is None or request.nonce != message.nonce:
            return []
        session.roots_request = None
        session.compared_ms = now.wall_ms
        roots = (message.auth_root, message.data_root)
        if roots == request.roots:
            self._mark_equal(session, roots, request.version, now)
            return []
        if roots == self._replica.roots():
            # A push closed the gap after the request. The peer does not know that these roots are
            # common, so they cannot be the base of an exchange.
            session.equal_version = self._replica.version
            session.catch_up.complete()
            return []
        session.equal_version = None
        if session.busy:
            return []
        if now.mono_ms < session.exchange_ms:
            session.compare_ms = session.exchange_ms
            return []
        return self.begin(session, now)

    def _mark_equal(
        self, session: Session, roots: tuple[bytes, bytes], version: int, now: Now
    ) -> None:
        self._common.remember(session.peer, roots, version)
        # If this node has not changed since the last equal result, compare less often. A local
        # change brings the next comparison forward (`Session.frontier_changed`).
        has_changed = session.equal_version != version
        session.equal_version = version
        session.catch_up.complete()
        session.compare_later(now.mono_ms, REPAIR_INTERVAL_MS if has_changed else IDLE_COMPARE_MS)
        session.failures = 0
        session.full = False

    def begin(self, session: Session, now: Now) -> list[Effect]:
        """Send a peer the rows that changed since both were last in sync, or all rows."""
        if session.blocked:
            return []
        common = None if session.full else self._common.of_peer(session.peer)
        base = b""
        rows = []
        if common is None:
            rows = all_rows(self._replica)
        else:
            base, version = common
            rows = list(self._replica.rows_since(version))
        session.own_exchange = PartSequence(session.exchange_number())
        session.initiated = True
        session.mark_progress(now.mono_ms)
        # List at most `ROWS_LISTED_MAX` rows; the peer responds with its rows for the unlisted
        # lanes. A list of any length could overflow the send buffer on every attempt, and the last
        # rows would never be compared.
        parts = parts_of(session.own_exchange.exchange, base, rows[:ROWS_LISTED_MAX])
        return [self._send(session, part) for part in parts]

    def on_need_full(self, session: Session, exchange: int, now: Now) -> list[Effect]:
        """Send the peer all rows, after it has rejected a list of only the changed ones."""
        if (
            session.own_exchange is None
            or session.own_exchange.exchange != exchange
            or session.full
        ):
            return []
        session.full = True
        return self.begin(session, now)

    def on_rows(self, session: Session, rows: Rows, now: Now) -> tuple[list[Effect], list[Effect]]:
        """
        Handle one message of a peer's rows, whether a request or a response.

        Returns:
            Fork proofs, and the parts of the response. The caller must send its requests for
            entries between the two, so that the peer has the requests before the response ends.
        """
        if rows.exchange & 1 == session.parity:
            return self._on_response(session, rows, now), []
        if rows.part == 0:
            session.peer_exchange = None
            if session.blocked:
                return [], []
            mine = self._rows_since(rows.base)
            if mine is None:
                return [], [self._send(session, NeedFull(rows.exchange))]
            session.peer_exchange = RowMerge(PartSequence(rows.exchange), mine)
        response = session.peer_exchange
        if response is None or not response.parts.accept(rows):
            session.peer_exchange = None
            return [], []
        session.mark_progress(now.mono_ms)
        offered = response.merge_part(rows, self._replica)
        proofs = self._process_rows(session, rows.rows, now)
        if rows.last:
            session.peer_exchange = None
            session.mark_listed(now.mono_ms)
        return proofs, [self._send(session, part) for part in response.messages(rows, offered)]

    def _rows_since(self, base: bytes) -> list[FrontierRow] | None:
        if not base:
            return all_rows(self._replica)
        version = self._common.version(base)
        return None if version is None else list(self._replica.rows_since(version))

    def _on_response(self, session: Session, rows: Rows, now: Now) -> list[Effect]:
        if session.own_exchange is None or not session.own_exchange.accept(rows):
            return []
        session.mark_progress(now.mono_ms)
        proofs = self._process_rows(session, rows.rows, now)
        if rows.last:
            session.own_exchange = None
            session.mark_listed(now.mono_ms)
        return proofs

    def _process_rows(
        self, session: Session, rows: Iterable[FrontierRow], now: Now
    ) -> list[Effect]:
        """Queue the lanes in which the peer is ahead, and return the fork proofs that it lacks."""
        effects: list[Effect] = []
        trusted = now.mono_ms >= session.backoff_until_ms
        for theirs in rows:
            key = key_of(theirs)
            mine = self._replica.row(theirs.author, theirs.lane)
            difference = compare(mine, theirs)
            if theirs.proof:
                session.mark_proof_known(key, theirs.proof)
            if difference.proof and (proof := fork_proof(self._replica, key)) is not None:
                session.mark_proof_known(key, mine.proof)
                effects.append(self._send(session, proof))
            if difference.want and trusted and (seq := self._target(mine, theirs)) > mine.seq:
                session.wants.add(key, seq)
            if difference.split and trusted:
                session.add_bisection(key, mine.seq)
            if difference.branch and trusted and self._replica.awaits(theirs):
                session.add_branch(key, (theirs.seq, theirs.head))
        return effects

    def _target(self, mine: FrontierRow, theirs: FrontierRow) -> int:
        """Return the seq up to which a peer's copy of a lane is worth fetching."""
        if not mine.proof:
            end = self._replica.end(mine.author, mine.lane)
            return theirs.seq if end is None else min(theirs.seq, end)
        # Fetch only up to the fork. Once the peer has the proof, it too will treat the entries from
        # there on as invalid.
        proof = self._replica.fork_proof(mine.author, mine.lane)
        return theirs.seq if proof is None else min(theirs.seq, proof[0].header.seq - 1)

    def finish(self, session: Session, now: Now) -> list[Effect]:
        """End a round of anti-entropy and compare again, so "in sync" is reported promptly."""
        gained = session.gained
        initiated = session.initiated
        served = session.served
        session.busy = False
        session.gained = False
        session.initiated = False
        session.served = False
        if session.catch_up.is_listed:
            # What is still missing is invalid, or the peer does not deliver it.
            session.catch_up.complete()
        if gained:
            session.failures = 0
            return self.request_roots(session, now)
        if not initiated or served:
            # The peer initiated or is fetching, and will compare when it has finished.
            session.compare_ms = max(session.compare_ms, now.mono_ms + REPAIR_INTERVAL_MS)
            return []
        # Neither side had anything for the other. Delay the next exchange and send all rows, in
        # case the two disagreed about the base.
        session.full = True
        session.exchange_ms = max(session.exchange_ms, now.mono_ms + REPAIR_INTERVAL_MS)
        return self.request_roots(session, now)
