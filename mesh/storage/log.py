"""Reads a home's log: old entries from bundles, recent ones from individual rows."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from capability.entry import Entry, decode_header
from capability.errors import FormError
from capability.ids import body_hash, entry_id
from capability.keys import SIGNATURE_BYTES
from crdt.classes import define, field
from mesh.core.ports import StoredEntry
from mesh.storage.bundles import Bundle, pack_entries
from mesh.storage.rules import bundle_checksum
from mesh.storage.schema import damaged

#: Entries fetched per read by `entries`: 16 MiB at worst, at 256 KiB per entry.
ENTRIES_PAGE: Final = 64
#: Decoded bundles kept in a cache, because reads tend to hit neighbouring entries.
BUNDLES_OPEN_MAX: Final = 8
_AT: Final = "SELECT n, id, header, sig, body, seq FROM log WHERE n <= ? ORDER BY n DESC LIMIT 1"
_PAGE: Final = "SELECT n, id, header, sig, body, seq FROM log WHERE n > ? ORDER BY n LIMIT ?"
_BY_ID: Final = "SELECT n, id, header, sig, body, seq FROM log WHERE id = ?"

Rows = Callable[..., list[tuple[Any, ...]]]


def read_entry(row: tuple[object, ...]) -> Entry:
    """
    Decode the entry in a log row and verify its hashes, since SQLite has no checksums.

    Cost: 6 µs for 440 bytes (`python -m tests.mesh.storage.bench_commit`).

    Raises:
        ValueError: The row is damaged.
    """
    n, key, header_bytes, signature, body, _ = row
    try:
        assert isinstance(key, bytes)
        assert isinstance(header_bytes, bytes)
        assert isinstance(signature, bytes)
        assert isinstance(body, bytes)
        header = decode_header(header_bytes)
    except (AssertionError, FormError) as error:
        raise ValueError(f"stored log entry {n} cannot be read: {error}") from error
    signature, blanked_hash = signature[:SIGNATURE_BYTES], signature[SIGNATURE_BYTES:]
    if entry_id(header_bytes) != key or body_hash(body) != (blanked_hash or header.body_hash):
        raise ValueError(f"log entry {n} is not the one that was written: its hash is wrong")
    return Entry(key, header, header_bytes, signature, body, bool(blanked_hash))


def entry_row(n: int, entry: Entry) -> tuple[object, ...]:
    """Return the values of the `log` table row that stores *entry* as entry number *n*."""
    header = entry.header
    at = header.author, header.lane, header.seq
    # The header does not have the hash of a blanked body, so that follows the signature.
    signature = entry.signature + body_hash(entry.body) if entry.is_blanked else entry.signature
    return n, *at, entry.id, entry.header_bytes, signature, entry.body


def is_bundle(row: tuple[Any, ...]) -> bool:
    """Whether a `log` table row contains many compressed entries (a bundle) instead of one."""
    return bool(row[2] == b"")


def read_bundle(row: tuple[Any, ...]) -> Bundle:
    """Decode a `log` table row of compressed entries (a bundle). Raises ValueError if damaged."""
    first, checksum, _, _, data, last = row
    description = f"log entries {first} to {last}"
    if not isinstance(data, bytes) or bundle_checksum(first, data) != checksum:
        raise ValueError(f"{description} are not those that were written: the checksum is wrong")
    return Bundle(data, last - first + 1)


def bundle_row(first: int, entries: Sequence[Entry]) -> tuple[object, ...]:
    """
    Return one `log` table row that stores *entries* compressed, numbered from *first*.

    Raises ValueError if they cannot be compressed without loss.
    """
    data = pack_entries(entries)
    last = first + len(entries) - 1
    return first, b"", 0, last, bundle_checksum(first, data), b"", b"", data


@define(eq=False)
class Log:
    """
    Reads signed log entries from a node's database, whether stored singly or compressed.

    `rows` is the function that runs an SQL query.
    """

    path: Path
    rows: Rows
    _open: dict[int, Bundle] = field(factory=dict)

    def entries(self, after: int) -> Iterator[StoredEntry]:
        """Yield the log entries numbered above *after*, including any committed meanwhile."""
        while True:
            row = self.row_at(after + 1)
            if row is not None and is_bundle(row) and row[5] > after:
                for n, entry in enumerate(self._bundle_entries(self._unpacked(row)), row[0]):
                    if n > after:
                        yield StoredEntry(n, entry)
                after = row[5]
                continue
            rows = self.rows(_PAGE, after, ENTRIES_PAGE)
            if not rows:
                return
            for row in rows:
                if is_bundle(row):
                    break  # The row was bundled concurrently.
                after = row[0]
                yield StoredEntry(after, self._read(row))

    def entry(self, n: int) -> Entry | None:
        """Return the log entry stored at position *n*, or None if there is none."""
        located = self._find(n)
        return (
            self._bundle_entries(located[1])[n - located[0]]
            if isinstance(located, tuple)
            else located
        )

    def peek(self, n: int) -> Entry | None:
        """Return log entry *n* cheaply, perhaps without its timestamp, hashes and signature."""
        located = self._find(n)
        return located[1].peek(n - located[0]) if isinstance(located, tuple) else located

    def _find(self, n: int) -> tuple[int, Bundle] | Entry | None:
        """Return log entry *n*, or (first number, bundle) if it is compressed; None if absent."""
        for first, bundle in self._open.items():
            if first <= n < first + len(bundle):
                return first, bundle
        row = self.row_at(n)
        if row is None:
            return None
        if is_bundle(row):
            bundle = self._unpacked(row)
            return (row[0], bundle) if n < row[0] + len(bundle) else None
        return self._read(row) if row[0] == n else None

    def by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        """Return the stored log entries with these ids. Only for tests: it may scan the log."""
        by_id = {
            key: StoredEntry(row[0], self._read(row))
            for key in ids
            for row in self.rows(_BY_ID, key)
        }
        missing = set(ids) - by_id.keys()
        if missing and (row := self.row_at(1)) is not None and is_bundle(row):
            old = (stored for stored in self.entries(0) if stored.entry.id in missing)
            by_id.update((stored.entry.id, stored) for stored in old)
        return [by_id[key] for key in ids if key in by_id]

    def row_at(self, n: int) -> tuple[Any, ...] | None:
        """Return the last `log` table row that starts at or before entry *n*, so may contain it."""
        rows = self.rows(_AT, n)
        return rows[0] if rows else None

    def _read(self, row: tuple[object, ...]) -> Entry:
        try:
            return read_entry(row)
        except ValueError as error:
            raise damaged(self.path, str(error)) from error

    def _bundle_entries(self, bundle: Bundle) -> list[Entry]:
        try:
            return bundle.entries()
        except ValueError as error:
            raise damaged(self.path, str(error)) from error

    def _unpacked(self, row: tuple[Any, ...]) -> Bundle:
        first = row[0]
        if first not in self._open:
            try:
                bundle = read_bundle(row)
            except ValueError as error:
                raise damaged(self.path, str(error)) from error
            while len(self._open) >= BUNDLES_OPEN_MAX:
                self._open.pop(next(iter(self._open)), None)
            self._open[first] = bundle
        return self._open[first]
