"""
Export and import of a log for a new member, in chunks (`mesh.core.chunks`).

Either the whole log is sent with its index and a snapshot, or the snapshot is sent first with the
few entries that start-up needs, and the log follows while the member works. The data is provisional
until all signatures are verified (`mesh.node.bootstrap_verify`).
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from itertools import count, islice
from typing import Any, Final

from capability.entry import Entry
from mesh.core.chunks import (
    ENTRIES,
    PAGE,
    PROOF,
    SNAPSHOT,
    STARTUP_ENTRIES,
    TOUCHES,
    TOUCHES_PAGE,
    encode_chunk,
    encode_chunk_header,
)
from mesh.storage.bundles import BUNDLE_ENTRIES, count_fitting, pack_entries, unpack_entries
from mesh.storage.log import Log, entry_row, is_bundle
from mesh.storage.rules import bundle_checksum
from mesh.storage.schema import delete_pruning
from mesh.storage.transaction import put_snapshot

_TOUCHES: Final = (
    "SELECT k, n, id, more FROM touch JOIN worknode USING (k) "
    "WHERE (k, n) > (?, ?) AND n <= ? ORDER BY k, n LIMIT ?"
)
_INSERT: Final = "INSERT INTO log VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
_INSERT_BY_KIND: Final = {
    PAGE: "INSERT INTO page VALUES (?, ?)",
    PROOF: "INSERT OR REPLACE INTO proof VALUES (?, ?, ?)",
}


def export_all(log: Log, saved: tuple[int, bytes] | None, until: int) -> Iterator[bytes]:
    """
    Yield the log up to entry *until* and the snapshot *saved*, as chunks for a new member.

    Nothing is yielded without a snapshot. Data is read on demand, and entries that are already
    compressed are sent as they are.
    """
    kept, data = saved if saved and 0 < saved[0] <= until else (0, b"")
    if not kept:
        return
    yield from export_log(log, 0, until)
    for author, lane, proof in log.rows("SELECT author, lane, data FROM proof"):
        yield encode_chunk(PROOF, author, lane, data=proof)
    yield from _pages(log)
    yield from (encode_chunk_header(SNAPSHOT, kept, size=len(data)), data)


def table_page(log: Log, number: int) -> bytes:
    """Return a numbered page of snapshot data from the database; empty if missing or damaged."""
    rows = log.rows("SELECT data FROM page WHERE number = ?", number)
    return rows[0][0] if rows and isinstance(rows[0][0], bytes) else b""


def _pages(log: Log) -> Iterator[bytes]:
    # Pages never change, so any that a later snapshot has added are harmless.
    for numbers in (count(), count(-1, -1)):
        for number in numbers:
            if not (data := table_page(log, number)):
                break
            yield encode_chunk(PAGE, number, data=data)


def export_state(
    log: Log, saved: tuple[int, bytes] | None, until: int, also: Iterable[int]
) -> Iterator[bytes]:
    """
    Yield, as chunks, the minimum that a new member needs to start without the whole log.

    That is the snapshot, the mesh's first log entry, the entries *also*, and those from the
    snapshot to *until*. Nothing is yielded without a snapshot.
    """
    kept, data = saved if saved and 0 < saved[0] <= until else (0, b"")
    numbers = sorted({1, *(n for n in also if n < kept), *range(kept, until + 1)})
    while kept and numbers:
        found = [entry for n in numbers[:BUNDLE_ENTRIES] if (entry := log.entry(n)) is not None]
        found = found[: count_fitting(found)]
        yield encode_chunk(STARTUP_ENTRIES, *numbers[: len(found)], data=pack_entries(found))
        numbers = numbers[len(found) :]
    if kept:
        yield from _pages(log)
        yield from (encode_chunk_header(SNAPSHOT, kept, size=len(data)), data)


def export_log(log: Log, after: int, until: int) -> Iterator[bytes]:
    """
    Yield log entries in (*after*, *until*] as chunks for a new member.

    They are followed by the index of which entries affect which items.
    """
    while after < until:
        row = log.row_at(after + 1)
        if row is not None and is_bundle(row) and row[0] == after + 1 and row[5] <= until:
            after = row[5]
            yield encode_chunk(ENTRIES, row[0], after, data=row[4])
        else:
            most = min(BUNDLE_ENTRIES, until - after)
            found = [stored.entry for stored in islice(log.entries(after), most)]
            some = found[: count_fitting(found)]
            yield encode_chunk(ENTRIES, after + 1, after + len(some), data=pack_entries(some))
            after += len(some)
    at = 0, 0
    while rows := log.rows(_TOUCHES, *at, until, TOUCHES_PAGE):
        at = rows[-1][:2]
        yield encode_chunk(TOUCHES, *((node, n, more) for _, n, node, more in rows))


def import_all(
    connection: sqlite3.Connection, pieces: Iterable[tuple[Any, ...]], first: Entry
) -> int:
    """
    Replace a new member's log with one received from a peer, in the caller's transaction.

    Args:
        connection: The new member's database.
        pieces: The chunks in the order received.
        first: The mesh's first log entry, with which the received log must start.

    Returns:
        The number of the last entry.

    Raises:
        ValueError: The chunks are malformed or out of order.
    """
    delete_log(connection)
    execute = connection.execute
    last = 0
    covered = -1
    keys: dict[bytes, int] = {}
    for kind, *fields in pieces:
        if covered >= 0:
            raise ValueError("the peer sent unexpected data after the snapshot")
        if kind == ENTRIES:
            begin, end, data = fields
            if begin != last + 1 or not begin <= end < begin + BUNDLE_ENTRIES:
                raise ValueError(
                    f"received log entries {begin} to {end}, but expected at most "
                    f"{BUNDLE_ENTRIES} that follow entry {last}"
                )
            if begin == 1 and unpack_entries(data, end)[0] != first:
                raise ValueError("the received log does not start with this mesh's first entry")
            row = (begin, b"", 0, end, bundle_checksum(begin, data), b"", b"", data)
            execute(_INSERT, row)
            last = end
        elif kind == TOUCHES:
            touched = fields[:-1]
            rows = [(keys.setdefault(node, len(keys) + 1), n, more) for node, n, more in touched]
            connection.executemany("INSERT INTO touch VALUES (?, ?, ?)", rows)
        elif kind in _INSERT_BY_KIND:
            execute(_INSERT_BY_KIND[kind], fields)
        elif kind == SNAPSHOT:
            covered, data = fields
            put_snapshot(connection, covered, data)
        else:
            raise ValueError(f"the peer sent a chunk of the unexpected type {kind}")
    if not 0 < covered <= last:
        raise ValueError(
            f"the received snapshot is missing or does not fit the log: it covers {covered} of "
            f"{last} entries"
        )
    connection.executemany("INSERT INTO worknode (id, k) VALUES (?, ?)", keys.items())
    return last


def import_state(
    connection: sqlite3.Connection, pieces: Iterable[tuple[Any, ...]], first: Entry
) -> int:
    """
    Replace a new member's log with a peer's snapshot and latest entries, from `export_state`.

    The older entries are missing until they are downloaded. Return the last entry's number.

    Raises:
        ValueError: The chunks are malformed or out of order.
    """
    delete_log(connection)
    last = 0
    covered = -1
    for kind, *fields, data in pieces:
        if covered >= 0:
            raise ValueError("the peer sent unexpected data after the snapshot")
        if kind == SNAPSHOT:
            (covered,) = fields
            put_snapshot(connection, covered, data)
        elif kind == PAGE:
            connection.execute(_INSERT_BY_KIND[PAGE], (*fields, data))
        elif kind == STARTUP_ENTRIES:
            entries = unpack_entries(data, len(fields))
            if not last and (fields[0], entries[0]) != (1, first):
                raise ValueError("the received log does not start with this mesh's first entry")
            for n, entry in zip(fields, entries, strict=True):
                if not last < n:
                    raise ValueError(
                        f"received log entries out of order: entry {n} follows entry {last}"
                    )
                connection.execute(_INSERT, entry_row(n, entry))
                last = n
        else:
            raise ValueError(f"the peer sent a chunk of the unexpected type {kind}")
    held = "SELECT count(*) FROM log WHERE n > ?"
    ((tail,),) = connection.execute(held, (covered,)).fetchall()
    if not 0 < covered <= last or tail != last - covered:
        raise ValueError(
            f"the received snapshot is missing or does not fit the log: it covers {covered} of "
            f"{last} entries, and {tail} later ones were received"
        )
    return last


def delete_log(connection: sqlite3.Connection) -> None:
    """Delete the log and everything derived from it."""
    for table in ("log", "touch", "worknode", "proof", "snapshot", "page"):
        connection.execute(f"DELETE FROM {table}")  # noqa: S608 - names of ours
    delete_pruning(connection)
