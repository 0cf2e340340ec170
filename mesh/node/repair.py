"""
Repair of a node whose database is damaged or that is blocked from writing.

`repair_home` keeps the old files unchanged next to a new database, which it fills with everything
that is readable. Each entry's hash and signature are verified first
(`mesh.replica.repair.rebuild`), and the rest is fetched from peers. The node does not write until
its peers have reported how much of its own log they have (`mesh.replica.repair.recovery`), so a
repaired node cannot fork that log.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from attrs import evolve

from capability.data_body import decode_data
from capability.entry import LANE_AUTHORITY, Entry, decode_entry, decode_signed_header
from capability.errors import CapabilityError, FormError
from capability.form import record
from capability.keys import SeedSigner
from capability.pruned_log import check_log, signed_pruning
from crdt.classes import frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.voting import META_VOTING
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import MeshError, Precondition, StorageError
from mesh.core.records import PutMeta, Record
from mesh.node.clock import wall_ms
from mesh.node.setup import read_chain
from mesh.node.swap import (
    install_replacement,
    is_new_key,
    new_database,
    old_database,
    preserve_database,
    remove,
    was_intact,
)
from mesh.replica.repair.rebuild import PlacedLog, SalvagedHome, rebuild
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_RESTORED,
    META_SET_ASIDE,
    WAIT_FOR_ALL,
    WAIT_FOR_NOBODY,
    WAIT_FOR_ONE,
    decode_set_aside,
)
from mesh.replica.repair.reissue import META_REISSUE, META_REISSUED, META_STRANDED, decode_progress
from mesh.replica.write.genesis import META_JOIN_CHAIN, META_MESH
from mesh.replica.write.pending import decode_row
from mesh.replica.write.stubs import META_STUBS, read_stubs
from mesh.storage import Home, SqliteStore
from mesh.storage.packing import unpack_events
from mesh.storage.salvage import Salvage, copy_events, salvage
from mesh.storage.schema import is_unusable, repair_marker, storage_error
from mesh.storage.side_readers import stands_alone
from mesh.storage.wal import wal_of

#: Records per commit, so that repairing a large log does not keep two copies in memory.
_COMMIT_RECORDS_MAX: Final = 1_000
#: Events checked per page.
_PAGE_EVENTS: Final = 1_000
_META_DECODERS: Final[dict[str, Callable[[bytes], object]]] = {
    META_SET_ASIDE: decode_set_aside,
    META_STRANDED: decode_set_aside,
    META_REISSUED: decode_progress,
    META_JOIN_CHAIN: read_chain,
    META_STUBS: lambda data: [decode_data(body) for body in read_stubs(data)],
}
#: The errors that decoding corrupt bytes can raise, as in `mesh.replica.state.snapshot`.
_DECODE_ERRORS: Final = (CapabilityError, CodecError, AssertionError, TypeError, ValueError)


@frozen
class RepairResult:
    """The result of repairing a node's database: the reason, and how much data was recovered."""

    #: Why the repair was needed; empty if it was not.
    reason: str = ""
    #: The path of the old database.
    aside: Path | None = None
    #: Entries in the log, and own entries that are set aside until the log is complete.
    entries: int = 0
    kept: int = 0
    #: The number of unreadable records in the old files.
    unreadable: int = 0
    #: Whether the node must hear from its peers before it writes again.
    waits: bool = False


