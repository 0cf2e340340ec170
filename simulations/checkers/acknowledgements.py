"""
The record of acknowledged writes, against which the write checkers compare the mesh.

A write with a successful reply is *acknowledged*. One with an error did not happen, and one without
a reply may have. A buffered write has no entry yet when it is acknowledged, so writes are tracked
by their effects: counter sums, appended values and register timestamps.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from attrs import define, field

from capability import ops
from capability.ids import WorknodeId
from crdt.codec import encode
from mesh.core.inputs import Submit
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Increment,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.replica.repair.recovery import META_SET_ASIDE, decode_set_aside
from mesh.replica.write.pending import decode_row
from mesh.replica.write.writer import Submitted
from mesh.worknode.state.store import STATUS
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from simulations.host import Host
    from simulations.world import World

#: A field: (item, namespace, name). The kind of write determines its type.
type Cell = tuple[WorknodeId, int, str]
#: A value appended to a list field, or an element of a set: its field and encoded value.
type Item = tuple[Cell, bytes]


@define
class HostWrites:
    """The writes that one host has acknowledged."""

    #: Entry ids, in the order of acknowledgement.
    entries: dict[bytes, None] = field(factory=dict)
    created: dict[WorknodeId, None] = field(factory=dict)
    sums: Counter[Cell] = field(factory=Counter)
    #: The decrements alone, since a restored home may lose increments or decrements separately.
    decrements: Counter[Cell] = field(factory=Counter)
    appended: Counter[Item] = field(factory=Counter)
    #: What a restore may have lost: how far each sum may differ, down and up, and which records.
    lost_sums: dict[Cell, tuple[int, int]] = field(factory=dict)
    lost_appended: Counter[Item] = field(factory=Counter)

    def add(self, write: Write | ops.Payload, node: WorknodeId) -> None:
        """Record an increment or a log append."""
        match write:
            case Increment(ns=ns, name=name, amount=amount) | ops.Increment(ns, name, amount):
                self.sums[node, ns, name] += amount
                self.decrements[node, ns, name] += min(amount, 0)
            case Append(ns=ns, name=name, value=value) | ops.Append(ns, name, value):
                self.appended[(node, ns, name), encode(value)] += 1
            case _:
                pass

    def keep_only(self, kept: HostWrites) -> None:
        """Mark writes missing from *kept*, which has unacknowledged ones too, as maybe lost."""
        for cell in {*self.sums, *kept.sums}:
            low, high = self.lost_sums.get(cell, (0, 0))
            decrements = self.decrements[cell] - kept.decrements[cell]
            increments = self.sums[cell] - kept.sums[cell] - decrements
            self.lost_sums[cell] = (low + decrements, high + increments)
        self.lost_appended += self.appended - kept.appended
        self.sums = kept.sums
        self.decrements = kept.decrements
        # `Acknowledgements.unknown` covers the writes that were never answered.
        self.appended &= kept.appended


@define(eq=False)
class Acknowledgements(Watcher):
    """The acknowledged writes of all hosts, and the pending ones. One per world; see `of`."""

    world: World
    by_host: dict[int, HostWrites] = field(factory=dict)
    #: A register's greatest acknowledged timestamp, and the encoded values written at it.
    registers: dict[Cell, tuple[int, set[bytes]]] = field(factory=dict)
    #: Set elements that were added, and those with an attempted removal.
    added: dict[Item, None] = field(factory=dict)
    removed: set[Item] = field(factory=set)
    multi: dict[Cell, set[bytes]] = field(factory=dict)
    #: The hosts that requested any write to each register or set.
    writers: dict[Cell, set[int]] = field(factory=dict)
    #: Requests without a reply.
    unanswered: dict[tuple[int, int], Submit] = field(factory=dict)
    #: Hosts restored from an older copy, whose unsent writes may be lost.
    restored: set[int] = field(factory=set)

    @classmethod
    def of(cls, world: World) -> Acknowledgements:
        """Return the world's record. The first caller creates it and is notified after it."""
        for watcher in world.watch.watchers:
            if isinstance(watcher, cls):
                return watcher
        instance = cls(world)
        world.watch.add(instance)
        return instance

    def of_host(self, host: Host) -> HostWrites:
        return self.by_host.setdefault(host.number, HostWrites())

    def submitted(self, host: Host, request: Submit) -> None:
        self.unanswered[host.number, request.request] = request
        for write in request.writes:
            if isinstance(write, SetRegister | AddToSet | RemoveFromSet):
                self.writers.setdefault(_cell(write), set()).add(host.number)
            if isinstance(write, RemoveFromSet):
                self.removed.add((_cell(write), encode(write.value)))
            elif isinstance(write, SetMulti):
                self.multi.setdefault(_cell(write), set()).add(encode(write.value))

    def answered(self, host: Host, reply: Reply) -> None:
        if not host.is_honest and reply.error is None:
            # A dishonest host's acknowledgements are not binding, but its writes may still appear.
            return
        request = self.unanswered.pop((host.number, reply.request), None)
        if request is None or reply.error is not None:
            return
        done = reply.value
        assert isinstance(done, Submitted), f"expected the reply to a write request, got {done!r}"
        acknowledged = self.of_host(host)
        if done.entry:
            acknowledged.entries[done.entry] = None
        acknowledged.created.update(dict.fromkeys(done.created))
        for write in request.writes:
            self._record(acknowledged, write, done)

    def _record(self, acknowledged: HostWrites, write: Write, done: Submitted) -> None:
        match write:
            case Increment() | Append():
                acknowledged.add(write, write.node)
            case SetRegister(ns=ns, name=name) if (ns, name) == STATUS:
                pass  # A task's state depends on its whole history.
            case SetRegister(value=value):
                cell = _cell(write)
                hlc, values = self.registers.get(cell, (-1, set()))
                if done.hlc > hlc:
                    self.registers[cell] = (done.hlc, {encode(value)})
                elif done.hlc == hlc:
                    values.add(encode(value))
            case AddToSet(value=value):
                self.added[_cell(write), encode(value)] = None
            case Create() | Move() | SetMulti() | RemoveFromSet():
                pass

    def unknown(self) -> list[tuple[int, Write]]:
        """Return (host, write) for every write that was never answered."""
        return [
            (host, write)
            for (host, _), request in self.unanswered.items()
            for write in request.writes
        ]

    def disk_replaced(self, host: Host, *, lost_data: bool = True) -> None:
        author = host.signer.public
        store = host.disk.store
        others = {
            stored.entry.id: stored.entry
            for other in self.world.hosts
            if other is not host
            for stored in other.disk.store.entries()
            if stored.entry.header.author == author
        }
        own = {s.entry.id: s.entry for s in store.entries() if s.entry.header.author == author}
        acknowledged = self.of_host(host)
        acknowledged.entries = {
            entry: None for entry in acknowledged.entries if entry in others or entry in own
        }
        if not lost_data:
            return
        # Extra writes on an older disk may duplicate those on other disks.
        is_older = host.was_restored or host.number in self.restored or not host.is_honest
        self.restored.add(host.number)
        kept = HostWrites()
        if not is_older:
            own |= {
                entry.id: entry
                for entry in decode_set_aside(store.meta(META_SET_ASIDE) or encode(()))
            }
            others |= own
            for write in (decode_row(data).write for _, data in store.pending()):
                kept.add(write, write.node)
        for entry in others.values():
            for op in self.world.decoder.operations(entry):
                if op is not None:
                    kept.add(op.payload, op.node)
        acknowledged.keep_only(kept)


def _cell(write: SetRegister | SetMulti | AddToSet | RemoveFromSet | Increment | Append) -> Cell:
    return (write.node, write.ns, write.name)


__all__ = ["Acknowledgements", "Cell", "HostWrites", "Item"]
