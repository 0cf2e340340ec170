"""
Durability order: no effect after a `Persist` is visible before its records are on disk.

A host sends its own entry only after committing it, together with a record that it was sent.
Subscribers receive no event, and requests no reply, for a write that is not on disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final, cast

from attrs import define, field

from capability.entry import LANE_DATA
from crdt.codec import decode
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry, PutMeta, Record
from mesh.engine.wire import TAGS
from mesh.gossip.messages import Entries, Push
from mesh.replica.write.writer import Submitted
from simulations.checkers.checker import Checker
from simulations.identity import tag_of

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from mesh.core.events import Event
    from simulations.host import Host
    from simulations.pipe import End

#: The messages that carry entries.
_CARRIERS: Final = frozenset({TAGS[Push], TAGS[Entries]})


@define
class _Durable:
    """
    What a host has committed to disk, and may therefore reveal to peers and clients.

    For each of its lanes, `heads` is the last seq stored, and `sent` the last one recorded as sent.
    `cursor` is that of the last stored event.
    """

    heads: list[int] = field(factory=lambda: [0, 0])
    sent: tuple[int, int] = (0, 0)
    cursor: int = 0


@define(eq=False)
class Durability(Checker):
    """Checks that no entry, event or reply leaves a host before its data is on disk."""

    NAME: ClassVar[str] = "durability"

    _hosts: dict[int, _Durable] = field(factory=dict)

    def started(self, host: Host) -> None:
        durable = self._hosts[host.number] = _Durable()
        store = host.disk.store
        for stored in store.entries():
            header = stored.entry.header
            if header.author == host.signer.public:
                durable.heads[header.lane] = max(durable.heads[header.lane], header.seq)
        durable.sent = _heads(store.meta("sent"))
        durable.cursor = store.last_cursor()

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        durable = self._hosts[host.number]
        for record in records:
            if type(record) is PutEntry:
                header = record.entry.header
                if header.author == host.signer.public:
                    durable.heads[header.lane] = header.seq
            elif type(record) is PutMeta and record.key == "sent":
                durable.sent = _heads(record.value)
        durable.cursor = host.disk.store.last_cursor()

    def sent(self, host: Host, end: End, data: bytes) -> None:
        if not host.is_honest or tag_of(data) not in _CARRIERS:
            return
        decoder = self.world.decoder
        message = decoder.message(data, size_max=MESSAGE_BYTES_MAX)
        assert isinstance(message, Push | Entries), "the message does not match its type tag"
        durable = self._hosts[host.number]
        own = host.signer.public
        for encoded in message.entries:
            header = decoder.entry(encoded).header
            if header.author == own:
                is_durable = header.seq <= durable.heads[header.lane]
                self.require(
                    host, f"sent its log entry {header.seq} before it was on disk", that=is_durable
                )
                is_marked = header.seq <= durable.sent[header.lane]
                self.require(
                    host,
                    f"sent its log entry {header.seq} before recording on disk that it was sent",
                    that=is_marked,
                )

    def emitted(self, host: Host, events: Sequence[Event]) -> None:
        if events and host.is_honest:
            is_durable = events[-1].cursor <= self._hosts[host.number].cursor
            self.require(
                host, f"emitted event {events[-1].cursor} before it was on disk", that=is_durable
            )

    def answered(self, host: Host, reply: Reply) -> None:
        done = reply.value
        if reply.error is None and isinstance(done, Submitted) and done.entry and host.is_honest:
            found = host.disk.store.entries_by_id((done.entry,))
            is_durable = len(found) == 1 and found[0].entry.header.lane == LANE_DATA
            self.require(
                host,
                f"acknowledged write request {reply.request} before it was on disk",
                that=is_durable,
            )


def _heads(value: bytes | None) -> tuple[int, int]:
    if value is None:
        return 0, 0
    return cast("tuple[int, int]", decode(value, size_max=len(value)))
