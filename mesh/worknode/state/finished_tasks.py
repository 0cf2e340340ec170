"""
Finished tasks, files and results whose records have been evicted from memory to the page store.

What remains in memory is an index from id to page, at 20 bytes per item, and 36 bytes per link: a
task's dependency or a file's content. An item that changes again is removed from the index and
becomes an ordinary record; its old copy stays unused in the page.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import index
from typing import Any, Final

from capability.ids import ID_BYTES, WORKNODE_BYTES, WorknodeId
from crdt.classes import define, field
from crdt.codec import Value, encode_trusted, unpack
from crdt.errors import CodecError
from mesh.core.bounded import drop_oldest
from mesh.core.errors import DamagedRecord
from mesh.worknode.state.page_store import PageStore
from mesh.worknode.state.pages import Page

#: Records per page. Reading one decodes the whole page, which takes 0.1 ms.
PAGE_TASKS: Final = 32
#: A page ends early once its records have this size, since a result can have megabytes.
_PAGE_BYTES: Final = 128 * 1024
#: Decoded pages that are cached, at about 20 KB each.
_CACHED_PAGES_MAX: Final = 64
#: An index row is a task's id followed by its page number.
_NUMBER_BYTES: Final = 4
_ROW_BYTES: Final = WORKNODE_BYTES + _NUMBER_BYTES
#: A link is a key, which names the target and the field, followed by an index row.
_LINK_BYTES: Final = WORKNODE_BYTES + _ROW_BYTES
#: The two fields by which a task can name another, and the one by which a file names its hash.
DEPENDS_ON: Final = b"d"
BLOCKS: Final = b"b"
CONTENT: Final = b"c"
#: By this, a task with a call of unknown outcome names the root.
UNKNOWN_CALL: Final = b"u"


@define(eq=False)
class FinishedTasks:
    """The evicted records of one store. Any read may raise DamagedRecord."""

    pages: PageStore = field(factory=PageStore)
    #: The sum of the evicted records' leaf hashes; see `mesh.worknode.state.statehash`.
    hash_sum: int = 0
    #: Concatenated index rows by the first 12 bits of the id. A dict would take five times as much.
    _buckets: dict[int, bytes] = field(factory=dict, repr=False)
    #: For each page, in the order of eviction: the timestamp of its most recently changed record.
    _latest: dict[int, int] = field(factory=dict, repr=False)
    #: Concatenated links by the first 12 bits of the key, as they were when the items were evicted.
    _links: dict[int, bytes] = field(factory=dict, repr=False)
    _count: int = 0
    _cache: dict[int, Page] = field(factory=dict, repr=False)

    def __len__(self) -> int:
        return self._count

    def __contains__(self, node: object) -> bool:
        return isinstance(node, bytes) and self.page_number(node) is not None

    def __iter__(self) -> Iterator[WorknodeId]:
        return self.changed_since(0)

    def changed_since(self, since_hlc: int) -> Iterator[WorknodeId]:
        """Yield the tasks of the pages with a change at or after *since_hlc*, a page at a time."""
        return self._in_pages([number for number, hlc in self._latest.items() if hlc >= since_hlc])

    def newest_first(self) -> Iterator[WorknodeId]:
        """Yield the items that are evicted now, the last evicted first, a page at a time."""
        return self._in_pages([*reversed(self._latest)])

    def _in_pages(self, numbers: Iterable[int]) -> Iterator[WorknodeId]:
        for number in numbers:
            nodes = self._page(number).nodes
            yield from (node for node in nodes if self.page_number(node) == number)

    def may_have_changed(self, node: WorknodeId, since_hlc: int) -> bool:
        """Return whether a task is evicted, in a page with a change at or after *since_hlc*."""
        number = self.page_number(node)
        return number is not None and self._latest.get(number, since_hlc) >= since_hlc

    def page_number(self, node: bytes) -> int | None:
        """Return the number of the disk page that stores an evicted task; None if not evicted."""
        rows = self._buckets.get(_bucket_of(node)) if self._count else None
        if rows is None or node not in rows or (start := _find(rows, node, _ROW_BYTES)) < 0:
            return None
        return int.from_bytes(rows[start + WORKNODE_BYTES : start + _ROW_BYTES], "big")

    def page(self, node: WorknodeId) -> Page | None:
        """Return the decoded disk page that stores an evicted task; None if not evicted."""
        number = self.page_number(node)
        if number is None:
            return None
        page = self._page(number)
        if node not in page.nodes:
            raise DamagedRecord.of(
                "its finished tasks", f"task {node.hex()} is missing from disk page {number}"
            )
        return page

    def leaf(self, node: WorknodeId) -> bytes | None:
        """Return the hash of an evicted task's state; None if it has not been evicted to disk."""
        page = self.page(node)
        if page is None:
            return None
        start = page.nodes.index(node) * ID_BYTES
        return page.leaves[start : start + ID_BYTES]

    def add(
        self,
        rows: Sequence[tuple[WorknodeId, bytes]],
        leaves: Mapping[WorknodeId, bytes],
        latest_hlc: int,
    ) -> None:
        """Store serialized records, with their hashes, as a new page, or several if big."""
        start = 0
        size = 0
        for end, (_, packed) in enumerate(rows, 1):
            size += len(packed)
            if size >= _PAGE_BYTES or end == len(rows):
                self._add_page(Page.of(rows[start:end], leaves), leaves, latest_hlc)
                start = end
                size = 0

    def _add_page(self, page: Page, leaves: Mapping[WorknodeId, bytes], latest_hlc: int) -> None:
        fields = (b"".join(page.nodes), page.leaves, page.marks, page.data)
        number = self.pages.add(encode_trusted(fields))
        self._latest[number] = latest_hlc
        for node in page.nodes:
            bucket = _bucket_of(node)
            row = node + number.to_bytes(_NUMBER_BYTES, "big")
            self._buckets[bucket] = self._buckets.get(bucket, b"") + row
            self.hash_sum += int.from_bytes(leaves[node], "big")
        self._count += len(page.nodes)

    def link(self, item: WorknodeId, by_field: bytes, target: bytes) -> None:
        """Record that an evicted item names *target*, so that it is found without a disk read."""
        key = _link_key(target, by_field)
        self._links[_bucket_of(key)] = self._links.get(_bucket_of(key), b"") + key + self._row(item)

    def linking_to(self, target: bytes, by_field: bytes) -> list[WorknodeId]:
        """Return the evicted items that name *target* in that field, such as `DEPENDS_ON`."""
        key = _link_key(target, by_field)
        found = []
        links = self._links.get(_bucket_of(key), b"")
        start = 0
        while (start := _find(links, key, _LINK_BYTES, start)) >= 0:
            row = links[start + WORKNODE_BYTES : start + _LINK_BYTES]
            # An item that has changed since is no longer in the same page.
            if row == self._row(item := WorknodeId(row[:WORKNODE_BYTES])):
                found.append(item)
            start += _LINK_BYTES
        return found

    def _row(self, task: WorknodeId) -> bytes:
        number = self.page_number(task)
        return b"" if number is None else task + number.to_bytes(_NUMBER_BYTES, "big")

    def discard(self, node: WorknodeId) -> None:
        """Remove a task from the index of tasks evicted to disk, if it is there."""
        leaf = self.leaf(node)
        if leaf is not None:
            rows = self._buckets[_bucket_of(node)]
            start = _find(rows, node, _ROW_BYTES)
            self._buckets[_bucket_of(node)] = rows[:start] + rows[start + _ROW_BYTES :]
            self.hash_sum -= int.from_bytes(leaf, "big")
            self._count -= 1

    def dump(self) -> Value:
        """Return the index, for a snapshot."""
        buckets = tuple(self._buckets.items())
        links = tuple(self._links.items())
        return hex(self.hash_sum), buckets, tuple(self._latest.items()), links

    def restore(self, dumped: Any) -> None:
        """Load the result of `dump`. Raises TypeError or ValueError if it is malformed."""
        hash_sum, buckets, latest, links = dumped
        self.hash_sum = int(hash_sum, 16)
        self._buckets = _checked_buckets(buckets, _ROW_BYTES)
        self._latest = {index(number): index(hlc) for number, hlc in latest}
        self._links = _checked_buckets(links, _LINK_BYTES)
        self._count = sum(map(len, self._buckets.values())) // _ROW_BYTES

    def _page(self, number: int) -> Page:
        page = self._cache.get(number)
        if page is None:
            page = self._cache[number] = _decode(self.pages.get(number))
            drop_oldest(self._cache, _CACHED_PAGES_MAX)
        return page


