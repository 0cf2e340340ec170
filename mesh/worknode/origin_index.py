"""
All births that a store knows, in the order in which it has learnt them.

Those of a snapshot stay in its pages until somebody asks for one: a start needs no keys.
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

#: Births of one page: to read one is to open all, which takes 0.5 ms.
PAGE_BIRTHS: Final = 512

Other = TypeVar("Other")


@frozen(eq=False)
class BirthPage:
    """The births of *nodes*."""

    nodes: Sequence[WorknodeId]
    #: Each parent with how many on end were born there.
    parents: Sequence[tuple[WorknodeId, int]]
    #: Their classes and keys, squeezed.
    data: bytes

    @classmethod
    def of(cls, nodes: Sequence[WorknodeId], births: Iterable[Birth]) -> BirthPage:
        parents, classes, keys = zip(*births, strict=True)
        runs = tuple((parent, len(list(run))) for parent, run in groupby(parents))
        return cls(nodes, runs, squeeze(encode_own((classes, keys))))

    def families(self) -> Iterator[tuple[WorknodeId, Sequence[WorknodeId]]]:
        """Parents with their children. Raises ValueError unless each child has one."""
        at = 0
        for parent, count in self.parents:
            if count < 1:
                raise ValueError(f"a parent of {count} children")
            yield parent, self.nodes[at : at + count]
            at += count
        if at != len(self.nodes):
            raise ValueError(f"{at} parents of {len(self.nodes)} births")

    def births(self) -> dict[WorknodeId, Birth]:
        """Raises DamagedRecord if the bytes are none: somebody may have lent them."""
        try:
            plain = expand(self.data)
            found: Any = unpack(plain, size_max=len(plain), depth_max=2, length_max=PAGE_BIRTHS + 1)
            parents = (parent for parent, children in self.families() for _ in children)
            return dict(zip(self.nodes, map(Birth, parents, *found), strict=True))
        except (CodecError, TypeError, ValueError) as error:
            raise DamagedRecord.of("births", error) from error


class Born(MutableMapping[WorknodeId, Birth]):
    """Births by Worknode. One that is known never changes, but it may be forgotten."""

    __slots__ = ("_full", "_known")

    def __init__(self) -> None:
        self._known: dict[WorknodeId, Birth | BirthPage] = {}
        # Pages of the first ones, which the next snapshot takes as they are.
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
        """Begin with what `pages` has given. Raises ValueError if it is something else."""
        for page in pages:
            self._known.update(dict.fromkeys(page.nodes, page))
        self._full = list(pages[: len(self) // PAGE_BIRTHS])
        is_even = all(len(page.nodes) == PAGE_BIRTHS for page in self._full)
        if not is_even or len(self) != sum(len(page.nodes) for page in pages):
            raise ValueError(f"{len(self)} births do not stand once each in {len(pages)} pages")

    def pages(self) -> list[BirthPage]:
        """All in pages. Cost: O(births since the last call), unless one was forgotten."""
        found, left = list(self._full), islice(self._known, len(self._full) * PAGE_BIRTHS, None)
        while nodes := tuple(islice(left, PAGE_BIRTHS)):
            found.append(BirthPage.of(nodes, map(self.__getitem__, nodes)))
        self._full = found[: len(self) // PAGE_BIRTHS]
        return found
