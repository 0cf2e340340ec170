"""
No stale claims: a host hands out no task while a peer is sending what the host has missed.

What it has missed is read from the peer's replica when that sends its hello. The opposite is also
checked: a host does not wait once nothing arrives any more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from capability.frontier import FrontierRow
from mesh.core.effects import Log, Send
from mesh.core.inputs import Congested, LinkClosed, Received
from mesh.engine.wire import TAGS
from mesh.gossip.catch_up import RESUME_MS, STALL_MS
from mesh.gossip.exchange import all_rows
from mesh.gossip.messages import Entries, Get, Hello, Rows
from simulations.checkers.checker import Checker
from simulations.identity import tag_of
from simulations.pruned_history import generation_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host
    from simulations.pipe import End


@define(eq=False)
class _Transfer:
    """The logs that a peer had when it connected, and how far a host has got with them."""

    peer: Host
    rows: list[FrontierRow]
    generation: int
    missing: int = 0
    #: The host has answered the peer's rows with a request.
    has_begun: bool = False
    stalls_ms: int = 0

    @classmethod
    def of(cls, peer: Host) -> _Transfer:
        return cls(peer, all_rows(peer.running.replica.port), generation_of(peer))


@define(eq=False)
class _Observed:
    """What one host has received since its start."""

    transfers: dict[int, _Transfer] = field(factory=dict)
    #: The links that have not caught up, and when such a link to each peer last closed.
    peers: dict[int, bytes] = field(factory=dict)
    parted_ms: dict[bytes, int] = field(factory=dict)
    #: When the last hello, requested entries or part of a slow message arrived.
    news_ms: int = 0


@define(eq=False)
class NoStaleClaims(Checker):
    """Checks after each step whether a host would hand out tasks."""

    NAME: ClassVar[str] = "no stale claims"

    #: By the receiver's link, while the hello is in flight.
    _offered: dict[int, _Transfer] = field(factory=dict)
    _hosts: dict[int, _Observed] = field(factory=dict)

    def started(self, host: Host) -> None:
        self._hosts[host.number] = _Observed()

    def reloaded(self, host: Host) -> None:
        # It catches up as on new links.
        seen = self._hosts[host.number] = _Observed(news_ms=host.now.mono_ms)
        peers = {it.signer.public: it for it in self.world.honest if it.is_up}
        for link, state in host.running.links.items():
            if state.hello is not None and state.peer in peers:
                self._offered[link] = _Transfer.of(peers[state.peer])
                self._connected(host, seen, link)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        if tag_of(data) == TAGS[Hello] and host.is_honest and end.far is not None:
            self._offered[end.far.link] = _Transfer.of(host)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        now_ms = host.now.mono_ms
        seen = self._hosts.setdefault(host.number, _Observed(news_ms=now_ms))
        received = [(it.link, tag_of(it.data)) for it in inputs if type(it) is Received]
        for link, tag in received:
            if tag in (TAGS[Hello], TAGS[Entries]):
                seen.news_ms = now_ms
            if tag == TAGS[Hello]:
                self._connected(host, seen, link)
        for item in inputs:
            if type(item) is Congested and item.is_receiving:
                seen.news_ms = now_ms
            if type(item) is LinkClosed and item.link in seen.peers:
                seen.parted_ms[seen.peers.pop(item.link)] = now_ms
        for sync in host.running.reconcile.status() if seen.peers else ():
            if sync.has_caught_up:
                seen.peers.pop(sync.link, None)
        if host.is_honest:
            self._check(host, received, effects)
        else:
            seen.transfers.clear()

    def _check(
        self, host: Host, received: list[tuple[int, int]], effects: Sequence[Effect]
    ) -> None:
        seen = self._hosts[host.number]
        now_ms = host.now.mono_ms
        waits = is_catching_up(host)
        if waits:
            is_recent = now_ms <= seen.news_ms + STALL_MS
            self.require(host, "hands out no tasks, although nothing arrives", that=is_recent)
        for link, transfer in list(seen.transfers.items()):
            missing = _missing(host, transfer) if link in host.running.links else 0
            if not missing or _gives_up(effects, transfer.peer):
                del seen.transfers[link]
                continue
            is_response = received == [(link, TAGS[Entries])]
            if transfer.has_begun and is_response and missing < transfer.missing:
                transfer.stalls_ms = now_ms + STALL_MS
            transfer.missing = missing
            transfer.has_begun |= received == [(link, TAGS[Rows])] and _requests(effects, link)
            if transfer.has_begun and now_ms < transfer.stalls_ms:
                what = f"hands out tasks while {transfer.peer.name} sends {missing} missed entries"
                self.require(host, what, that=waits)

    def _connected(self, host: Host, seen: _Observed, link: int) -> None:
        transfer = self._offered.pop(link, None)
        state = host.running.links.get(link)
        if state is None:
            return
        now_ms = host.now.mono_ms
        parted_ms = seen.parted_ms.get(state.peer)
        is_repeated = state.peer in seen.peers.values() or (
            parted_ms is not None and now_ms <= parted_ms + RESUME_MS
        )
        seen.peers[link] = state.peer
        if transfer is not None:
            # A peer that keeps reconnecting may have used up its time, until it delivers.
            transfer.stalls_ms = now_ms if is_repeated else now_ms + STALL_MS
            seen.transfers[link] = transfer


def is_catching_up(host: Host) -> bool:
    """Whether a real node in this host's state would make claims wait."""
    return bool(host.running.reconcile.catch_ups.awaited(host.now.mono_ms))


def _missing(host: Host, transfer: _Transfer) -> int:
    """Count the entries that *host* lacks; 0 if a fork or a revocation may have voided some."""
    if not (transfer.peer.is_up and transfer.peer.is_honest):
        return 0
    if not generation_of(host) == generation_of(transfer.peer) == transfer.generation:
        return 0  # Only a rewrite brings entries across a pruning; `no rerun` checks that wait.
    own = host.running.replica.port
    theirs = transfer.peer.running.replica.port
    missing = 0
    for row in transfer.rows:
        log = row.author, row.lane
        if (lacking := row.seq - own.row(*log).seq) <= 0:
            continue
        if any(port.row(*log).proof or port.end(*log) is not None for port in (own, theirs)):
            return 0
        missing += lacking
    return missing


def _requests(effects: Sequence[Effect], link: int) -> bool:
    sent = (it for it in effects if type(it) is Send and it.link == link)
    return any(tag_of(it.data) == TAGS[Get] for it in sent)


def _gives_up(effects: Sequence[Effect], peer: Host) -> bool:
    """Whether a step reports that *peer* has not delivered what it advertised."""
    warnings = (it for it in effects if type(it) is Log and it.event.startswith("repair."))
    return any(("peer", peer.signer.public.hex()) in it.fields for it in warnings)
