"""
The children of large items that are not tasks, such as the files of a batch's parent.

Finding them means reading every child, which takes seconds among 100,000. So that is done once for
each such parent, and afterwards only for the children that have arrived or changed their kind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field

#: Up to this many children are read every time.
CHILDREN_READ_MAX: Final = 64


@define
class _Family:
    #: The children whose kind is not known, the next one to read last.
    unread: dict[WorknodeId, None]
    non_tasks: set[WorknodeId] = field(factory=set)


@define
class Families:
    """
    Which children of each large parent are not tasks.

    The store must call `touch` for each child that gets a new parent or create operation.
    Removals need no call.
    """

    _by_parent: dict[WorknodeId, _Family] = field(factory=dict)

    def touch(self, parent: WorknodeId | None, child: WorknodeId) -> None:
        if parent in self._by_parent:
            self._by_parent[parent].unread[child] = None

    def read(
        self,
        parent: WorknodeId,
        children: AbstractSet[WorknodeId],
        is_task: Callable[[WorknodeId], bool],
        presort: Callable[[Iterable[WorknodeId]], list[WorknodeId]],
        most: int,
    ) -> bool:
        """
        Read up to *most* of the unread *children* of *parent*; return whether none is left.

        *presort* gives the order in which they are cheapest to read.
        """
        if len(children) <= CHILDREN_READ_MAX:
            return True
        if parent not in self._by_parent:
            self._by_parent[parent] = _Family(dict.fromkeys(presort(children)))
        family = self._by_parent[parent]
        for _ in range(min(most, len(family.unread))):
            child = next(reversed(family.unread))
            if not is_task(child):
                family.non_tasks.add(child)
            family.unread.popitem()
        if not family.unread:
            family.unread.clear()  # An emptied dict keeps its memory until it is cleared.
        return not family.unread

    def doubtful(
        self, parent: WorknodeId, children: AbstractSet[WorknodeId]
    ) -> AbstractSet[WorknodeId]:
        """Return the *children* of *parent* that are not known to be tasks."""
        if (family := self._by_parent.get(parent)) is None:
            return children
        return {child for child in (*family.non_tasks, *family.unread) if child in children}