def repair_home(home: Home, *, accept_absent: bool = False, alone: bool = False) -> RepairResult:
    """
    Rebuild the database of a stopped node from its readable data, if it needs a repair.

    Afterwards the node accepts no writes until its peers have reported which of its past writes
    they have, so that it does not reuse a position in its log. Calling this again resumes an
    interrupted repair.

    Args:
        home: The node's home. The old files are kept next to the new ones.
        accept_absent: Resume writing after one peer has reported, for a mesh in which some peers
            never return. If one of those has more of this node's log, the log forks.
        alone: Resume writing without any report, for the last node of a mesh. Same risk.

    Raises:
        HomeInUse: A process is using the home.
        Precondition: Even the mesh's first log entry is unreadable; nothing is changed.
        StorageError: The disk failed, or the database is from a newer version.
    """
    mode = WAIT_FOR_NOBODY if alone else WAIT_FOR_ONE if accept_absent else WAIT_FOR_ALL
    with home.lock():
        try:
            return _repair(home, mode)
        except (OSError, sqlite3.Error) as error:
            raise storage_error(home.database_path, "repair", error) from error


def _repair(home: Home, mode: bytes) -> RepairResult:
    path = home.database_path
    mark = repair_marker(path)
    if is_new_key(home):
        aside = old_database(home)
        install_replacement(home)
        return RepairResult("a change of key was interrupted", aside, waits=True)
    reason = "a repair was interrupted" if mark.exists() else describe_damage(home)
    # For an undamaged home, a resumed repair also sets aside the entries that no peer has.
    is_damaged = not was_intact(home) if mark.exists() else bool(reason)
    if not reason:
        with SqliteStore(path) as store:
            reason = (store.meta(META_BLOCKED) or b"").decode(errors="replace")
            if store.meta(META_RECOVER) is not None:
                # Already repaired; repeating it would discard the entries that were set aside.
                records = [PutMeta(META_RECOVER, mode)] if mode != WAIT_FOR_ALL else []
                if store.meta(META_RESTORED):
                    # The original node was stopped, or its clock ran ahead: restart the observation
                    # period.
                    records.append(PutMeta(META_RESTORED, str(wall_ms()).encode()))
                store.commit(records)
                return RepairResult(
                    reason or "the node was already repaired, and is waiting for its peers",
                    waits=True,
                )
            if not reason:
                if mode == WAIT_FOR_ONE and store.meta(META_REISSUE) is not None:
                    store.commit([PutMeta(META_REISSUE, WAIT_FOR_ONE)])
                    return RepairResult(
                        "the old key's writes are waiting for reports from peers", waits=True
                    )
                return RepairResult()
    source = old_database(home) if mark.exists() else path
    new = new_database(home)
    salvaged = read_files(source)
    remove(new)
    result = _build(new, home, salvaged, mode, reason, is_damaged=is_damaged)
    aside = source if source != path else preserve_database(home, is_intact=not is_damaged)
    install_replacement(home)
    return RepairResult(reason, aside, *result)


def describe_damage(home: Home) -> str:
    """
    Describe the damage to a node's database, or return "" if it is all readable and authentic.

    Cost: reads the log and verifies every signature, 60 s per million entries.

    Raises:
        StorageError: The database cannot be checked, because it is from a newer version or the disk
            or another process prevents it. Such a database may be intact, and must not be replaced.
    """
    path = home.database_path
    if not path.exists():
        return f"{path} is missing"
    try:
        with SqliteStore(path) as store:
            problems = store.check()
            if problems:
                return problems[0]
            mesh_id = store.meta(META_MESH)
            if mesh_id is None:
                return "the mesh id is missing from the database"
            return _first_unsigned(store, mesh_id) or describe_unreadable(store)
    except MeshError as error:
        if is_unusable(error):
            raise
        return error.message


def refuse_unusable(home: Home) -> None:
    """
    Raise StorageError if the database cannot be opened for a reason other than corruption.

    For example, it may be from a newer version, or locked by another process.
    """
    if home.database_path.exists():
        try:
            SqliteStore(home.database_path).close()
        except StorageError as error:
            # Damage is not an error here: the readable part is enough.
            if is_unusable(error):
                raise


