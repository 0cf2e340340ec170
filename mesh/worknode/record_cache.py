"""
The records of all Worknodes, of which those that rest are packed into bytes.

A Worknode of ten fields is 3 KiB of Python objects and 0.5 KiB of bytes. Most of them rest, so what
is not being changed is packed: at start-up everything, later the records that were changed longest
ago (`cool`). Those of a snapshot rest in its pages (`mesh.worknode.pages`). Whoever reads gets a
record made for the purpose; only what `warm` gives is changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import compress, islice
from typing import Final, Generic, TypeVar

from capability.ids import WorknodeId
from crdt.errors import CrdtError
from mesh.core.errors import DamagedRecord
from mesh.worknode.pages import PAGE_RECORDS, Page, paged

Record = TypeVar("Record")
Part = TypeVar("Part")
Packed = TypeVar("Packed", bytes, Page)

#: What comes of bytes that are no record.
_DISORDER: Final = (CrdtError, AttributeError, LookupError, OverflowError, TypeError, ValueError)

#: Records that are kept unpacked. A guess: what a busy day works on, 50 MB at most.
HOT_MAX: Final = 16_384
#: Records that one `cool` packs, so that it takes 20 ms at most.
COOLED_AT_ONCE: Final = 1_024
#: Records that were read lately, so that one view does not unpack one Worknode ten times.
_RECENT_MAX: Final = 256
#: Each snapshot leaves a page that is not full; more than so many are put together. A guess.
_SHORT_PAGES_MAX: Final = 8


class Shelf(Generic[Record]):
    """A mapping from Worknode to record; *pack* and *unpack* translate."""

    __slots__ = ("_hot", "_loose", "_pack", "_paged", "_pages", "_recent", "_unpack")

    def __init__(self, pack: Callable[[Record], bytes], unpack: Callable[[bytes], Record]) -> None:
        self._pack = pack
        self._unpack = unpack
        self._hot: dict[WorknodeId, Record] = {}
        # What rests by itself, and what does in a page.
        self._loose: dict[WorknodeId, bytes] = {}
        self._paged: dict[WorknodeId, Page] = {}
        self._pages: dict[Page, None] = {}
        self._recent: dict[WorknodeId, Record] = {}

    def __getitem__(self, node: WorknodeId) -> Record:
        record = self.get(node)
        if record is None:
            raise KeyError(node)
        return record

    def get(self, node: WorknodeId) -> Record | None:
        """The record for reading; a change of it may be lost."""
        record = self.seen(node)
        if record is None:
            packed = self.packed(node)
            if packed is None:
                return None
            record = self._open(node, packed)
            if len(self._recent) >= _RECENT_MAX:
                self._recent.pop(next(iter(self._recent)))
            self._recent[node] = record
        return record

    def seen(self, node: WorknodeId) -> Record | None:
        """The record for reading, if it need not be unpacked."""
        return self._hot.get(node) or self._recent.get(node)

    def warm(self, node: WorknodeId) -> Record | None:
        """The record for changing, until the next `cool`; None if there is none."""
        record = self._hot.get(node)
        if record is None:
            packed = self.packed(node)
            if packed is None:
                return None
            record = self._hot[node] = self._open(node, packed)
            self._take_out(node)
            self._recent.pop(node, None)
        return record

    def glance(self, node: WorknodeId, part: Callable[[bytes], Part]) -> Part | None:
        """What *part* reads from a record that rests; None of any other."""
        packed = self.packed(node)
        return None if packed is None else self._read(node, packed, part)

    def _open(self, node: WorknodeId, packed: bytes) -> Record:
        return self._read(node, packed, self._unpack)

    def _read(self, node: WorknodeId, packed: Packed, read: Callable[[Packed], Part]) -> Part:
        try:
            return read(packed)
        except _DISORDER as error:
            raise DamagedRecord.of(f"the Worknode {node.hex()}", error) from error

    def packed(self, node: WorknodeId) -> bytes | None:
        """The bytes of a record that rests, None of any other."""
        page = self._paged.get(node)
        return self._loose.get(node) if page is None else self._read(node, page, Page.records)[node]

    def mark(self, node: WorknodeId) -> int | None:
        """The first byte of a record that rests, None of any other; no page is opened for it."""
        if (page := self._paged.get(node)) is not None:
            return page.mark(node)
        packed = self._loose.get(node)
        return None if packed is None else packed[0]

    def _take_out(self, node: WorknodeId) -> None:
        self._loose.pop(node, None)
        if (page := self._paged.pop(node, None)) is not None:
            page.is_torn = True

    def __setitem__(self, node: WorknodeId, record: Record) -> None:
        self._take_out(node)
        self._recent.pop(node, None)
        self._hot[node] = record

    def clear(self) -> None:
        """Forget everything."""
        self._hot, self._loose, self._paged, self._recent, self._pages = {}, {}, {}, {}, {}

    def __contains__(self, node: object) -> bool:
        return node in self._hot or node in self._paged or node in self._loose

    def __iter__(self) -> Iterator[WorknodeId]:
        return iter([*self._paged, *self._loose, *self._hot])

    def __len__(self) -> int:
        return len(self._hot) + len(self._paged) + len(self._loose)

    def keys(self) -> Iterator[WorknodeId]:
        return iter(self)

    def items(self) -> Iterator[tuple[WorknodeId, Record]]:
        """Everything, unpacked one by one, for reading."""
        return ((node, self[node]) for node in self)

    def hot(self) -> Mapping[WorknodeId, Record]:
        """What does not rest; nothing may change meanwhile."""
        return self._hot

    def resting(self, is_wanted: Callable[[int], bool]) -> list[WorknodeId]:
        """What rests with a first byte that *is_wanted*. Cost: 20 ns for each; none is opened."""
        wanted = bytes(map(is_wanted, range(256)))
        found = [node for node, packed in self._loose.items() if wanted[packed[0]]]
        for page in self._pages:
            some = compress(page.nodes, page.marks.translate(wanted))
            found += (n for n in some if self._paged.get(n) is page) if page.is_torn else some
        return found

    def restore(self, pages: Iterable[Page]) -> None:
        """Take the pages of a snapshot."""
        for page in pages:
            self._pages[page] = None
            self._paged.update(dict.fromkeys(page.nodes, page))

    def put_packed(self, node: WorknodeId, packed: bytes) -> None:
        """Put other bytes in the place of a record that rests."""
        self._take_out(node)
        self._loose[node] = packed

    def pages(self, leaves: Mapping[WorknodeId, bytes]) -> Iterator[Page]:
        """
        Everything in pages, with its hash in *leaves*.

        What is warm comes to rest if it fills a page, so nobody may hold a record that `warm` gave.
        Cost: that of the pages in which something has changed since the last call.
        """
        if len(self._hot) >= PAGE_RECORDS:
            self._rest(len(self._hot))
        torn = [page for page in self._pages if page.is_torn]
        short = [page for page in self._pages if not page.is_torn and not page.is_full]
        if len(short) > _SHORT_PAGES_MAX:
            torn += short
        left = [node for page in torn for node in page.nodes if self._paged.get(node) is page]
        left += self._loose
        # By their marks: what is over lies together, and nobody opens or tears its pages.
        rows = sorted(((node, self.packed(node) or b"") for node in left), key=lambda r: r[1][0])
        fresh = paged(rows, leaves)
        for page in torn:
            del self._pages[page]
        self._loose.clear()
        self.restore(fresh)
        yield from self._pages
        yield from paged(((n, self._pack(r)) for n, r in self._hot.items()), leaves, is_kept=False)

    def cool(self) -> None:
        """Pack the oldest of what is over the bound. Nobody may hold a record that `warm` gave."""
        over = len(self._hot) - HOT_MAX
        if over > 0:
            self._rest(min(over, COOLED_AT_ONCE))

    def _rest(self, count: int) -> None:
        for node in list(islice(self._hot, count)):
            self._loose[node] = self._pack(self._hot.pop(node))
