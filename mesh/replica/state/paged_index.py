"""
The part of the entry table that stays on disk: a page is read when somebody asks for a row of it.

A snapshot has the `Contents` alone, by which the page of a number, of a place in a lane, of a
grant or of a time is found. So a start reads only the pages that its tail needs.
"""

from __future__ import annotations

import zlib
from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from crdt.classes import define, field
from crdt.errors import CodecError
from mesh.core.errors import DamagedRecord
from mesh.replica.state.index_page import TablePage

#: Entries of a page: 140 KB on disk, read within a millisecond. Part of the snapshot's layout.
PAGE_ENTRIES: Final = 4_096


class Summary(NamedTuple):
    """Of a full page: the CRC-32 of its bytes, its least stamp and its greatest."""

    checksum: int
    earliest: int
    latest: int


@define
class Contents:
    """What stands in which page, as of the last snapshot."""

    full: list[Summary] = field(factory=list)
    #: By author: the first seq of the data lane in each page that has some of it, and that page.
    starts: dict[NodeKey, tuple[list[int], list[int]]] = field(factory=dict)
    #: By grant: the pages in which it is cited.
    cited: dict[bytes, list[int]] = field(factory=dict)

    def add(self, page: TablePage) -> bytes:
        """List the page behind the full ones, again if it has grown; its bytes."""
        number, data = len(self.full), page.encode()
        for author, rows in page.written().items():
            seqs, pages = self.starts.setdefault(author, ([], []))
            if pages[-1:] != [number]:
                seqs.append(page.seqs[rows[0]])
                pages.append(number)
        for at in sorted(set(page.leaves)):
            pages = self.cited.setdefault(page.names[at], [])
            if pages[-1:] != [number]:
                pages.append(number)
        if len(page.hlcs) == PAGE_ENTRIES:
            self.full.append(Summary(zlib.crc32(data), min(page.hlcs), max(page.hlcs)))
        return data


@define(eq=False)
class Past:
    """The entries 1 to *count*, which a start has found. All reading may raise DamagedRecord."""

    count: int = 0
    contents: Contents = field(factory=Contents)
    #: The bytes of a full page by its number, empty if there is none.
    read: Callable[[int], bytes] = lambda _: b""
    #: The lane of each local number, as the table has it.
    lanes: bytearray = field(factory=bytearray, repr=False)
    #: What was read stays: 53 bytes an entry. A last page that is not full is here from the start.
    opened: dict[int, TablePage] = field(factory=dict, repr=False)

    @property
    def pages(self) -> range:
        return range(-(-self.count // PAGE_ENTRIES))

    def page(self, number: int) -> TablePage:
        """Cost: a read of the disk, once."""
        page = self.opened.get(number)
        if page is None:
            data = self.read(number) if number in self.pages else b""
            if not data or zlib.crc32(data) != self.contents.full[number].checksum:
                raise DamagedRecord.of(
                    "its entries", f"page {number} is not the one that was written"
                )
            page = self.open(number, data)
        return page

    def open(self, number: int, data: bytes) -> TablePage:
        """Take the bytes of a page, whose lanes are those that the check of a loan looks at."""
        rows = numbers_of(number)
        lanes = self.lanes[rows.start : min(rows.stop, self.count + 1)]
        try:
            page = TablePage.decode(data, len(lanes))
        except (CodecError, TypeError, ValueError) as error:
            raise DamagedRecord.of("its entries", f"page {number}: {error}") from error
        if page.lanes.tobytes() != lanes:
            raise DamagedRecord.of("its entries", f"page {number} has other lanes")
        self.opened[number] = page
        return page

    def row(self, n: int) -> tuple[TablePage, int]:
        """Where the entry with this local number stands."""
        number, row = divmod(n - 1, PAGE_ENTRIES)
        return self.opened.get(number) or self.page(number), row

    def citing(self, leaf: bytes) -> Iterator[int]:
        """Numbers of what was made under a grant, ascending. Cost: O(pages that have some)."""
        for number in self.contents.cited.get(leaf, ()):
            if number in self.pages:
                first = numbers_of(number).start
                yield from (first + row for row in self.page(number).citing(leaf))


@define(eq=False)
class PastOfLane:
    """One author's data in *past*; implements `capability.lane.Earlier`."""

    past: Past
    author: NodeKey

    def entry(self, seq: int) -> tuple[bytes, int, bytes]:
        try:
            seqs, pages = self.past.contents.starts[self.author]
            at = bisect_right(seqs, seq) - 1
            page = self.past.page(pages[at])
            row = page.written()[self.author][seq - seqs[at]]
        except LookupError as error:
            raise DamagedRecord.of(
                "its entries", f"no page has entry {seq} of {self.author.hex()[:8]}"
            ) from error
        return page.id(row), page.hlcs[row], page.leaf(row)

    def citing(self, leaf: bytes) -> Iterator[int]:
        for page, row in map(self.past.row, self.past.citing(leaf)):
            if page.lanes[row] == LANE_DATA and page.author(row) == self.author:
                yield page.seqs[row]


def numbers_of(page: int) -> range:
    """The local numbers that a page has when it is full."""
    return range(page * PAGE_ENTRIES + 1, (page + 1) * PAGE_ENTRIES + 1)
