"""
Durability (P2): no acknowledged write is lost or duplicated.

`Acknowledged`: once acknowledged, a write is on its author's disk, either in an entry or as a
buffered write until the commit that moves it into an entry. The disk is checked at each reply, at
each such commit, and at each start.

`ExactlyOnce`: at rest every host shows each acknowledged write exactly once, and nothing else:
acknowledged ≤ shown ≤ acknowledged + unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from capability import ops
from capability.entry import DATA_KINDS, Entry
from capability.ids import WorknodeId
from capability.ops import Create
from crdt.cells import MULTI, SET
from crdt.codec import encode
from mesh.core.records import DeletePending, PutEntry, PutPending, Record
from mesh.core.writes import AddToSet, Append, Increment, SetRegister
from mesh.replica.write.pending import Row, decode_row
from mesh.replica.write.writer import Submitted
from mesh.worknode.lookup import reading
from mesh.worknode.resumption.pruned import PRUNED_RUNS
from simulations.checkers.acknowledgements import Acknowledgements, Cell, Item
from simulations.checkers.checker import Checker
from simulations.pruned_history import History

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from simulations.host import Host

#: The fields that a buffered write shares with the operation that it becomes.
type _RowKey = tuple[int, WorknodeId, int, str, int, bytes]


@define(eq=False)
class Acknowledged(Checker):
    """Checks that every write that a host acknowledged is on its disk."""

    NAME: ClassVar[str] = "acknowledged"

    _acks: Acknowledgements = field(init=False)
    #: The buffered writes on each host's disk, by slot.
    _rows: dict[int, dict[int, bytes]] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self._acks = Acknowledgements.of(self.world)

    def answered(self, host: Host, reply: Reply) -> None:
        done = reply.value
        if reply.error is not None or not isinstance(done, Submitted) or not host.is_honest:
            return
        self.checks += 1
        store = host.disk.store
        if done.entry:
            if not store.entries_by_id((done.entry,)):
                self.fail(
                    host, f"acknowledged request {reply.request}, but its log entry is not on disk"
                )
        elif store.pending() != sorted(self._rows[host.number].items()):
            self.fail(
                host,
                f"acknowledged request {reply.request}, but its buffered writes are not on disk",
            )

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        rows = self._rows[host.number]
        sealed: list[bytes] = []
        entries: list[Entry] = []
        for record in records:
            match record:
                case PutPending(slot, data):
                    rows[slot] = data
                case DeletePending(slots):
                    sealed += [rows.pop(slot) for slot in slots if slot in rows]
                case PutEntry(entry=entry, own=True):
                    entries.append(entry)
        # A restored node drops the buffered writes that it had signed before the restore.
        if sealed and host.is_honest and host.number not in self._acks.restored:
            self._sealed(host, sealed, entries)

    def _sealed(self, host: Host, rows: Iterable[bytes], entries: Iterable[Entry]) -> None:
        """Check that each buffered write that is removed is in an entry of the same commit."""
        self.checks += 1
        deleted = Counter(_of_row(decode_row(data)) for data in rows)
        signed = Counter(
            _of_op(entry.header.hlc, op)
            for entry in entries
            for op in self.world.decoder.operations(entry)
            if op is not None and isinstance(op.payload, _RowPayload)
        )
        if deleted - signed:
            self.fail(
                host, f"deleted buffered writes without logging them: {list(deleted - signed)[:3]}"
            )

    def started(self, host: Host) -> None:
        store = host.disk.store
        rows = self._rows[host.number] = dict(store.pending())
        if not host.is_honest or host.number in self._acks.restored:
            return
        self.checks += 1
        acknowledged = self._acks.of_host(host)
        log = self.world.one(History).log_of(host)
        missing = len(acknowledged.entries.keys() - log.keys())
        if missing:
            self.fail(host, f"{missing} acknowledged log entries are not on disk after a restart")
        sums, appended = self._on_disk(host, log.values(), rows.values())
        slack, extra = _unknown(self._acks, host.number)
        for cell in {*acknowledged.sums, *sums}:
            low, high = slack.get(cell, (0, 0))
            if not acknowledged.sums[cell] + low <= sums[cell] <= acknowledged.sums[cell] + high:
                what = f"its disk adds {sums[cell]} to counter {cell[2]} of {cell[0].hex()[:8]}"
                self.fail(host, f"{what}, but it acknowledged {acknowledged.sums[cell]}")
        for item in {*acknowledged.appended, *appended}:
            if item[0][1:] == PRUNED_RUNS[:2]:
                continue  # The node writes these itself, with a stub.
            if not 0 <= appended[item] - acknowledged.appended[item] <= extra[item]:
                what = f"its disk has {appended[item]} appends of the value {item[1]!r}"
                self.fail(host, f"{what}, but it acknowledged {acknowledged.appended[item]}")

    def _on_disk(
        self, host: Host, log: Iterable[Entry], rows: Iterable[bytes]
    ) -> tuple[Counter[Cell], Counter[Item]]:
        sums: Counter[Cell] = Counter()
        appended: Counter[Item] = Counter()
        for entry in log:
            if entry.header.author != host.signer.public:
                continue
            for op in self.world.decoder.operations(entry):
                if op is not None and isinstance(op.payload, ops.Increment):
                    sums[op.node, op.payload.ns, op.payload.name] += op.payload.amount
                elif op is not None and isinstance(op.payload, ops.Append):
                    cell = (op.node, op.payload.ns, op.payload.name)
                    appended[cell, encode(op.payload.value)] += 1
        for write in (decode_row(data).write for data in rows):
            cell = (write.node, write.ns, write.name)
            if isinstance(write, Increment):
                sums[cell] += write.amount
            elif isinstance(write, Append):
                appended[cell, encode(write.value)] += 1
        return sums, appended


_RowPayload = (ops.Register, ops.Increment, ops.Append)


def _of_row(row: Row) -> _RowKey:
    return _of_op(row.hlc, row.operation(0))


def _of_op(hlc: int, op: ops.Op) -> _RowKey:
    payload = op.payload
    assert isinstance(payload, _RowPayload), "a buffered write must be a set, increment or append"
    value = payload.amount if isinstance(payload, ops.Increment) else payload.value
    return (op.code, op.node, payload.ns, payload.name, hlc - op.age, encode(value))


def _unknown(
    acks: Acknowledgements, host: int | None = None
) -> tuple[dict[Cell, tuple[int, int]], Counter[Item]]:
    """
    Return what writes without a reply may have changed, on one *host* or on all.

    The result is the range by which each counter may have moved, and the values that may have been
    appended to lists.
    """
    slack: dict[Cell, tuple[int, int]] = {}
    extra: Counter[Item] = Counter()
    for number, write in acks.unknown():
        if host is not None and number != host:
            continue
        if isinstance(write, Increment):
            cell = (write.node, write.ns, write.name)
            _widen(slack, cell, write.amount)
        elif isinstance(write, Append):
            extra[(write.node, write.ns, write.name), encode(write.value)] += 1
    return slack, extra


def _widen(slack: dict[Cell, tuple[int, int]], cell: Cell, amount: int) -> None:
    low, high = slack.get(cell, (0, 0))
    slack[cell] = (low + min(amount, 0), high + max(amount, 0))


@define(eq=False)
class ExactlyOnce(Checker):
    """
    Checks that, after the faults end, every honest host has applied each acknowledged write once.

    Only writes that never received a reply may be visible in addition.
    """

    NAME: ClassVar[str] = "exactly once"

    _acks: Acknowledgements = field(init=False)
    #: What dishonest hosts have signed. A branch of a fork may reach only some of the others.
    _dishonest_entries: list[Entry] = field(factory=list)

    def __attrs_post_init__(self) -> None:
        self._acks = Acknowledgements.of(self.world)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if not host.is_honest:
            self._dishonest_entries += [
                it.entry for it in records if type(it) is PutEntry and it.own
            ]

    def quiesced(self) -> None:
        history = self.world.one(History)
        # The checkers of pruning compare the other hosts with this one.
        for host in [history.unpruned()] if history.choices else self.world.honest:
            self._entries(host)
            self._counters(host)
            self._logs(host)
            self._registers(host)
            self._sets(host)

    def _entries(self, host: Host) -> None:
        replica = host.running.replica
        for writer, acknowledged in self._acks.by_host.items():
            if self._may_be_lost(writer):
                # Its log may be forked or far in the future, so its writes are not required.
                continue
            ids = list(acknowledged.entries)
            self.checks += len(ids)
            if len(host.disk.store.entries_by_id(ids)) != len(ids):
                self.fail(host, "an acknowledged log entry is missing after convergence")
            number, counts = replica.table.number, replica.table.should_apply
            if not all(counts(number[entry_id]) for entry_id in ids):
                self.fail(host, "an acknowledged log entry is invalid or not applied")
            for node in () if writer in self._acks.restored else acknowledged.created:
                if not (replica.store.exists(node) or self._is_lost(host, node)):
                    self.fail(host, f"the acknowledged item {node.hex()[:8]} does not exist")

    def _counters(self, host: Host) -> None:
        sums: Counter[Cell] = Counter()
        slack, _ = _unknown(self._acks)
        for number, acknowledged in self._acks.by_host.items():
            for cell, amount in acknowledged.sums.items():
                if self._may_be_lost(number) or self._is_recovering(number):
                    _widen(slack, cell, acknowledged.decrements[cell])
                    _widen(slack, cell, amount - acknowledged.decrements[cell])
                else:
                    sums[cell] += amount
            for cell, (low, high) in acknowledged.lost_sums.items():
                less, more = slack.get(cell, (0, 0))
                slack[cell] = (less + low, more + high)
        self.checks += len(sums)
        for cell in {*sums, *slack}:
            if self._is_lost(host, cell[0]):
                continue
            low, high = slack.get(cell, (0, 0))
            shown = reading.read_fields(host.running.replica, cell[0]).total(*cell[1:])
            if not sums[cell] + low <= shown <= sums[cell] + high:
                what = f"counter {cell[2]} of item {cell[0].hex()[:8]} is {shown}"
                self.fail(host, f"{what}; expected {sums[cell] + low} to {sums[cell] + high}")

    def _may_be_lost(self, number: int) -> bool:
        """Whether this host, restored or cloned, may have lost acknowledged writes to a fork."""
        return number in self._acks.restored and not self.world.hosts[number].is_honest

    def _is_recovering(self, number: int) -> bool:
        """Whether host *number* lost disk data, and cannot write until peers send its log back."""
        host = self.world.hosts[number]
        return number in self._acks.restored and bool(host.running.replica.writer.blocked)

    def _is_lost(self, host: Host, node: WorknodeId) -> bool:
        """
        Whether an item is legitimately missing, because the log that created it lost data.

        Other hosts' writes to it remain in their logs but are not visible, and items created under
        it wait for its creation (docs/development/formats/log.md, rule 2).
        """
        exists = host.running.replica.store.exists
        if exists(node):
            return False
        by_host = self._acks.by_host.items()
        restored = self._acks.restored
        if self._has_only_dishonest_creates(host, node):
            return True
        origin_parents = _origin_parents(host)
        while not exists(node):
            if not any(
                node in acknowledged.created
                for number, acknowledged in by_host
                if number not in restored
            ):
                return True
            if node not in origin_parents:
                return False
            node = origin_parents[node]
        return False

    def _has_only_dishonest_creates(self, host: Host, node: WorknodeId) -> bool:
        """A host acknowledges the create of a keyed item that exists, but writes no second one."""
        entries = [stored.entry for stored in host.disk.store.entries()] + self._dishonest_entries
        authors = {
            entry.header.author
            for entry in entries
            for op in self.world.decoder.operations(entry)
            if op is not None and op.node == node and isinstance(op.payload, Create)
        }
        return bool(authors) and authors.isdisjoint(it.signer.public for it in self.world.honest)

    def _logs(self, host: Host) -> None:
        wanted: Counter[Item] = Counter()
        _, extra = _unknown(self._acks)
        for number, acknowledged in self._acks.by_host.items():
            into = extra if self._may_be_lost(number) or self._is_recovering(number) else wanted
            into.update(acknowledged.appended)
            extra.update(acknowledged.lost_appended)
        shown: Counter[Item] = Counter()
        for cell in {item[0] for item in (*wanted, *extra)}:
            found = reading.log(host.running.replica, *cell)
            shown.update((cell, encode(value)) for _, _, value in found)
        self.checks += len(wanted)
        for item in {*wanted, *shown}:
            if self._is_lost(host, item[0][0]):
                continue
            if not 0 <= shown[item] - wanted[item] <= extra[item]:
                what = f"the appended value {item[1]!r} appears {shown[item]} times"
                self.fail(host, f"{what}, but was acknowledged {wanted[item]} times")

    def _registers(self, host: Host) -> None:
        unanswered: dict[Cell, set[bytes]] = {}
        for _, write in self._acks.unknown():
            if isinstance(write, SetRegister):
                unanswered.setdefault(_cell(write), set()).add(encode(write.value))
        for cell, (_, values) in self._acks.registers.items():
            if self._has_restored_writer(cell) or self._is_lost(host, cell[0]):
                continue
            self.checks += 1
            value = reading.register(host.running.replica, *cell)
            if isinstance(value, str) and set(value) == {"*"}:
                continue  # A stub has restated the value after its erasure.
            shown = encode(value)
            if shown not in values and shown not in unanswered.get(cell, ()):
                what = f"field {cell[2]} of item {cell[0].hex()[:8]} is {shown!r}"
                self.fail(host, f"{what}, but the last acknowledged write was {sorted(values)}")

    def _has_restored_writer(self, cell: Cell) -> bool:
        """Whether a host that wrote this field has lost disk data, and maybe those writes."""
        return not self._acks.restored.isdisjoint(self._acks.writers.get(cell, ()))

    def _sets(self, host: Host) -> None:
        acks = self._acks
        replica = host.running.replica
        for item in acks.added:
            cell, value = item
            if item in acks.removed or self._has_restored_writer(cell):
                continue
            if self._is_lost(host, cell[0]):
                continue
            self.checks += 1
            live = {encode(member) for member in reading.members(replica, *cell, SET)}
            if value not in live:
                self.fail(host, f"set {cell[2]} lacks {value!r}, which was added and never removed")
        for cell, written in acks.multi.items():
            self.checks += 1
            live = {encode(member) for member in reading.members(replica, *cell, MULTI)}
            if not live <= written:
                self.fail(
                    host,
                    f"field {cell[2]} has values that no host wrote: {sorted(live - written)[:3]}",
                )


def _cell(write: SetRegister | AddToSet) -> Cell:
    return (write.node, write.ns, write.name)


def _origin_parents(host: Host) -> dict[WorknodeId, WorknodeId]:
    """Map each item to its original parent, by all entries, valid or not. Cost: O(operations)."""
    found: dict[WorknodeId, WorknodeId] = {}
    for stored in host.disk.store.entries():
        if stored.entry.header.kind in DATA_KINDS:
            for op in host.world.decoder.operations(stored.entry):
                if op is not None and isinstance(op.payload, Create):
                    found[op.node] = op.payload.parent
    return found
