"""
Checks of the data stored alongside the log: pending writes, fork proofs and metadata.

Unlike entries, these have no hash. Corruption shows only as a decoding failure, which prevents the
node from starting. `mesh doctor` therefore reports it, and a repair drops exactly the unreadable
values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final

from attrs import evolve

from capability.entry import decode_entry, decode_signed_header
from capability.errors import CapabilityError
from capability.form import record
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.node.setup import read_chain
from mesh.replica.repair.rebuild import SalvagedHome
from mesh.replica.repair.recovery import META_SET_ASIDE, decode_set_aside
from mesh.replica.repair.reissue import META_REISSUED, META_STRANDED, decode_progress
from mesh.replica.write.genesis import META_JOIN_CHAIN
from mesh.replica.write.pending import decode_row
from mesh.storage import SqliteStore
from mesh.storage.packing import unpack_events

#: Events checked per page.
_PAGE_EVENTS: Final = 1_000
_META_DECODERS: Final[dict[str, Callable[[bytes], object]]] = {
    META_SET_ASIDE: decode_set_aside,
    META_STRANDED: decode_set_aside,
    META_REISSUED: decode_progress,
    META_JOIN_CHAIN: read_chain,
}
#: The errors that decoding corrupt bytes can raise, as in `mesh.replica.state.snapshot`.
_DECODE_ERRORS: Final = (CapabilityError, CodecError, AssertionError, TypeError, ValueError)


def describe_unreadable(store: SqliteStore) -> str:
    """
    Describe the first undecodable database value outside the replicated log; "" if there is none.

    This covers buffered writes, evidence of conflicting log entries, metadata and change events.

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
