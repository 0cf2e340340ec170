"""
The record cache: recently changed items as objects, and all others packed into bytes.

An item with ten fields takes 3 KiB as Python objects and 0.5 KiB packed. Everything is packed at
start-up, and `cool` later packs the least recently changed records. Records from a snapshot stay in
its pages (`mesh.worknode.state.pages`), and finished tasks, files and results are evicted to disk
(`mesh.worknode.state.finished_tasks`). Readers get a temporary copy; only a record from `warm` may
be changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import compress, islice
from typing import Final

from capability.ids import WorknodeId
from crdt.errors import CrdtError
from mesh.core.bounded import drop_oldest
from mesh.core.errors import DamagedRecord
from mesh.worknode.state.finished_tasks import FinishedTasks
from mesh.worknode.state.pages import PAGE_RECORDS, Page, paged
from mesh.worknode.state.record import EVICTED_MARK

#: The exceptions that decoding a damaged record can raise.
_DECODE_ERRORS: Final = (
    CrdtError,
    AttributeError,
    LookupError,
    OverflowError,
    TypeError,
    ValueError,
)

#: Records that are kept unpacked: about a busy day's work, and at most 50 MB.
HOT_MAX: Final = 16_384
#: Records that one `cool` packs, so that it takes at most 20 ms.
COOLED_AT_ONCE: Final = 1_024
#: Recently read records, so that one view does not unpack an item ten times.
_RECENT_MAX: Final = 256
#: Each snapshot leaves a partly filled page. Beyond this many, they are merged.
_SHORT_PAGES_MAX: Final = 8


class RecordCache[Record]:
    """Records by item. To save memory, all but the recently changed ones are kept packed."""

    __slots__ = ("_hot", "_loose", "_pack", "_paged", "_pages", "_recent", "_unpack", "finished")

    def __init__(self, pack: Callable[[Record], bytes], unpack: Callable[[bytes], Record]) -> None:
        self._pack = pack
        self._unpack = unpack
        self.finished = FinishedTasks()
        self._hot: dict[WorknodeId, Record] = {}
        # Packed records outside pages, and those inside.
        self._loose: dict[WorknodeId, bytes] = {}
        self._paged: dict[WorknodeId, Page] = {}
        self._pages: dict[Page, None] = {}
        # It has None for an absent record, such as that of a root without settings.
        self._recent: dict[WorknodeId, Record | None] = {}

    def __getitem__(self, node: WorknodeId) -> Record:
        record = self.get(node)
        if record is None:
            raise KeyError(node)
        return record

    def get(self, node: WorknodeId) -> Record | None:
        """Return an item's record for reading, or None. Changes to the object may be lost."""
        if node in self._hot:
            return self._hot[node]
        if node not in self._recent:
            packed = self.packed(node)
            self._recent[node] = None if packed is None else self._open(node, packed)
            drop_oldest(self._recent, _RECENT_MAX)
        return self._recent[node]

    def unpacked(self, node: WorknodeId) -> Record | None:
        """Return an item's record for reading if it is already deserialized; otherwise None."""
        return self._hot.get(node) or self._recent.get(node)

    def warm(self, node: WorknodeId) -> Record | None:
        """Return a record that may be changed until the next `cool`; None if there is none."""
        record = self._hot.get(node)
        if record is None:
            packed = self.packed(node)
            if packed is None:
                return None
            record = self._hot[node] = self._open(node, packed)
            self._discard_packed(node)
            self._recent.pop(node, None)
        return record

    def peek[Part](self, node: WorknodeId, part: Callable[[bytes], Part]) -> Part | None:
        """Return what *part* decodes from a packed record; None if it is not packed."""
        packed = self.packed(node)
        return None if packed is None else self._read(node, packed, part)

    def _open(self, node: WorknodeId, packed: bytes) -> Record:
        return self._read(node, packed, self._unpack)

    def _read[Packed: (bytes, Page), Part](
        self, node: WorknodeId, packed: Packed, read: Callable[[Packed], Part]
    ) -> Part:
        try:
            return read(packed)
        except _DECODE_ERRORS as error:
            raise DamagedRecord.of(f"the item {node.hex()}", error) from error

    def packed(self, node: WorknodeId) -> bytes | None:
        """Return an item's serialized record; None if it is absent or kept only as an object."""
        packed = self._loose.get(node)
        if packed is not None or node in self._hot:
            return packed
        page = self._paged.get(node) or self.finished.page(node)
        return None if page is None else self._read(node, page, Page.records)[node]

    def mark(self, node: WorknodeId) -> int | None:
        """Return a packed record's flags without decoding anything; None if it is not packed."""
        if (page := self._paged.get(node)) is not None:
            return page.mark(node)
        if (packed := self._loose.get(node)) is not None:
            return packed[0]
        return EVICTED_MARK if node not in self._hot and node in self.finished else None

    def _discard_packed(self, node: WorknodeId) -> None:
        self._loose.pop(node, None)
        if (page := self._paged.pop(node, None)) is not None:
            page.is_stale = True
        self.finished.discard(node)

    def __setitem__(self, node: WorknodeId, record: Record) -> None:
        self._discard_packed(node)
        self._recent.pop(node, None)
        self._hot[node] = record

    def evict(self, leaves: Mapping[WorknodeId, bytes], latest_hlc: int) -> None:
        """Move the finished tasks with these leaf hashes into one page on disk."""
        self.finished.add(self._take_rows(leaves), leaves, latest_hlc)

    def __contains__(self, node: object) -> bool:
        is_resident = node in self._hot or node in self._paged or node in self._loose
        return is_resident or node in self.finished

    def __iter__(self) -> Iterator[WorknodeId]:
        return iter([*self.finished, *self.resident()])

    def __len__(self) -> int:
        return len(self._hot) + len(self._paged) + len(self._loose) + len(self.finished)

    def keys(self) -> Iterator[WorknodeId]:
        return iter(self)

    def items(self) -> Iterator[tuple[WorknodeId, Record]]:
        """Yield all records for reading, unpacking one at a time."""
        return ((node, self[node]) for node in self)

    def hot(self) -> Mapping[WorknodeId, Record]:
        """Return the records kept as mutable objects. Do not change the cache while iterating."""
        return self._hot

    def resident(self) -> list[WorknodeId]:
        """Return the ids of all records that are not evicted."""
        return [*self._paged, *self._loose, *self._hot]

    def packed_matching(self, is_wanted: Callable[[int], bool]) -> list[WorknodeId]:
        """
        Return the ids of the serialized records in memory whose flag byte passes *is_wanted*.

        Cost: 20 ns per record.
        """
        wanted = bytes(map(is_wanted, range(256)))
        found = [node for node, packed in self._loose.items() if wanted[packed[0]]]
        for page in self._pages:
            some = compress(page.nodes, page.marks.translate(wanted))
            found += (n for n in some if self._paged.get(n) is page) if page.is_stale else some
        return found

    def restore(self, pages: Iterable[Page]) -> None:
        """Load the pages of a snapshot."""
        self._recent.clear()
        for page in pages:
            self._pages[page] = None
            self._paged.update(dict.fromkeys(page.nodes, page))

    def put_packed(self, node: WorknodeId, packed: bytes) -> None:
        """Replace the serialized record of an item."""
        self._discard_packed(node)
        self._loose[node] = packed

    def unpaged(self) -> list[WorknodeId]:
        """Return the ids of the records in memory that no up-to-date snapshot page contains."""
        torn = (page for page in self._pages if page.is_stale)
        left = [node for page in torn for node in page.nodes if self._paged.get(node) is page]
        return [*left, *self._loose, *self._hot]

    def add_page(self, nodes: Iterable[WorknodeId], leaves: Mapping[WorknodeId, bytes]) -> None:
        """Move these records into a new page. No record from `warm` may be in use."""
        if rows := self._take_rows(node for node in nodes if node not in self.finished):
            self.restore([Page.of(rows, leaves)])

    def _take_rows(self, nodes: Iterable[WorknodeId]) -> list[tuple[WorknodeId, bytes]]:
        rows = [(node, self.packed(node) or self._pack(self._hot.pop(node))) for node in nodes]
        for node, _ in rows:
            self._discard_packed(node)
            self._recent.pop(node, None)
        return rows

    def pages(self, leaves: Mapping[WorknodeId, bytes]) -> Iterator[Page]:
        """
        Yield all records in memory as snapshot pages, with their hashes from *leaves*.

        Records kept as objects may be serialized and dropped, so no caller may still be changing
        one. Cost: O(pages that have changed since the last call).
        """
        if len(self._hot) >= PAGE_RECORDS:
            self._rest(len(self._hot))
        torn = [page for page in self._pages if page.is_stale]
        short = [page for page in self._pages if not page.is_stale and not page.is_full]
        if len(short) > _SHORT_PAGES_MAX:
            torn += short
        left = [node for page in torn for node in page.nodes if self._paged.get(node) is page]
        left += self._loose
        fresh = paged(((node, self.packed(node) or b"") for node in left), leaves)
        for page in torn:
            del self._pages[page]
        self._loose.clear()
        self.restore(fresh)
        yield from self._pages
        yield from paged(((n, self._pack(r)) for n, r in self._hot.items()), leaves, is_kept=False)

    def cool(self) -> None:
        """Pack the oldest records beyond `HOT_MAX`. No record from `warm` may be in use."""
        over = len(self._hot) - HOT_MAX
        if over > 0:
            self._rest(min(over, COOLED_AT_ONCE))

    def _rest(self, count: int) -> None:
        for node in list(islice(self._hot, count)):
            self._loose[node] = self._pack(self._hot.pop(node))
