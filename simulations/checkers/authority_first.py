"""
Authority first: a host takes no data from a new peer before that peer's authority entries.

Those entries may revoke another peer, to which the host would pass the data on. What the peer has
is read from its replica when it sends its hello.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from capability.entry import LANE_AUTHORITY, LANE_DATA, Header
from capability.frontier import FrontierRow
from capability.ids import NodeKey
from mesh.core.effects import Persist
from mesh.core.inputs import LinkClosed, Received
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry
from mesh.engine.wire import TAGS
from mesh.gossip.catch_up import STALL_MS
from mesh.gossip.exchange import all_rows
from mesh.gossip.messages import Entries, Hello, Push
from simulations.checkers.checker import Checker
from simulations.identity import tag_of
from simulations.pruned_history import generation_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host
    from simulations.pipe import End


@define(eq=False)
class _Owed:
    """The authority lanes that a peer had when it connected, and has not sent yet."""

    peer: Host
    generation: int
    rows: dict[NodeKey, FrontierRow]
    #: When the host stops waiting for them, on its own clock. None until the hello has arrived.
    until_ms: int | None = None


@define(eq=False)
class AuthorityFirst(Checker):
    """Checks each step in which a new link alone has delivered entries."""

    NAME: ClassVar[str] = "authority first"

    #: By the receiver's link.
    _owed: dict[int, _Owed] = field(factory=dict)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        if tag_of(data) == TAGS[Hello] and host.is_honest and end.far is not None:
            rows = all_rows(host.running.replica.port)
            lanes = {row.author: row for row in rows if row.lane == LANE_AUTHORITY}
            self._owed[end.far.link] = _Owed(host, generation_of(host), lanes)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        deliveries: dict[int, list[bytes]] = {}
        for item in inputs:
            if type(item) is LinkClosed:
                self._owed.pop(item.link, None)
            elif type(item) is Received and tag_of(item.data) in (TAGS[Push], TAGS[Entries]):
                deliveries.setdefault(item.link, []).append(item.data)
            elif type(item) is Received and item.link in self._owed:
                owed = self._owed[item.link]
                owed.until_ms = owed.until_ms or host.now.mono_ms + STALL_MS
        for link in deliveries.keys() & self._owed.keys():
            owed = self._owed[link]
            if not _applies(host, owed):
                del self._owed[link]
                continue
            headers = self._headers(deliveries[link])
            _settle(host, owed, headers)
            if len(deliveries) == 1 and _stores_data(effects, headers):
                what = f"took data from {owed.peer.name} before {len(owed.rows)} authority lanes"
                self.require(host, what, that=not owed.rows)
                del self._owed[link]

    def _headers(self, messages: Sequence[bytes]) -> list[Header]:
        decoder = self.world.decoder
        headers = []
        for data in messages:
            message = decoder.message(data, size_max=MESSAGE_BYTES_MAX)
            assert isinstance(message, Push | Entries)
            headers += [decoder.entry(entry).header for entry in message.entries]
        return headers


def _applies(host: Host, owed: _Owed) -> bool:
    """Whether the host must still wait, and both logs are comparable."""
    if not (host.is_honest and owed.peer.is_up and owed.peer.is_honest):
        return False
    if owed.until_ms is None or host.now.mono_ms >= owed.until_ms:
        return False
    return generation_of(host) == generation_of(owed.peer) == owed.generation


def _settle(host: Host, owed: _Owed, delivered: Sequence[Header]) -> None:
    """Remove from *owed* the lanes that the host has or was sent, or that have forked or ended."""
    ports = host.running.replica.port, owed.peer.running.replica.port
    sent = {it.author: it.seq for it in delivered if it.lane == LANE_AUTHORITY}
    for author, row in list(owed.rows.items()):
        log = author, LANE_AUTHORITY
        is_here = max(ports[0].row(*log).seq, sent.get(author, 0)) >= row.seq
        if is_here or any(port.row(*log).proof or port.end(*log) is not None for port in ports):
            del owed.rows[author]


def _stores_data(effects: Sequence[Effect], delivered: Sequence[Header]) -> bool:
    data = {(it.author, it.seq) for it in delivered if it.lane == LANE_DATA}
    records = (record for it in effects if type(it) is Persist for record in it.records)
    stored = (record.entry.header for record in records if type(record) is PutEntry)
    return any(it.lane == LANE_DATA and (it.author, it.seq) in data for it in stored)