def _decode(data: bytes) -> Page:
    try:
        # The bytes may come from a peer.
        fields: Any = unpack(data, size_max=len(data), depth_max=1, length_max=4)
        return Page.checked(*fields)
    except (CodecError, TypeError, ValueError) as error:
        raise DamagedRecord.of("its finished tasks", error) from error


def _bucket_of(node: bytes) -> int:
    return int.from_bytes(node[:2], "big") >> 4


def _link_key(target: bytes, by_field: bytes) -> bytes:
    # Targets are hashes, so their first 15 bytes identify them.
    return target[: WORKNODE_BYTES - 1].ljust(WORKNODE_BYTES - 1) + by_field


def _find(rows: bytes, key: bytes, row_bytes: int, start: int = 0) -> int:
    """Return the offset of the first row from *start* on that begins with the id *key*, or -1."""
    start = rows.find(key, start) if len(key) == WORKNODE_BYTES else -1
    while start > 0 and start % row_bytes:
        start = rows.find(key, start + 1)
    return start


def _checked_buckets(dumped: Any, row_bytes: int) -> dict[int, bytes]:
    buckets = {index(bucket): rows for bucket, rows in dumped}
    if any(type(rows) is not bytes or len(rows) % row_bytes for rows in buckets.values()):
        raise ValueError("the snapshot's index of finished tasks is truncated or malformed")
    return buckets


def upgraded(dumped: Any) -> Any:
    """Convert an index of snapshot format 8, which has the rows of each link target apart."""
    *rest, (targets, joined) = dumped
    links: dict[int, list[bytes]] = {}
    for target, rows in zip(targets, joined, strict=True):
        key = _link_key(target[1:], target[:1])
        starts = range(0, len(rows), _ROW_BYTES)
        links.setdefault(_bucket_of(key), []).extend(
            key + rows[at : at + _ROW_BYTES] for at in starts
        )
    return *rest, [(bucket, b"".join(rows)) for bucket, rows in links.items()]
