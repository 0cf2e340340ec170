"""
This node's own claims that are open: neither finished nor given back.

Whoever is told that a claim of his is over stops working. An earlier step that comes later could
give him the task again, and nobody would work on it; so the node gives the claim back in the log as
soon as it does not hold. What is open follows from the steps that count, so that nothing is given
back twice, whatever order entries come in and however often the node starts.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.ids import NodeKey, WorknodeId
from capability.ops import COURSE, OP_CLAIM, OP_RELEASE, OP_RESULT
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.worknode.record import is_claimed
from mesh.worknode.store import Store
from mesh.worknode.task_state import Step


@define
class OwnClaims:
    """Follows the store. Cost: O(Worknodes that have changed since the last look)."""

    store: Store
    author: NodeKey
    #: Worknodes with open claims, and those of them on which one does not hold.
    open: set[WorknodeId] = field(factory=set)
    over: set[WorknodeId] = field(factory=set)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()

    def found(self, nodes: Iterable[WorknodeId]) -> None:
        """Worknodes that had open claims when the node stopped."""
        self._changed.update(nodes)

    def look(self) -> None:
        """Take note of what has changed."""
        for node in self._changed:
            self.open.discard(node)
            self.over.discard(node)
            if self._is_claimed(node) and (claims := self.of(node)):
                self.open.add(node)
                holder = self.store.course(node).holder
                if any(claim is not holder for claim in claims):
                    self.over.add(node)
        self._changed.clear()

    def _is_claimed(self, node: WorknodeId) -> bool:
        """Whether anybody has claimed it; of nearly all that changes nobody has."""
        mark = self.store.worknodes.mark(node)
        if mark is not None:
            return is_claimed(mark)
        record = self.store.worknodes.seen(node)
        return record is not None and any(step.code == OP_CLAIM for step in record.steps)

    def of(self, node: WorknodeId) -> list[Step]:
        """The open claims on *node*."""
        record = self.store.worknodes.get(node)
        own = [
            step
            for step in (record.steps if record is not None else ())
            if step.code in COURSE and self.store.order(dot_entry(step.at))[0] == self.author
        ]
        finished = {step.attempt for step in own if step.code == OP_RESULT}
        released = {cited for step in own if step.code == OP_RELEASE for cited in step.cites}
        return [
            step
            for step in own
            if step.code == OP_CLAIM and step.attempt not in finished and step.at not in released
        ]

    def take_over(self) -> list[tuple[WorknodeId, Step]]:
        """The claims of whose end their agents are told; each is given out once while it lasts."""
        nodes, self.over = sorted(self.over), set()
        return [
            (node, claim)
            for node in nodes
            for claim in self.of(node)
            if claim is not self.store.course(node).holder
        ]
