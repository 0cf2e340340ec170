"""
Random writes by kind, on the items that a host can see.

There are few items and field names, and the oldest items are the most popular (Zipf), so hosts
contend for the same fields. Values are numbered, so a register never gets the same value twice and
each read identifies its write.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from random import Random
from typing import Final

from attrs import define, field

from capability.ids import CLASS_SHARED, TRASH, WorknodeId, worknode_id
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Increment,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)

#: Set elements that are repeatedly added and removed; others are added once and stay.
TAGS: Final = 16
#: Items of one bulk import; two writes each, below `mesh.core.limits.GROUP_OPS_MAX`.
IMPORTED_MAX: Final = 100
#: Distinct imports. Hosts repeat them with the same keys, which gives the same items.
IMPORTS: Final = 8

Writes = tuple[Write, ...]


@define(eq=False)
class WriteGenerator:
    """Draws writes on the items that one host sees."""

    random: Random
    _number: count[int] = field(factory=lambda: count(1))

    def write(self, kind: str, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        """
        Generate the random writes of one atomic request.

        Args:
            kind: The kind of request, such as `create` or `move`; one of `KINDS`.
            root: The id of the tree's root.
            nodes: The ids of other items, most popular first; may be empty.
        """
        return _KINDS[kind](self, root, nodes)

    def popular(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> WorknodeId:
        """Choose an item by Zipf's law: the k-th is chosen about 1/k as often as the first."""
        if not nodes:
            return root
        return nodes[int((len(nodes) + 1) ** self.random.random()) - 1]

    def _create(self, root: WorknodeId, _nodes: Sequence[WorknodeId]) -> Writes:
        return (Create(root, "task", nonce=self.random.randbytes(16)),)

    def _deep(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        # Use one of the newest as the parent, so that the tree grows deeper.
        parent = self.random.choice(nodes[-8:]) if nodes else root
        return (Create(parent, "subtask", nonce=self.random.randbytes(16)),)

    def _register(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        name = self.random.choice(("status", "title"))
        return (SetRegister(self.popular(root, nodes), 0, name, next(self._number)),)

    def _multi(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        return (SetMulti(self.popular(root, nodes), 0, "assignee", next(self._number)),)

    def _add(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        stays = self.random.random() < 0.3
        value = f"kept-{next(self._number)}" if stays else f"tag-{self.random.randrange(TAGS)}"
        return (AddToSet(self.popular(root, nodes), 0, "labels", value),)

    def _remove(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        value = f"tag-{self.random.randrange(TAGS)}"
        return (RemoveFromSet(self.popular(root, nodes), 0, "labels", value),)

    def _increment(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        amount = self.random.choice((1, 1, 2, 3, 5, -1))
        return (Increment(self.popular(root, nodes), 1, "progress", amount),)

    def _append(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        return (Append(self.popular(root, nodes), 2, "notes", next(self._number)),)

    def _move(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        if not nodes:
            return self._create(root, nodes)
        parent = root if self.random.random() < 0.2 else self.popular(root, nodes)
        position = self.random.randbytes(2)
        return (Move(self.random.choice(nodes), parent, position),)

    def _archive(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        if not nodes:
            return self._create(root, nodes)
        return (Move(self.random.choice(nodes), TRASH),)

    def _bulk(self, root: WorknodeId, _nodes: Sequence[WorknodeId]) -> Writes:
        """Generate a bulk import of tasks; repeating it on any host yields the same task ids."""
        which = self.random.randrange(IMPORTS)
        rows = self.random.randint(10, IMPORTED_MAX)
        found: list[Write] = []
        for row in range(rows):
            key = f"import-{which}-{row}".encode()
            node = worknode_id(root, CLASS_SHARED, key)
            found.append(Create(root, "task", shared_key=key))
            found.append(SetRegister(node, 0, "title", next(self._number)))
        return tuple(found)

    def _mixed(self, root: WorknodeId, nodes: Sequence[WorknodeId]) -> Writes:
        """Generate an atomic batch of writes that creates a task and changes existing items."""
        nonce = self.random.randbytes(16)
        return (
            Create(root, "task", nonce=nonce),
            *self._register(root, nodes),
            *self._add(root, nodes),
            *self._increment(root, nodes),
            *self._append(root, nodes),
        )


_KINDS: Final[dict[str, Callable[[WriteGenerator, WorknodeId, Sequence[WorknodeId]], Writes]]] = {
    "create": WriteGenerator._create,  # noqa: SLF001 - the table of this class
    "deep": WriteGenerator._deep,  # noqa: SLF001
    "register": WriteGenerator._register,  # noqa: SLF001
    "multi": WriteGenerator._multi,  # noqa: SLF001
    "add": WriteGenerator._add,  # noqa: SLF001
    "remove": WriteGenerator._remove,  # noqa: SLF001
    "increment": WriteGenerator._increment,  # noqa: SLF001
    "append": WriteGenerator._append,  # noqa: SLF001
    "move": WriteGenerator._move,  # noqa: SLF001
    "archive": WriteGenerator._archive,  # noqa: SLF001
    "bulk": WriteGenerator._bulk,  # noqa: SLF001
    "mixed": WriteGenerator._mixed,  # noqa: SLF001
}
#: All kinds of submits, and those that can be LOCAL.
KINDS: Final = tuple(_KINDS)
LOCAL_KINDS: Final = ("register", "increment", "append")
