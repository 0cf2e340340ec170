"""
The on-disk part of the entry table, whose pages are loaded on demand.

A snapshot contains only the `PageDirectory`, a directory that finds pages by local number, lane
position, grant or time. Start-up reads only the pages that the entries after the snapshot need.
"""

from __future__ import annotations

import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from crdt.classes import define, field
from crdt.errors import CodecError
from mesh.core.bounded import drop_oldest
from mesh.core.errors import DamagedRecord
from mesh.replica.state.index_page import TablePage

#: Entries per page: 140 KB on disk, read within a millisecond. Part of the snapshot format.
PAGE_ENTRIES: Final = 4_096
#: Decoded pages that are cached, at 0.2 MB each.
_OPENED_MAX: Final = 32


class Summary(NamedTuple):
    """A full page's CRC-32 and its lowest and highest timestamps."""

    checksum: int
    earliest: int
    latest: int


@define
class PageDirectory:
    """
    Locates the pages of the on-disk entry index by author, grant or time.

    It reflects the last snapshot.
    """

    full: list[Summary] = field(factory=list)
    #: By author: the first data seq in each page that has any, and those page numbers.
    starts: dict[NodeKey, tuple[list[int], list[int]]] = field(factory=dict)
    #: By grant: the pages that cite it.
    cited: dict[bytes, list[int]] = field(factory=dict)

    def add(self, page: TablePage) -> bytes:
        """Add the page after the full ones, or update it as it grows, and return its encoding."""
        number = len(self.full)
        data = page.encode()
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
class PagedEntries:
    """
    The on-disk metadata of entries 1 to *count*, loaded one page at a time on demand.

    Any read may raise DamagedRecord.
    """

    count: int = 0
    contents: PageDirectory = field(factory=PageDirectory)
    #: Reads a full page by number; empty if there is none.
    read: Callable[[int], bytes] = lambda _: b""
    #: The lane of each local number, from the table.
    lanes: bytearray = field(factory=bytearray, repr=False)
    #: The last page if it is not full. It comes from the snapshot, and is not stored by itself.
    partial: TablePage | None = field(default=None, repr=False)
    opened: dict[int, TablePage] = field(factory=dict, repr=False)

    @property
    def pages(self) -> range:
        return range(-(-self.count // PAGE_ENTRIES))

    def page(self, number: int) -> TablePage:
        """Return a page. Cost: one disk read, unless it is cached."""
        is_last = number == self.count // PAGE_ENTRIES
        page = self.partial if is_last else self.opened.get(number)
        if page is None:
            data = self.read(number) if number in self.pages else b""
            if not data or zlib.crc32(data) != self.contents.full[number].checksum:
                raise DamagedRecord.of(
                    "the log index", f"index page {number} is missing or has a wrong checksum"
                )
            page = self.opened[number] = self.decode(number, data)
            drop_oldest(self.opened, _OPENED_MAX)
        return page

    def is_stored(self, number: int) -> bool:
        """Return whether a full page is on disk with the right checksum."""
        return zlib.crc32(self.read(number)) == self.contents.full[number].checksum

    def grow_to(self, count: int) -> None:
        """Cover the entries up to *count*, which must end a stored page."""
        self.count = count
        self.partial = None

    def decode(self, number: int, data: bytes) -> TablePage:
        """Decode a page, and check each entry's lane number against memory."""
        rows = numbers_of(number)
        lanes = self.lanes[rows.start : min(rows.stop, self.count + 1)]
        try:
            page = TablePage.decode(data, len(lanes))
        except (CodecError, TypeError, ValueError) as error:
            raise DamagedRecord.of(
                "the log index", f"index page {number} cannot be decoded: {error}"
            ) from error
        if page.lanes.tobytes() != lanes:
            raise DamagedRecord.of(
                "the log index", f"index page {number} disagrees with the snapshot about lanes"
            )
        return page

    def row(self, n: int) -> tuple[TablePage, int]:
        """Return the page, and the row in it, of entry *n*."""
        number, row = divmod(n - 1, PAGE_ENTRIES)
        return self.opened.get(number) or self.page(number), row

    def citing(self, leaf: bytes) -> Iterator[int]:
        """Yield the entries that cite a grant, ascending. Cost: O(pages that contain any)."""
        for number in self.contents.cited.get(leaf, ()):
            if number in self.pages:
                first = numbers_of(number).start
                yield from (first + row for row in self.page(number).citing(leaf))


@define(eq=False)
class PagedLane:
    """One author's data in *past*; implements `capability.lane_prefix.LanePrefix`."""

    past: PagedEntries
    author: NodeKey

    def entry(self, seq: int) -> tuple[bytes, int, bytes]:
        try:
            seqs, pages = self.past.contents.starts[self.author]
            at = bisect_right(seqs, seq) - 1
            page = self.past.page(pages[at])
            rows = page.written()[self.author]
            # Pruned entries leave gaps.
            row = rows[min(seq - seqs[at], len(rows) - 1)]
            if page.seqs[row] != seq:
                row = rows[bisect_left(rows, seq, key=page.seq)]
        except LookupError as error:
            raise DamagedRecord.of(
                "the log index", f"no index page has entry {seq} of author {self.author.hex()[:8]}"
            ) from error
        return page.id(row), page.hlcs[row], page.leaf(row)

    def first_from(self, seq: int) -> int | None:
        seqs, pages = self.past.contents.starts.get(self.author, ((), ()))
        at = bisect_right(seqs, seq)
        if at:
            page = self.past.page(pages[at - 1])
            rows = page.written()[self.author]
            if (found := bisect_left(rows, seq, key=page.seq)) < len(rows):
                return page.seq(rows[found])
        return seqs[at] if at < len(seqs) else None

    def citing(self, leaf: bytes) -> Iterator[int]:
        for page, row in map(self.past.row, self.past.citing(leaf)):
            if page.lanes[row] == LANE_DATA and page.author(row) == self.author:
                yield page.seqs[row]


def numbers_of(page: int) -> range:
    """Return the local numbers of a full page."""
    return range(page * PAGE_ENTRIES + 1, (page + 1) * PAGE_ENTRIES + 1)