def _first_unsigned(store: SqliteStore, mesh_id: bytes) -> str:
    """Describe the first entry for which neither its author nor the stored pruning vouches."""

    def signed() -> Iterator[Entry]:
        for stored in store.entries():
            if not Salvage.is_signed(stored.entry, mesh_id):
                raise FormError(f"the signature of entry {stored.n} has changed on disk")
            yield stored.entry

    try:
        data = store.pruning()
        pruning = None if data is None else signed_pruning(data, mesh_id)
        check_log(signed(), pruning, is_whole=store.meta(META_BACKFILL) is None)
    except FormError as error:
        return f"{store.path}: {error}"
    return ""


def read_files(source: Path) -> Salvage:
    """
    Return whatever is still readable in a possibly damaged database.

    It works on a temporary copy, so that SQLite does not modify the original files.
    """
    folder = source.with_name("repair")
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(mode=0o700)
    try:
        copy = folder / "mesh.db"
        if source.exists():
            shutil.copyfile(source, copy)
        if wal_of(source).exists():
            shutil.copyfile(wal_of(source), wal_of(copy))
        salvaged = salvage(copy)
        salvaged.events = readable_events(salvaged.events)
        return salvaged
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _build(
    new: Path, home: Home, salvaged: Salvage, mode: bytes, reason: str, *, is_damaged: bool
) -> tuple[int, int, int, bool]:
    """
    Write a replacement database at *new* from the data salvaged from the old one.

    Returns:
        The numbers of log entries restored, of this node's own entries held back until its log is
            complete, and of unreadable records; and whether the node must wait for its peers before
            it writes again.
    """
    mesh_id = salvaged.mesh_id()
    if mesh_id is None:
        raise Precondition(
            f"{home.database_path} is too damaged to repair: the mesh's first log entry cannot be "
            f"read ({reason})",
            hint=(
                "keep a copy of that folder, then run `mesh join` with a new --home to fetch the "
                "data from other members"
            ),
        )
    author = SeedSigner(home.seed()).public
    rebuilt = rebuild(
        verified_salvage(salvaged, mesh_id, is_damaged=is_damaged),
        author=author,
        mode=mode,
        is_signed=lambda entry: Salvage.is_signed(entry, mesh_id),
    )
    # Votes are not salvaged: the ones that can be read may not be the latest.
    abstention = [PutMeta(META_VOTING, author)] if rebuilt.waits else []
    write_database(new, salvaged, [*rebuilt.records, *abstention])
    return rebuilt.entries, rebuilt.kept, rebuilt.unreadable, rebuilt.waits


def verified_salvage(salvaged: Salvage, mesh_id: bytes, *, is_damaged: bool) -> SalvagedHome:
    """Filter the data salvaged from a database down to what is validly signed and decodable."""
    # Do this before counting unreadable records, since bad signatures add to that count.
    entries = salvaged.signed(mesh_id)
    remains = SalvagedHome(
        mesh_id,
        entries,
        salvaged.meta,
        salvaged.pending,
        salvaged.peers,
        salvaged.proofs,
        salvaged.unreadable,
        is_damaged,
        salvaged.pruning,
    )
    is_signed = _is_decodable(partial(signed_pruning, mesh_id=mesh_id), salvaged.pruning)
    if salvaged.pruning and not is_signed:
        remains = evolve(remains, pruning=b"")
    if salvaged.is_lent and not _has_keepers_pruning(remains.fitted()):
        # Only the lender vouches for its gaps and blanked bodies.
        remains = evolve(remains, pruning=None)
    return readable(remains)


def _has_keepers_pruning(remains: SalvagedHome) -> bool:
    ledger = remains.empty_ledger()
    PlacedLog(ledger).take(it for it in remains.entries if it.header.lane == LANE_AUTHORITY)
    return ledger.pruning is not None and ledger.is_keeper(ledger.pruning.order.keeper)


def write_database(new: Path, salvaged: Salvage, records: Sequence[Record]) -> None:
    """
    Create a replacement database at *new* from *records* and the salvaged change events.

    It is durable on return. On failure, the partial file is removed.
    """
    try:
        _write_records(new, salvaged, records)
    except BaseException:
        remove(new)
        raise


