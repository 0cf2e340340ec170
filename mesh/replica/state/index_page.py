"""
A page of the entry table: ids, timestamps, authors and grants of consecutive entries.

A page depends only on the log, so a full one is written once and never changes.

    ids ‖ [names, zlib(hlcs ‖ seqs ‖ authors ‖ leaves ‖ lanes)]

Authors and leaves are indexes into *names*. Numbers are little-endian and stored in byte planes,
which compresses them to a tenth.
"""

from __future__ import annotations

import sys
import zlib
from array import array
from collections.abc import Sequence
from typing import Any, Final

from capability.entry import LANE_DATA
from capability.ids import ID_BYTES, NodeKey
from crdt.classes import define, field
from crdt.codec import encode, unpack
from mesh.core.compression import inflate

#: The `array` type codes of the columns.
_TYPES: Final = "QQHHB"
_ROW_BYTES: Final = sum(array(code).itemsize for code in _TYPES)

#: An entry's author, lane, seq, hlc and leaf.
TableRow = tuple[NodeKey, int, int, int, bytes]


@define(eq=False)
class TablePage:
    """One page of the entry table: the metadata of consecutive entries, in columns."""

    ids: bytes
    names: Sequence[bytes]
    hlcs: array[int]
    seqs: array[int]
    authors: array[int]
    leaves: array[int]
    lanes: array[int]
    _written: dict[NodeKey, array[int]] = field(factory=dict, init=False, repr=False)
    _citing: dict[bytes, array[int]] = field(factory=dict, init=False, repr=False)

    @classmethod
    def of(cls, ids: Sequence[bytes], rows: Sequence[TableRow]) -> TablePage:
        """Build an index page from the ids and metadata of one or more consecutive entries."""
        authors, lanes, seqs, hlcs, leaves = zip(*rows, strict=True)
        names = sorted({*authors, *leaves})
        place = {name: at for at, name in enumerate(names)}.__getitem__
        columns = (hlcs, seqs, map(place, authors), map(place, leaves), lanes)
        return cls(b"".join(ids), names, *map(array, _TYPES, columns, strict=True))

    def encode(self) -> bytes:
        columns = (self.hlcs, self.seqs, self.authors, self.leaves, self.lanes)
        return self.ids + encode((self.names, zlib.compress(b"".join(map(_planes, columns)))))

    @classmethod
    def decode(cls, data: bytes, count: int) -> TablePage:
        """
        Decode an index page of *count* entries from untrusted *data*. Cost: 0.1 µs per row.

        Raises:
            CodecError, TypeError, ValueError: The data is not a valid page.
        """
        ids = data[: count * ID_BYTES]
        rest = data[count * ID_BYTES :]
        fields: Any = unpack(rest, size_max=len(rest), depth_max=2, length_max=2 * count)
        names, packed = fields
        plain = inflate(packed, count * _ROW_BYTES + 1)
        if len(plain) != count * _ROW_BYTES or set(map(type, names)) != {bytes}:
            raise ValueError(f"{len(data)} bytes are not a valid index page of {count} log entries")
        if len(set(names)) < len(names):
            raise ValueError("a log index page lists an author or grant id twice")
        columns = []
        for code in _TYPES:
            columns.append(column := _column(code, plain, count))
            plain = plain[count * column.itemsize :]
        page = cls(ids, names, *columns)
        if max(page.authors + page.leaves) >= len(names):
            raise ValueError(
                "a log index page refers to an author or grant id that it does not list"
            )
        return page

    def id(self, row: int) -> bytes:
        return self.ids[row * ID_BYTES : (row + 1) * ID_BYTES]

    def author(self, row: int) -> NodeKey:
        return NodeKey(self.names[self.authors[row]])

    def leaf(self, row: int) -> bytes:
        return self.names[self.leaves[row]]

    def seq(self, row: int) -> int:
        return self.seqs[row]

    def hlc(self, row: int) -> int:
        return self.hlcs[row]

    def written(self) -> dict[NodeKey, array[int]]:
        """Return the rows of data entries by author. Cost: O(rows), once."""
        if not self._written:
            rows = [array("H") for _ in self.names]
            for row, (author, lane) in enumerate(zip(self.authors, self.lanes, strict=True)):
                if lane == LANE_DATA:
                    rows[author].append(row)
            self._written = {
                NodeKey(by): some for by, some in zip(self.names, rows, strict=True) if some
            }
        return self._written

    def citing(self, leaf: bytes) -> list[int]:
        """Return the rows of the entries that cite a grant. Cost: O(rows), once."""
        if not self._citing:
            for row, at in enumerate(self.leaves):
                self._citing.setdefault(self.names[at], array("H")).append(row)
        return list(self._citing.get(leaf, ()))


def _little_endian(column: array[int]) -> array[int]:
    if sys.byteorder == "big":
        column = column[:]
        column.byteswap()
    return column


def _planes(column: array[int]) -> bytes:
    data = _little_endian(column).tobytes()
    width = column.itemsize
    return b"".join(data[plane::width] for plane in range(width))


def _column(code: str, planes: bytes, count: int) -> array[int]:
    width = array(code).itemsize
    data = bytearray(count * width)
    for plane in range(width):
        data[plane::width] = planes[plane * count : (plane + 1) * count]
    return _little_endian(array(code, data))
