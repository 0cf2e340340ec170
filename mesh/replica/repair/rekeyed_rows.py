"""
Deduplication of the pending LOCAL rows that an old key leaves behind.

As in `mesh.replica.repair.startup_rows`, a row that is pending in a copied home may have been
sealed and replicated long ago. On a key change, rows therefore become entries of the old key and
are set aside with the others. After syncing with every member they are reissued, omitting whatever
a valid entry of the old log already contains. The same applies to rows that an operation forced to
be sealed before any peer was reached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, Self

from capability import verifier
from capability.data_body import Data, build_data, encode_data, parse_op
from capability.entry import KIND_DATA, LANE_DATA, Entry, make_entry
from capability.ids import NodeKey, session_id
from capability.keys import Signer
from capability.ops import Op
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.limits import GROUP_BYTES_MAX, GROUP_OPS_MAX
from mesh.replica.repair.recovery import META_BLOCKED, META_RECOVER
from mesh.replica.repair.startup_rows import (
    META_STARTUP_ROWS,
    SealedWrites,
    decode_ids,
    decode_stamp,
    local_writes,
)
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.pending import META_EARLY, Row, decode_row

#: Which set-aside entries came from rows, and the timestamp up to which those rows may come from a
#: copy, in which case the log may contain them in coalesced form.
META_STRANDED_ROWS: Final = "stranded_rows"


def parsed_operations(data: Data) -> list[tuple[int, Op]]:
    """Return the operations of an entry that this version can parse, each with its index."""
    return [(i, op) for i in range(len(data.ops)) if (op := parse_op(data, i)) is not None]


@define
class SealedRowFilter:
    """
    Omits from a reissue the buffered writes that the old key's log already contains.

    It may contain them if the home is a restored copy.
    """

    entry_store: EntryStore
    ids: frozenset[bytes] = frozenset()
    old_until: int = 0
    #: Entries before this timestamp cannot contain any of the rows.
    oldest: int = 0
    _sealed: dict[bytes, SealedWrites] = field(factory=dict)

    @classmethod
    def load(cls, entry_store: EntryStore, marker: bytes | None) -> Self:
        """Load the filter for the entries that *marker*, from `encode_row_marker`, names."""
        ids, until, oldest = _decode_marker(marker)
        return cls(entry_store, frozenset(ids), until, oldest)

    def remaining(self, entry: Entry, data: Data) -> list[tuple[int, Op]]:
        """
        Return the (index, operation) pairs of *entry* to reissue.

        Unparseable operations are omitted, and so are rows that the old key's log turns out to
        contain.
        """
        operations = parsed_operations(data)
        if entry.id not in self.ids:
            return operations
        sealed = self._log_of(entry.header.author)
        duplicates = {
            at
            for at, key, stamp, value in local_writes(entry, data)
            if sealed.has(key, stamp, value, may_be_coalesced=stamp <= self.old_until)
        }
        return [(at, op) for at, op in operations if at not in duplicates]

    def _log_of(self, author: NodeKey) -> SealedWrites:
        """
        Index the field writes validly logged under a key that this node used before.

        Cost: O(recent entries).
        """
        sealed = self._sealed.get(author)
        if sealed is None:
            sealed = self._sealed[author] = SealedWrites()
            lane = self.entry_store.ledger.lane(author, LANE_DATA)
            for _, entry_id in lane.stored_from(1) if lane is not None else ():
                n = self.entry_store.table.number[entry_id]
                if self.entry_store.table.hlcs[
                    n
                ] >= self.oldest and self.entry_store.table.should_apply(n):
                    entry = self.entry_store.read(n)
                    for _, key, stamp, value in local_writes(
                        entry, self.entry_store.data_of(entry)
                    ):
                        sealed.add(key, stamp, value)
        return sealed


def entries_of(
    rows: Sequence[tuple[int, bytes]], old: Signer, mesh_id: bytes, *, after: int
) -> Iterator[Entry]:
    """
    Convert buffered writes to entries of the key *old*, numbered from *after* + 1.

    They are never sent. This form lets the writes be reissued by the same code as real entries.
    """
    group: list[Row] = []
    size = 0
    for row in sorted((decode_row(data) for _, data in rows), key=lambda row: row.session):
        row_bytes = len(row.encode())
        is_full = len(group) == GROUP_OPS_MAX or size + row_bytes > GROUP_BYTES_MAX
        if group and (is_full or row.session != group[0].session):
            after += 1
            yield _entry_from_rows(old, mesh_id, group, after)
            group = []
            size = 0
        group.append(row)
        size += row_bytes
    if group:
        yield _entry_from_rows(old, mesh_id, group, after + 1)


def _entry_from_rows(old: Signer, mesh_id: bytes, rows: Sequence[Row], seq: int) -> Entry:
    hlc = max(row.hlc for row in rows)
    ops = [row.operation(hlc - row.hlc) for row in rows]
    return make_entry(
        old,
        mesh_id=mesh_id,
        lane=LANE_DATA,
        seq=seq,
        prev=mesh_id,
        hlc=hlc,
        kind=KIND_DATA,
        leaf=b"",
        body=encode_data(build_data(ops, session=session_id(rows[0].session))),
    )


def encode_row_marker(
    meta: Mapping[str, bytes],
    rows: Sequence[Entry],
    stranded: Sequence[Entry],
    data_of: Callable[[Entry], Data | None] = verifier.data_of,
) -> bytes:
    """
    Encode `META_STRANDED_ROWS`: the entries that need a duplicate check when reissued.

    Args:
        meta: The old home's metadata.
        rows: The entries made from its buffered writes, which peers may have after a restore.
        stranded: All set-aside entries.
        data_of: Decodes them.
    """
    before, until, _ = _decode_marker(meta.get(META_STRANDED_ROWS))
    last = max((entry.header.hlc for entry in rows), default=0)
    stored_until = meta.get(META_STARTUP_ROWS)
    # As in `StartupRows.load`: rows written after start-up and before a repair are this home's own.
    is_own = stored_until is not None and (META_BLOCKED in meta or META_RECOVER in meta)
    until = max(
        until,
        decode_stamp(stored_until, default=last) if is_own and stored_until is not None else last,
    )
    known = {*before, *decode_ids(meta.get(META_EARLY, b"")), *(entry.id for entry in rows)}
    row_entries = [entry for entry in stranded if entry.id in known]
    stamps = [write[2] for entry in row_entries for write in local_writes(entry, data_of(entry))]
    ids = tuple(entry.id for entry in row_entries)
    return encode((until, min(stamps, default=0), ids)) if ids else b""


def _decode_marker(marker: bytes | None) -> tuple[tuple[bytes, ...], int, int]:
    """
    Decode `META_STRANDED_ROWS`.

    Return their ids, the timestamp up to which their writes may come from a restored backup, and
    the timestamp of their oldest write. An unreadable value yields no ids, so that no write is
    dropped as a duplicate.
    """
    try:
        value = decode(marker, size_max=len(marker)) if marker else None
    except CodecError:
        return (), 0, 0
    match value:
        case (int(until), int(oldest), tuple(ids)):
            return tuple(entry_id for entry_id in ids if isinstance(entry_id, bytes)), until, oldest
        case _:
            return (), 0, 0
