"""
Deduplication of the rows of buffered writes that a node finds at start-up.

In a home restored from a copy, a pending row may have been sealed and replicated long ago, and
sealing it again would apply an increment twice. Only a peer can tell. Rows found at start-up
therefore wait until a peer has reported a head of this node's log that is stored locally, or is in
sync with this node. If the log has to be recovered first, rows that it already contains are
dropped.

An operation on a row's item does not wait: it seals the row first. No peer has the resulting entry,
so a recovery appends it again without the writes that the log already contains. Rows written after
start-up are known to be new.

Known gap: after repeated offline restores, such a write can still be repeated or lost.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from attrs import evolve

from capability.boxes import decode_encrypted, rewritten
from capability.data_body import Data, encode_data, parse_op
from capability.entry import LANE_DATA, Entry, SignedHeader
from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId, session_id
from capability.ops import Append, Increment, Op, Register
from crdt.cells import COUNTER, LOG, REGISTER, CellKey
from crdt.classes import define, field
from crdt.codec import Value, decode, encode
from crdt.errors import CodecError
from mesh.core.errors import StorageError
from mesh.core.inputs import Now
from mesh.core.ports import LogReader
from mesh.core.records import DeletePending, PutMeta, Record
from mesh.replica.repair.recovery import META_BLOCKED, META_RECOVER, META_RESTORED
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.pending import META_EARLY, PendingRows, Row

#: The latest row timestamp at the last normal start-up. Kept until a peer has reported.
META_STARTUP_ROWS: Final = "rows_found"
_STAMP_BYTES_MAX: Final = 16

#: The coalescing key of buffered writes: session, item, cell.
CoalescingKey = tuple[bytes, WorknodeId, CellKey]


@define
class SealedWrites:
    """An index of the field writes in this node's log, used to avoid logging one of them twice."""

    latest: dict[CoalescingKey, int] = field(factory=dict)
    writes: set[tuple[CoalescingKey, int, bytes]] = field(factory=set)

    def add(self, key: CoalescingKey, stamp: int, value: Value) -> None:
        self.latest[key] = max(self.latest.get(key, 0), stamp)
        self.writes.add((key, stamp, encode(value)))

    def has(self, key: CoalescingKey, stamp: int, value: Value, *, may_be_coalesced: bool) -> bool:
        """Whether the log already has this buffered write, as is or merged with later ones."""
        # A later write by the same session to the same cell either coalesced with this one or was
        # sealed after it, because each key is sealed in timestamp order.
        if may_be_coalesced and key[2][2] != LOG:
            return self.latest.get(key, 0) >= stamp
        return (key, stamp, encode(value)) in self.writes


def load_rows(reader: LogReader) -> PendingRows:
    """
    Load from storage the buffered local writes that are not in the log yet.

    Raises:
        StorageError: One of them cannot be read.
    """
    pending = PendingRows()
    try:
        pending.load(reader.pending())
    except (CodecError, FormError) as error:
        raise StorageError(
            f"a pending local write cannot be read: {error}",
            hint="the log is damaged; run `mesh doctor`",
        ) from error
    return pending


