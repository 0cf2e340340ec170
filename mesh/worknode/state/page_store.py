"""
The page store: immutable parts of the state that stay on disk and are read on demand.

A snapshot refers to these pages by number and lists their checksums. Each page is committed once,
together with the first snapshot that needs it. Pages are never changed or deleted, so a snapshot
can be sent to a new member while later ones are being saved.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Final

from crdt.classes import define, field
from mesh.core.errors import DamagedRecord

_CHECKSUM_BYTES: Final = 4


@define(eq=False)
class PageStore:
    """
    Immutable, checksummed pages of state, kept on disk and read on demand.

    Pages are numbered from 0. On disk they share a table with the entry table's pages, and use the
    keys from -1 down.
    """

    #: Reads a committed page by its number on disk; empty if there is none.
    read: Callable[[int], bytes] = lambda _: b""
    #: The CRC-32 of every page, concatenated.
    checksums: bytearray = field(factory=bytearray, repr=False)
    #: Pages that are not known to be committed.
    unsaved: dict[int, bytes] = field(factory=dict, repr=False)
    #: How many pages existed at the last snapshot.
    _in_snapshot: int = 0

    def __len__(self) -> int:
        return len(self.checksums) // _CHECKSUM_BYTES

    def add(self, data: bytes) -> int:
        """Add a page, to be saved with the next snapshot, and return its number."""
        number = len(self)
        self.checksums += _checksum(data)
        self.unsaved[number] = data
        return number

    def get(self, number: int) -> bytes:
        """Return a page's bytes. Raises DamagedRecord if it is missing or fails its checksum."""
        data = self.unsaved.get(number)
        if data is not None:
            return data
        start = number * _CHECKSUM_BYTES
        data = self.read(_disk_number(number)) if 0 <= number < len(self) else b""
        if _checksum(data) != self.checksums[start : start + _CHECKSUM_BYTES]:
            raise DamagedRecord.of("its older items", f"disk page {number} fails its checksum")
        return data

    def for_snapshot(self) -> tuple[tuple[int, bytes], ...]:
        """Return the unsaved pages as (database key, bytes), to be committed with a snapshot."""
        self._in_snapshot = len(self)
        return tuple((_disk_number(number), data) for number, data in self.unsaved.items())

    def release_saved(self) -> None:
        """Free the in-memory copies of pages once the snapshot that saves them is committed."""
        last = self._in_snapshot - 1
        if last in self.unsaved and self.read(_disk_number(last)) == self.unsaved[last]:
            self.unsaved = {n: data for n, data in self.unsaved.items() if n > last}


def _disk_number(number: int) -> int:
    return -1 - number


def _checksum(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(_CHECKSUM_BYTES, "big")