def _write_records(new: Path, salvaged: Salvage, records: Sequence[Record]) -> None:
    SqliteStore(new).close()
    copy_events(new, salvaged, wall_ms=wall_ms())
    with SqliteStore(new) as store:
        for first in range(0, len(records), _COMMIT_RECORDS_MAX):
            store.commit(records[first : first + _COMMIT_RECORDS_MAX])
    # Only the main file is moved.
    if not stands_alone(new):
        raise StorageError(
            f"the new database {new} could not be written completely",
            hint="free space on the disk, then run `mesh doctor --repair` again",
        )


def describe_unreadable(store: SqliteStore) -> str:
    """
    Describe the first undecodable buffered write, fork proof, metadata or event; "" if none.

    Unlike entries, these have no hash. Corruption shows only as a decoding failure, which prevents
    the node from starting. `mesh doctor` therefore reports it, and a repair drops exactly the
    unreadable values.

    Raises:
        StorageError: The database itself reported unreadable data.
    """
    if not all(_is_decodable(decode_row, data) for _, data in store.pending()):
        return f"{store.path}: a buffered local write cannot be read"
    if not all(_is_decodable(_decode_proof, data) for data in store.proofs()):
        return f"{store.path}: a fork proof cannot be read"
    for key, read in _META_DECODERS.items():
        data = store.meta(key)
        if data is not None and not _is_decodable(read, data):
            return f"{store.path}: the stored value {key!r} cannot be read"
    after = 0
    while events := store.events(after, _PAGE_EVENTS):
        after = events[-1].cursor
    return ""


def readable(remains: SalvagedHome) -> SalvagedHome:
    """Drop undecodable values from data salvaged from a database, counting them as unreadable."""
    pending = [row for row in remains.pending if _is_decodable(decode_row, row[1])]
    proofs = [row for row in remains.proofs if _is_decodable(_decode_proof, row[2])]
    peers = [row for row in remains.peers if set(map(type, row)) == {bytes}]
    lost = len(remains.pending) - len(pending) + len(remains.proofs) - len(proofs)
    meta = dict(remains.meta)
    for key, read in _META_DECODERS.items():
        if key in meta and not _is_decodable(read, meta[key]):
            lost += 1
            # Usually only one of the many entries in a value is damaged.
            meta[key] = encode(tuple(_entries(meta[key]))) if read is decode_set_aside else b""
    return evolve(
        remains,
        pending=pending,
        proofs=proofs,
        peers=peers,
        meta=meta,
        unreadable=remains.unreadable + lost,
    )


def readable_events(rows: Iterable[tuple[Any, ...]]) -> list[tuple[int, int, bytes]]:
    """
    Keep only the salvaged database rows of change events that decode and do not overlap.

    Each row covers a range of event numbers. *rows* must be ordered newest first.
    """
    readable_rows: list[tuple[int, int, bytes]] = []
    for first, last, data in rows:
        is_before = not readable_rows or (type(last) is int and last < readable_rows[-1][0])
        if is_before and _is_decodable(partial(unpack_events, first), data):
            readable_rows.append((first, last, data))
    return readable_rows


def _is_decodable(read: Callable[[bytes], object], data: object) -> bool:
    # In a damaged SQLite database, any column can have any type.
    if not isinstance(data, bytes):
        return False
    try:
        read(data)
    except _DECODE_ERRORS:
        return False
    return True


def _decode_proof(data: bytes) -> None:
    for header in record(decode(data, size_max=len(data)), 2, "fork proof"):
        decode_signed_header(header)


def _entries(data: bytes) -> Iterator[bytes]:
    try:
        items = decode(data, size_max=len(data))
    except CodecError:
        return
    for item in items if isinstance(items, tuple) else ():
        if isinstance(item, bytes) and _is_decodable(decode_entry, item):
            yield item
