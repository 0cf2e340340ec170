"""
Finished tasks whose records have been evicted from memory to the page store.

What remains in memory is an index from id to page, at 20 bytes per task, and the reverse edges of
their dependencies. A task that changes again is removed from the index and becomes an ordinary
record; its old copy stays unused in the page.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import index
from typing import Any, Final

from capability.ids import ID_BYTES, WORKNODE_BYTES, WorknodeId
from crdt.classes import define, field
from crdt.codec import Value, encode_trusted, unpack
from crdt.errors import CodecError
from mesh.core.errors import DamagedRecord
from mesh.worknode.page_store import PageStore
from mesh.worknode.pages import Page

#: Records per page. Reading one decodes the whole page, which takes 0.1 ms.
PAGE_TASKS: Final = 32
#: Decoded pages that are cached, at about 20 KB each.
_CACHED_PAGES_MAX: Final = 64
#: An index row is a task's id followed by its page number.
_NUMBER_BYTES: Final = 4
_ROW_BYTES: Final = WORKNODE_BYTES + _NUMBER_BYTES
#: The two fields by which a task can name another.
DEPENDS_ON: Final = b"d"
BLOCKS: Final = b"b"


@define(eq=False)
class FinishedTasks:
    """The evicted records of one store. Any read may raise DamagedRecord."""

    pages: PageStore = field(factory=PageStore)
    #: The sum of the evicted records' leaf hashes; see `mesh.worknode.statehash`.
    hash_sum: int = 0
    #: Concatenated index rows by the first 12 bits of the id. A dict would take five times as much.
    _buckets: dict[int, bytes] = field(factory=dict, repr=False)
    #: For each page, in the order of eviction: the timestamp of its most recently changed record.
    _latest: dict[int, int] = field(factory=dict, repr=False)
    #: By field and target: index rows of the tasks that named the target when they were evicted.
    _links: dict[bytes, bytes] = field(factory=dict, repr=False)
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
        for number in [number for number, hlc in self._latest.items() if hlc >= since_hlc]:
            nodes = self._page(number).nodes
            yield from (node for node in nodes if self.page_number(node) == number)

    def may_have_changed(self, node: WorknodeId, since_hlc: int) -> bool:
        """Return whether a task is evicted, in a page with a change at or after *since_hlc*."""
        number = self.page_number(node)
        return number is not None and self._latest.get(number, since_hlc) >= since_hlc

    def page_number(self, node: bytes) -> int | None:
        """Return the number of the disk page that stores an evicted task; None if not evicted."""
        rows = self._buckets.get(_bucket_of(node)) if self._count else None
        if rows is None or (start := _find(rows, node)) < 0:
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
        """Store serialized records of finished tasks, with their hashes, as one new disk page."""
        page = Page.of(rows, leaves)
        fields = (b"".join(page.nodes), page.leaves, page.marks, page.data)
        number = self.pages.add(encode_trusted(fields))
        self._latest[number] = latest_hlc
        for node in page.nodes:
            bucket, row = _bucket_of(node), node + number.to_bytes(_NUMBER_BYTES, "big")
            self._buckets[bucket] = self._buckets.get(bucket, b"") + row
            self.hash_sum += int.from_bytes(leaves[node], "big")
        self._count += len(rows)

    def link(self, task: WorknodeId, by_field: bytes, targets: Iterable[WorknodeId]) -> None:
        """
        Record that an evicted task names *targets* in *by_field*, `DEPENDS_ON` or `BLOCKS`.

        It can then be found from each of them without reading the disk.
        """
        for target in targets:
            key = by_field + target
            self._links[key] = self._links.get(key, b"") + self._row(task)

    def linking_to(self, target: WorknodeId, by_field: bytes) -> list[WorknodeId]:
        """
        Return the tasks evicted to disk whose `depends_on` or `blocks` field lists *target*.

        *by_field* selects the field: `DEPENDS_ON` or `BLOCKS`.
        """
        joined = self._links.get(by_field + target, b"")
        rows = (joined[start : start + _ROW_BYTES] for start in range(0, len(joined), _ROW_BYTES))
        # A task that has changed since is no longer in the same page.
        return [task for row in rows if row == self._row(task := WorknodeId(row[:WORKNODE_BYTES]))]

    def _row(self, task: WorknodeId) -> bytes:
        number = self.page_number(task)
        return b"" if number is None else task + number.to_bytes(_NUMBER_BYTES, "big")

    def discard(self, node: WorknodeId) -> None:
        """Remove a task from the index of tasks evicted to disk, if it is there."""
        leaf = self.leaf(node)
        if leaf is not None:
            rows = self._buckets[_bucket_of(node)]
            start = _find(rows, node)
            self._buckets[_bucket_of(node)] = rows[:start] + rows[start + _ROW_BYTES :]
            self.hash_sum -= int.from_bytes(leaf, "big")
            self._count -= 1

    def dump(self) -> Value:
        """Return the index, for a snapshot."""
        links = tuple(self._links), tuple(self._links.values())
        return hex(self.hash_sum), tuple(self._buckets.items()), tuple(self._latest.items()), links

    def restore(self, dumped: Any) -> None:
        """Load the result of `dump`. Raises TypeError or ValueError if it is malformed."""
        hash_sum, buckets, latest, links = dumped
        self._links = dict(zip(*links, strict=True))
        self.hash_sum = int(hash_sum, 16)
        self._buckets = {index(bucket): rows for bucket, rows in buckets}
        self._latest = {index(number): index(hlc) for number, hlc in latest}
        joined = (*self._buckets.values(), *self._links.values())
        if any(type(rows) is not bytes or len(rows) % _ROW_BYTES for rows in joined):
            raise ValueError("the snapshot's index of finished tasks is truncated or malformed")
        self._count = sum(map(len, self._buckets.values())) // _ROW_BYTES

    def _page(self, number: int) -> Page:
        page = self._cache.get(number)
        if page is None:
            if len(self._cache) >= _CACHED_PAGES_MAX:
                del self._cache[next(iter(self._cache))]
            page = self._cache[number] = _decode(self.pages.get(number))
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


def _find(rows: bytes, node: bytes) -> int:
    """Return the offset of the fixed-size index row that starts with the id *node*, or -1."""
    start = rows.find(node) if len(node) == WORKNODE_BYTES else -1
    while start > 0 and start % _ROW_BYTES:
        start = rows.find(node, start + 1)
    return start