@define
class StartupRows:
    """
    Keeps start-up rows out of the log until it is known that the log lacks them.

    After a restore, sealing them again could apply them twice. They wait until a peer's copy of
    this node's log shows nothing that is missing locally.
    """

    entry_store: EntryStore
    author: NodeKey
    pending: PendingRows
    #: Rows up to this timestamp may come from a copy, and the log may contain them in coalesced
    #: form. Later rows, written before a repair, are this home's own.
    old_until: int = 0
    #: Whether the rows come from a backup, and the log is not recovered yet.
    is_restored: bool = False
    #: Records that are not persisted yet.
    unsaved: list[Record] = field(factory=list)
    #: What the log contained once it was fully recovered; None until then.
    _sealed: SealedWrites | None = None

    @classmethod
    def load(
        cls,
        reader: LogReader,
        entry_store: EntryStore,
        author: NodeKey,
        pending: PendingRows,
        now: Now,
    ) -> StartupRows:
        """Load the state. Rows wait for a peer's report, unless the mesh has no other member."""
        startup_rows = cls(
            entry_store, author, pending, is_restored=bool(reader.meta(META_RESTORED))
        )
        mark = reader.meta(META_EARLY)
        pending.early += decode_ids(mark or b"")
        if mark and not pending.early:
            startup_rows.unsaved.append(PutMeta(META_EARLY, b""))
        last = pending.last_hlc()
        stored_until = reader.meta(META_STARTUP_ROWS)
        if stored_until is not None:
            startup_rows.old_until = decode_stamp(stored_until, default=last)
        if not pending.rows:
            if stored_until is not None and not pending.early:
                startup_rows.unsaved.append(PutMeta(META_STARTUP_ROWS, b""))
            return startup_rows
        if entry_store.ledger.members() in ((), (author,)):
            pending.due_ms = now.mono_ms
            return startup_rows
        pending.startup_until = max(pending.rows)
        if stored_until is None or not (reader.meta(META_BLOCKED) or reader.meta(META_RECOVER)):
            startup_rows.old_until = last
            startup_rows.unsaved.append(PutMeta(META_STARTUP_ROWS, encode(last)))
        return startup_rows

    def note_peer_heads(self, heads: Sequence[SignedHeader | None]) -> None:
        """
        Note a peer's heads of this node's lanes, which the caller has found to be stored locally.

        That shows that this home is not an outdated backup, so the rows may be sealed.
        """
        lane = self.entry_store.ledger.lane(self.author, LANE_DATA)
        # A peer that has none of a non-empty log proves nothing.
        if lane is None or len(lane) == 0 or heads[LANE_DATA] is not None:
            self.release()

    @property
    def is_waiting(self) -> bool:
        """Whether any rows or entries still wait for a peer's report."""
        return bool(self.pending.startup_until or self.pending.early)

    def release(self) -> None:
        """Let the start-up rows be sealed as ordinary entries."""
        if self.is_waiting:
            self.pending.startup_until = 0
            self.old_until = 0
            self.pending.early.clear()
            self.unsaved += [PutMeta(META_STARTUP_ROWS, b""), PutMeta(META_EARLY, b"")]
            self.pending.due_ms = 0 if self.pending.rows else None

    def note_log_recovered(self) -> None:
        """Index the writes of the fully recovered log, so that no row is sealed twice."""
        self._sealed = SealedWrites()
        if not self.is_waiting and not self.pending.rows:
            return
        # A row's entry is newer than the row. For early entries that bound is not known here.
        rows = () if self.pending.early else self.pending.rows.values()
        oldest = min((row.hlc for row in rows), default=0)
        lane = self.entry_store.ledger.lane(self.author, LANE_DATA)
        for seq in lane.seqs_backwards() if lane is not None else ():
            assert lane is not None
            if lane.facts(seq)[0] < oldest:
                break
            entry = self.entry_store.read(self.entry_store.table.number[lane.at(seq)])
            for _, key, stamp, value in local_writes(entry, self.entry_store.data_of(entry)):
                self._sealed.add(key, stamp, value)

    def without_sealed(self, entry: Entry) -> bytes:
        """Return the body of a set-aside entry, without the writes that the log already has."""
        data = self.entry_store.data_of(entry) if entry.id in self.pending.early else None
        sealed = self._sealed
        if data is None or sealed is None:
            return entry.body
        writes = local_writes(entry, data)
        duplicates = {
            at
            for at, key, stamp, value in writes
            if sealed.has(key, stamp, value, may_be_coalesced=stamp <= self.old_until)
        }
        if not duplicates:
            return entry.body
        if data.keys is not None:
            rows = tuple(b"" if at in duplicates else op for at, op in enumerate(data.ops))
            position = self.entry_store.keychain.position_of(entry)
            rest = evolve(data, ops=rows, parsed=None)
            return rewritten(decode_encrypted(entry.body), position, data, rest).encode()
        # Nothing refers to the operations of such an entry, so their indexes may change.
        ops = tuple(op for at, op in enumerate(data.ops) if at not in duplicates)
        return encode_data(evolve(data, ops=ops, registers=None, parsed=None))

    def items_in(self, pruned: EntryStore) -> set[WorknodeId]:
        """Return the items of the rows that are still to be sealed into a pruned log."""
        rows = self.pending.rows.values()
        return {row.cell[0] for row in rows if not self._was_pruned(row, pruned)}

    def _was_pruned(self, row: Row, entry_store: EntryStore) -> bool:
        """Whether a backup's row went with its item: the original has written on since."""
        lane = entry_store.ledger.lane(self.author, LANE_DATA)
        if not self.is_restored or lane is None or not lane.floor:
            return False
        return row.hlc < lane.facts(lane.floor)[0] and not entry_store.store.exists(row.cell[0])

    def recovered(self) -> list[Record]:
        """
        Once the log is recovered, delete the rows that it contains and release the rest.

        Return the records to commit.
        """
        sealed = self._sealed or SealedWrites()
        until = self.old_until
        slots = [
            slot
            for slot, row in sorted(self.pending.rows.items())
            if sealed.has(*_write_of(row), may_be_coalesced=row.hlc <= until)
            or self._was_pruned(row, self.entry_store)
        ]
        self.pending.drop(slots)
        self.release()
        self._sealed = None
        self.is_restored = False
        records, self.unsaved = self.unsaved, []
        return [DeletePending(tuple(slots)), *records] if slots else records


def local_writes(
    entry: Entry, data: Data | None
) -> Iterator[tuple[int, CoalescingKey, int, Value]]:
    """
    Yield the operations that may come from buffered writes, for duplicate detection.

    Each is a register write, increment or append, as (index, coalescing key, timestamp, value).
    """
    for index in range(len(data.ops) if data is not None else 0):
        assert data is not None
        op = parse_op(data, index)
        write = _write_in(op, data) if op is not None else None
        if op is not None and write is not None:
            yield index, write[0], entry.header.hlc - op.age, write[1]


def _write_in(op: Op, data: Data) -> tuple[CoalescingKey, Value] | None:
    match op.payload:
        case Register(ns, name, value):
            kind = REGISTER
        case Append(ns, name, value):
            kind = LOG
        case Increment(ns, name, value):
            kind = COUNTER
        case _:
            return None
    return (data.session, op.node, (ns, name, kind)), value


def _write_of(row: Row) -> tuple[CoalescingKey, int, Value]:
    op = row.operation(0)
    assert isinstance(op.payload, Register | Append | Increment), "only these writes are buffered"
    value = op.payload.amount if isinstance(op.payload, Increment) else op.payload.value
    return (session_id(row.session), *row.cell), row.hlc, value


def decode_ids(data: bytes) -> list[bytes]:
    """Decode a stored list of entry ids; return an empty list if it is unreadable."""
    try:
        items = decode(data, size_max=len(data)) if data else ()
    except CodecError:
        return []
    return [item for item in items if isinstance(item, bytes)] if isinstance(items, tuple) else []


def decode_stamp(data: bytes, *, default: int) -> int:
    """Decode a stored HLC timestamp; return *default* if it is unreadable."""
    try:
        stamp = decode(data, size_max=_STAMP_BYTES_MAX)
    except CodecError:
        return default
    return stamp if isinstance(stamp, int) else default
