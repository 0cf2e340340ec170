"""
Buffered writes: durable, timestamped rows that are not replicated until sealed.

A row holds one register write, increment or append. A later write by the same session to the same
register replaces it, and increments are summed, so ten progress reports a second cost one operation
per `FLUSH_INTERVAL_MS`. Reads overlay the rows; the state hash covers only sealed entries.

A *soft* row is a progress report that peers receive by gossip. It is sealed with the next other
write to its task, or after `SOFT_FLUSH_MS`. Softness is not stored: a restart seals all rows.

A *held* row waits only for its session's next entry, or for `HOLD_MS`; see `mesh.node.holding`.

Set and multi-value writes are never buffered: they name the dots that they replace, so they cannot
be coalesced.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import takewhile
from typing import Final

from capability import ops
from capability.errors import FormError
from capability.form import fixed, record, text, unsigned
from capability.ids import WORKNODE_BYTES, WorknodeId
from capability.limits import NAME_BYTES_MAX
from capability.ops import Op
from crdt.cells import COUNTER, LOG, REGISTER, CellKey
from crdt.classes import define, field, frozen
from crdt.codec import INT_MAX, Value, decode, encode
from mesh.core.limits import (
    EARLY_ENTRIES_MAX,
    FLUSH_INTERVAL_MS,
    HOLD_MS,
    SOFT_FLUSH_MS,
    TEXT_BYTES_MAX,
)
from mesh.core.records import DeletePending, PutMeta, Record
from mesh.core.writes import Append, Increment, SetRegister
from mesh.worknode.state.store import PROGRESS, Reported

LocalWrite = SetRegister | Increment | Append

#: Ids of entries sealed from start-up rows before a peer confirmed that the rows were new.
META_EARLY: Final = "rows_early"

_ROW_BYTES_MAX = TEXT_BYTES_MAX + 1024


@frozen
class Row:
    """One buffered write, with its timestamp and session."""

    session: str
    hlc: int
    write: LocalWrite

    @property
    def cell(self) -> tuple[WorknodeId, CellKey]:
        kind = {SetRegister: REGISTER, Increment: COUNTER, Append: LOG}[type(self.write)]
        return self.write.node, (self.write.ns, self.write.name, kind)

    @property
    def coalescing_key(self) -> tuple[str, WorknodeId, CellKey]:
        """The (session, item, field); buffered writes that share it are merged."""
        return self.session, *self.cell

    def encode(self) -> bytes:
        """Encode the buffered write for storage in the local database."""
        write = self.write
        value: Value = write.amount if isinstance(write, Increment) else write.value
        kind = self.cell[1][2]
        return encode((self.session, self.hlc, kind, write.node, write.ns, write.name, value))

    def operation(self, age: int) -> Op:
        """Return the row as an operation of an entry that is *age* newer than it."""
        match self.write:
            case SetRegister(node=node, ns=ns, name=name, value=value):
                return Op(ops.OP_REGISTER, age, node, (), ops.Register(ns, name, value))
            case Increment(node=node, ns=ns, name=name, amount=amount):
                return Op(ops.OP_INCREMENT, age, node, (), ops.Increment(ns, name, amount))
            case Append(node=node, ns=ns, name=name, value=value):
                return Op(ops.OP_APPEND, age, node, (), ops.Append(ns, name, value))


def decode_row(data: bytes) -> Row:
    """Decode a buffered write from the database. Raises CodecError or FormError if damaged."""
    value = decode(data, size_max=_ROW_BYTES_MAX)
    session, hlc, kind, node, ns, name, content = record(value, 7, "pending row")
    target = (
        WorknodeId(fixed(node, WORKNODE_BYTES, "pending node")),
        unsigned(ns, "pending ns", most=ops.NS_CONFIG),
        text(name, "pending name", most=NAME_BYTES_MAX),
    )
    write: LocalWrite
    if kind == COUNTER:
        if type(content) is not int:
            raise FormError(f"a buffered increment must be an integer, got {content!r:.80}")
        write = Increment(*target, content)
    elif kind == LOG:
        write = Append(*target, content)
    elif kind == REGISTER:
        write = SetRegister(*target, content)
    else:
        raise FormError(f"a buffered write has the unknown type {kind!r:.80}")
    return Row(
        text(session, "pending session", most=_ROW_BYTES_MAX), unsigned(hlc, "pending hlc"), write
    )


@define
class PendingRows:
    """The buffered writes, by slot. Repeated writes to a field are merged into one operation."""

    rows: dict[int, Row] = field(factory=dict)
    next_slot: int = 1
    #: When the oldest row must be sealed, in monotonic ms.
    due_ms: int | None = None
    #: When each soft row must be sealed, by slot, earliest first; and the stamp of the latest.
    soft: dict[int, int] = field(factory=dict)
    soft_hlc: int = 0
    #: The slots of the held rows.
    held: set[int] = field(factory=set)
    #: Rows up to this slot wait for a peer's report (`mesh.replica.repair.startup_rows`).
    startup_until: int = 0
    #: Entries into which an operation forced such rows before that report; the first
    #: `EARLY_ENTRIES_MAX` of them. They contain no other writes.
    early: list[bytes] = field(factory=list)
    _by_node: dict[WorknodeId, list[int]] = field(factory=dict)

    def __len__(self) -> int:
        return len(self.rows)

    @property
    def deadline(self) -> int | None:
        """When the next buffered writes must be appended to the log, in monotonic ms."""
        dues = (self.due_ms, next(iter(self.soft.values()), None))
        return min((due for due in dues if due is not None), default=None)

    def schedule(self, slot: int, now_ms: int, *, is_soft: bool) -> None:
        """
        Set the deadline by which a buffered write must be sealed.

        *is_soft* marks a write of a task's progress. It gets a later deadline, because peers learn
        the value by gossip in the meantime.
        """
        if is_soft:
            # Each has its own deadline, so a task that ends in time never needs an extra entry.
            self.soft.setdefault(slot, now_ms + SOFT_FLUSH_MS)
            self.soft_hlc = self.rows[slot].hlc
        else:
            self.soft.pop(slot, None)
            if self.due_ms is None:
                self.due_ms = now_ms + FLUSH_INTERVAL_MS

    def hold(self, slot: int, now_ms: int) -> None:
        """Like `schedule`, for a held row. All rows that are not soft are then sealed with it."""
        self.soft.pop(slot, None)
        self.held.add(slot)
        if self.due_ms is None or self.due_ms > now_ms + HOLD_MS:
            self.due_ms = now_ms + HOLD_MS

    def held_for(self, session: str) -> set[WorknodeId]:
        """Return the items on which *session* has held rows."""
        rows = map(self.rows.__getitem__, self.held)
        return {row.write.node for row in rows if row.session == session}

    def due(self, now_ms: int) -> set[WorknodeId] | None:
        """Return the items whose buffered writes are due to enter the log; None means all."""
        for slot in list(takewhile(lambda slot: self.soft[slot] <= now_ms, self.soft)):
            del self.soft[slot]
        if not self.soft:
            return None
        self.due_ms = None
        return {row.write.node for slot, row in self.rows.items() if slot not in self.soft}

    def unschedule(self) -> None:
        """Cancel the flush deadlines but keep the buffered writes, as the node cannot write."""
        self.due_ms = None
        self.soft.clear()
        self.held.clear()

    def reported(self) -> Reported:
        """Return each task's latest progress report that is gossiped but not in the log yet."""
        progress: Reported = {}
        for row in sorted(map(self.rows.__getitem__, self.soft), key=lambda row: row.hlc):
            if isinstance(row.write, SetRegister) and isinstance(row.write.value, int):
                progress[row.write.node] = row.hlc, row.write.value
        return progress

    def load(self, stored: list[tuple[int, bytes]]) -> None:
        """Load the stored rows."""
        for slot, data in stored:
            self._put(slot, decode_row(data))
            self.next_slot = slot + 1

    def add(self, row: Row) -> tuple[int, Row]:
        """Merge or append a row. Return its slot and the row to store there."""
        if not isinstance(row.write, Append):
            for slot in self._by_node.get(row.write.node, ()):
                old = self.rows[slot]
                if slot <= self.startup_until:
                    # A start-up row may still be dropped, so a new write must not merge into it.
                    continue
                if old.cell == row.cell and old.session == row.session:
                    if isinstance(row.write, Increment) and isinstance(old.write, Increment):
                        total = old.write.amount + row.write.amount
                        if abs(total) > INT_MAX:
                            continue
                        write = Increment(row.write.node, row.write.ns, row.write.name, total)
                        row = Row(row.session, row.hlc, write)
                    self.rows[slot] = row
                    return slot, row
        slot = self.next_slot
        self.next_slot += 1
        self._put(slot, row)
        return slot, row

    def _put(self, slot: int, row: Row) -> None:
        self.rows[slot] = row
        self._by_node.setdefault(row.write.node, []).append(slot)

    def of_node(self, node: WorknodeId) -> list[Row]:
        """Return the buffered writes to an item, oldest first."""
        return [self.rows[slot] for slot in self._by_node[node]] if node in self._by_node else []

    def nodes(self) -> Collection[WorknodeId]:
        """Return the items that have pending rows."""
        return self._by_node.keys()

    def nodes_beyond_progress(self) -> set[WorknodeId]:
        """Return the items that have pending rows of anything but their progress."""
        writes = (row.write for row in self.rows.values())
        return {write.node for write in writes if (write.ns, write.name) != PROGRESS}

    def touches(self, node: WorknodeId) -> bool:
        """Whether an item has a buffered write."""
        return node in self._by_node

    def has_startup_rows(self) -> bool:
        """Whether start-up rows still wait for a peer to confirm that the log lacks them."""
        return self.startup_until > 0 and min(self.rows, default=INT_MAX) <= self.startup_until

    def last_hlc(self) -> int:
        """Return the timestamp of the latest buffered write, or 0 if there is none."""
        return max((row.hlc for row in self.rows.values()), default=0)

    def keep(self, slot: int, row: Row) -> None:
        """Put a write back into the buffer, because it could not be appended to the log."""
        self._put(slot, row)

    def drain(
        self, *, with_startup_rows: bool, only: Collection[WorknodeId] | None = None
    ) -> list[tuple[int, Row]]:
        """
        Remove all rows, or those of *only*: start-up rows first, then by session and slot.

        Start-up rows are included only if *with_startup_rows*. Otherwise they stay, with later
        writes to the same keys, because each key must be appended in timestamp order.
        """
        until = self.startup_until
        slots = self.rows if only is None else [s for n in only for s in self._by_node.get(n, ())]
        rows = [(slot, self.rows[slot]) for slot in slots]
        held_back = {
            row.coalescing_key for slot, row in rows if slot <= until and not with_startup_rows
        }
        drained = [(slot, row) for slot, row in rows if row.coalescing_key not in held_back]
        self.drop([slot for slot, _ in drained])
        if only is None or len(self.rows) == len(self.soft):
            self.due_ms = None
        return sorted(drained, key=lambda item: (item[0] > until, item[1].session, item[0]))

    def sealed(self, entry_id: bytes, slots: Sequence[int]) -> list[Record]:
        """Return the records to commit with the entry made from these rows."""
        records: list[Record] = [DeletePending(tuple(slots))]
        if min(slots) <= self.startup_until:
            assert max(slots) <= self.startup_until, "start-up writes get a separate entry"
            # Rows from a copy are sealed first; later starts find only rows written here.
            if len(self.early) < EARLY_ENTRIES_MAX:
                self.early.append(entry_id)
                records.append(PutMeta(META_EARLY, encode(tuple(self.early))))
        return records

    def drop(self, slots: list[int]) -> None:
        """Discard the rows in these slots from memory."""
        for slot in slots:
            node = self.rows.pop(slot).write.node
            self.soft.pop(slot, None)
            self.held.discard(slot)
            self._by_node[node].remove(slot)
            if not self._by_node[node]:
                del self._by_node[node]
