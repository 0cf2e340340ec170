"""
The origin index: all origins (`Origin`) that a store knows, in the order it learned them.

Full pages of origins are kept in the page store and read on demand, so a start decodes none.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from itertools import chain, groupby, islice, repeat
from typing import Any, Final, overload

from capability.ids import WorknodeId
from crdt.classes import define
from crdt.codec import encode_trusted, unpack
from crdt.errors import CodecError
from mesh.core.bounded import drop_oldest
from mesh.core.compression import compress, decompress
from mesh.core.errors import DamagedRecord
from mesh.worknode.state.origins import Origin
from mesh.worknode.state.page_store import PageStore

#: Origins per page. Reading one decodes the whole page, which takes 0.1 ms.
PAGE_ORIGINS: Final = 512
#: Cached origins and decoded pages, enough for the tasks of 10,000 agents: about 3 MB each.
_RECENT_MAX: Final = 16_384
_DECODED_PAGES_MAX: Final = 64

#: A parent and its number of consecutive children.
type Run = tuple[WorknodeId, int]
#: The parents, key classes and keys of a page.
type Columns = tuple[Sequence[Any], Sequence[Any], Sequence[Any]]


@define(eq=False)
class OriginPage:
    """A compressed page with the origins of *nodes*."""

    nodes: Sequence[WorknodeId]
    #: The parents, run-length encoded. Pairs would take six times the memory.
    parents: Sequence[WorknodeId]
    counts: Sequence[int]
    #: Their key classes and keys, compressed; or the number of the stored page that holds those.
    data: bytes | int

    @classmethod
    def of(cls, nodes: Sequence[WorknodeId], origins: Iterable[Origin]) -> OriginPage:
        parents, classes, keys = zip(*origins, strict=True)
        runs = [(parent, len(list(run))) for parent, run in groupby(parents)]
        return cls.of_runs(nodes, runs, compress(encode_trusted((classes, keys))), {})

    @classmethod
    def of_runs(
        cls,
        nodes: Sequence[WorknodeId],
        runs: Sequence[Run],
        data: bytes | int,
        shared: Mapping[WorknodeId, WorknodeId],
    ) -> OriginPage:
        """Build a page that uses the ids in *shared* instead of equal copies."""
        parents, counts = zip(*runs, strict=True)
        return cls(
            nodes, tuple(map(shared.get, parents, parents, strict=True)), array("h", counts), data
        )

    def runs(self) -> tuple[Run, ...]:
        return tuple(zip(self.parents, self.counts, strict=True))

    def families(self) -> Iterator[tuple[WorknodeId, Sequence[WorknodeId]]]:
        """Yield each original parent with its children. Raises ValueError on wrong counts."""
        at = 0
        for parent, count in self.runs():
            if count < 1:
                raise ValueError(f"a parent item in a snapshot has an invalid child count: {count}")
            yield parent, self.nodes[at : at + count]
            at += count
        if at != len(self.nodes):
            raise ValueError(
                f"a stored page lists parents for {at} items, but has {len(self.nodes)} item ids"
            )

    def columns(self, pages: PageStore) -> Columns:
        """
        Decode the page into columns of parents, key classes and keys.

        Raises DamagedRecord if the bytes, which may come from a peer, are invalid.
        """
        try:
            plain = decompress(pages.get(self.data) if isinstance(self.data, int) else self.data)
            found: Any = unpack(
                plain, size_max=len(plain), depth_max=2, length_max=PAGE_ORIGINS + 1
            )
            classes, keys = found
            parents = [*chain.from_iterable(map(repeat, self.parents, self.counts, strict=True))]
            if not len(parents) == len(classes) == len(keys) == len(self.nodes):
                raise ValueError(  # noqa: TRY301
                    f"a disk page has {len(keys)} creation records for {len(self.nodes)} item ids"
                )
        except (CodecError, TypeError, ValueError) as error:
            raise DamagedRecord.of("the original parents of its items", error) from error
        return parents, classes, keys


class OriginIndex(MutableMapping[WorknodeId, Origin]):
    """
    Origins by item; older ones are read from disk on demand.

    An origin never changes, but it can be forgotten.
    """

    __slots__ = ("_decoded", "_full", "_known", "_pages", "_recent")

    def __init__(self, pages: PageStore) -> None:
        self._pages = pages
        self._recent: dict[WorknodeId, Origin] = {}
        self._decoded: dict[OriginPage, Columns] = {}
        self._known: dict[WorknodeId, Origin | OriginPage] = {}
        # The full pages, which the next snapshot reuses.
        self._full: list[OriginPage] = []

    @overload
    def get(self, node: WorknodeId, /) -> Origin | None: ...

    @overload
    def get[Other](self, node: WorknodeId, /, default: Other) -> Origin | Other: ...

    def get(self, node: WorknodeId, /, default: Any = None) -> Any:
        found = self._known.get(node, default)
        if type(found) is not OriginPage:
            return found
        origin = self._recent.get(node)
        if origin is None:
            if len(self._recent) >= _RECENT_MAX:
                self._recent.clear()
            row = found.nodes.index(node)
            origin = self._recent[node] = Origin(*(column[row] for column in self._columns(found)))
        return origin

    def _columns(self, page: OriginPage) -> Columns:
        columns = self._decoded.get(page)
        if columns is None:
            columns = self._decoded[page] = page.columns(self._pages)
            drop_oldest(self._decoded, _DECODED_PAGES_MAX)
        return columns

    def parents(self) -> set[WorknodeId]:
        """Return every item in which another was created. This reads nothing from disk."""
        found = {parent for page in self._full for parent in page.parents}
        rest = self.newest(len(self) - len(self._full) * PAGE_ORIGINS)
        for known in set(map(self._known.__getitem__, rest)):
            found.update(known.parents if isinstance(known, OriginPage) else (known.parent,))
        return found

    def newest(self, count: int) -> list[WorknodeId]:
        """Return the ids of the *count* items most recently added to the index, oldest first."""
        return [*islice(reversed(self._known), count)][::-1]

    def __getitem__(self, node: WorknodeId) -> Origin:
        found = self.get(node)
        if found is None:
            raise KeyError(node)
        return found

    def __setitem__(self, node: WorknodeId, origin: Origin) -> None:
        self._known[node] = origin

    def __delitem__(self, node: WorknodeId) -> None:
        del self._known[node]
        self._full.clear()

    def __contains__(self, node: object) -> bool:
        return node in self._known

    def __iter__(self) -> Iterator[WorknodeId]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)

    def restore(self, pages: Sequence[OriginPage]) -> None:
        """Start from the result of `pages`. Raises ValueError if it is invalid."""
        for page in pages:
            self._known.update(dict.fromkeys(page.nodes, page))
        self._full = list(pages[: len(self) // PAGE_ORIGINS])
        is_even = all(len(page.nodes) == PAGE_ORIGINS for page in self._full)
        if not is_even or len(self) != sum(len(page.nodes) for page in pages):
            raise ValueError(
                f"the snapshot's {len(pages)} pages of creation records for {len(self)} items "
                "have a duplicate item or a page of the wrong size"
            )

    def pages(self) -> list[OriginPage]:
        """Return all origins in pages. Cost: O(new origins), unless one was forgotten."""
        found = list(self._full)
        left = iter(self.newest(len(self) - len(found) * PAGE_ORIGINS))
        while nodes := tuple(islice(left, PAGE_ORIGINS)):
            found.append(page := OriginPage.of(nodes, map(self.__getitem__, nodes)))
            if len(nodes) == PAGE_ORIGINS:
                self._known.update(dict.fromkeys(nodes, page))
        self._full = found[: len(self) // PAGE_ORIGINS]
        for page in self._full:
            if isinstance(page.data, bytes):
                page.data = self._pages.add(page.data)
        return found
