"""
The origin index: all origins (`Birth`) that a store knows, in the order it learned them.

Those from a snapshot stay in their pages until one is needed, so a start decodes none.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from itertools import groupby, islice
from typing import Any, Final, TypeVar, overload

from capability.ids import WorknodeId
from crdt.classes import frozen
from crdt.codec import encode_own, unpack
from crdt.errors import CodecError
from mesh.core.compression import expand, squeeze
from mesh.core.errors import DamagedRecord
from mesh.worknode.origins import Birth

#: Origins per page. Reading one decodes the whole page, which takes 0.5 ms.
PAGE_BIRTHS: Final = 512

Other = TypeVar("Other")


@frozen(eq=False)
class BirthPage:
    """The origins of *nodes*."""

    nodes: Sequence[WorknodeId]
    #: The parents, run-length encoded: each with its number of consecutive children.
    parents: Sequence[tuple[WorknodeId, int]]
    #: Their key classes and keys, compressed.
    data: bytes

    @classmethod
    def of(cls, nodes: Sequence[WorknodeId], births: Iterable[Birth]) -> BirthPage:
        parents, classes, keys = zip(*births, strict=True)
        runs = tuple((parent, len(list(run))) for parent, run in groupby(parents))
        return cls(nodes, runs, squeeze(encode_own((classes, keys))))

    def families(self) -> Iterator[tuple[WorknodeId, Sequence[WorknodeId]]]:
        """Yield each parent with its children. Raises ValueError if the counts are wrong."""
        at = 0
        for parent, count in self.parents:
            if count < 1:
                raise ValueError(f"a parent of {count} children")
            yield parent, self.nodes[at : at + count]
            at += count
        if at != len(self.nodes):
            raise ValueError(f"{at} parents of {len(self.nodes)} births")

    def births(self) -> dict[WorknodeId, Birth]:
        """Decode the page. Raises DamagedRecord, since the bytes may come from a peer."""
        try:
            plain = expand(self.data)
            found: Any = unpack(plain, size_max=len(plain), depth_max=2, length_max=PAGE_BIRTHS + 1)
            parents = (parent for parent, children in self.families() for _ in children)
            return dict(zip(self.nodes, map(Birth, parents, *found), strict=True))
        except (CodecError, TypeError, ValueError) as error:
            raise DamagedRecord.of("births", error) from error


class OriginIndex(MutableMapping[WorknodeId, Birth]):
    """Origins by Worknode. A known origin never changes, but it can be forgotten."""

    __slots__ = ("_full", "_known")

    def __init__(self) -> None:
        self._known: dict[WorknodeId, Birth | BirthPage] = {}
        # The full pages, which the next snapshot reuses.
        self._full: list[BirthPage] = []

    @overload
    def get(self, node: WorknodeId, /) -> Birth | None: ...

    @overload
    def get(self, node: WorknodeId, /, default: Other) -> Birth | Other: ...

    def get(self, node: WorknodeId, /, default: Any = None) -> Any:
        found = self._known.get(node, default)
        if type(found) is not BirthPage:
            return found
        known = self._known
        known.update(one for one in found.births().items() if known.get(one[0]) is found)
        return known[node]

    def __getitem__(self, node: WorknodeId) -> Birth:
        found = self.get(node)
        if found is None:
            raise KeyError(node)
        return found

    def __setitem__(self, node: WorknodeId, birth: Birth) -> None:
        self._known[node] = birth

    def __delitem__(self, node: WorknodeId) -> None:
        del self._known[node]
        self._full.clear()

    def __contains__(self, node: object) -> bool:
        return node in self._known

    def __iter__(self) -> Iterator[WorknodeId]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)

    def restore(self, pages: Sequence[BirthPage]) -> None:
        """Start from the result of `pages`. Raises ValueError if it is invalid."""
        for page in pages:
            self._known.update(dict.fromkeys(page.nodes, page))
        self._full = list(pages[: len(self) // PAGE_BIRTHS])
        is_even = all(len(page.nodes) == PAGE_BIRTHS for page in self._full)
        if not is_even or len(self) != sum(len(page.nodes) for page in pages):
            raise ValueError(f"{len(self)} births do not stand once each in {len(pages)} pages")

    def pages(self) -> list[BirthPage]:
        """Return all origins in pages. Cost: O(new origins), unless one was forgotten."""
        found, left = list(self._full), islice(self._known, len(self._full) * PAGE_BIRTHS, None)
        while nodes := tuple(islice(left, PAGE_BIRTHS)):
            found.append(BirthPage.of(nodes, map(self.__getitem__, nodes)))
        self._full = found[: len(self) // PAGE_BIRTHS]
        return found
