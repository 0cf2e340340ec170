"""
This node's open claims: those that are neither finished nor released.

An agent stops working when it learns that its claim is lost. A late-arriving earlier step could
make that claim valid again, leaving the task held with nobody working on it. The node therefore
releases a claim in the log as soon as it is lost. Open claims are derived from the valid steps, so
none is released twice, regardless of arrival order and restarts.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_CLAIM, OP_RELEASE, OP_RESULT, TASK_OPS
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.worknode.state.record import is_claimed
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import Step


@define
class OwnClaims:
    """
    Tracks this node's task claims that have no result or release in the log.

    A claim is lost if it no longer holds the task, as when a competing claim has won.

    Cost: O(items changed since the last update).
    """

    store: Store
    author: NodeKey
    #: Items with open claims, and the subset on which a claim is lost.
    open: set[WorknodeId] = field(factory=set)
    lost: set[WorknodeId] = field(factory=set)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()

    def restore(self, nodes: Iterable[WorknodeId]) -> None:
        """Mark the tasks that had open claims in the snapshot, so the next update checks them."""
        self._changed.update(nodes)

    def refresh(self) -> None:
        """Recheck which changed tasks this node has unfinished claims on, and still holds."""
        for node in self._changed:
            self.open.discard(node)
            self.lost.discard(node)
            if self._is_claimed(node) and (claims := self.of(node)):
                self.open.add(node)
                holder = self.store.task_state(node).holder
                if any(claim is not holder for claim in claims):
                    self.lost.add(node)
        self._changed.clear()

    def _is_claimed(self, node: WorknodeId) -> bool:
        """Whether *node* was ever claimed. Most changed items were not."""
        mark = self.store.worknodes.mark(node)
        if mark is not None:
            return is_claimed(mark)
        record = self.store.worknodes.unpacked(node)
        return record is not None and any(step.code == OP_CLAIM for step in record.steps)

    def of(self, node: WorknodeId) -> list[Step]:
        """Return this node's claims on a task that are neither finished nor released."""
        record = self.store.worknodes.get(node)
        own = [
            step
            for step in (record.steps if record is not None else ())
            if step.code in TASK_OPS and self.store.order(dot_entry(step.at))[0] == self.author
        ]
        finished = {step.attempt for step in own if step.code == OP_RESULT}
        released = {cited for step in own if step.code == OP_RELEASE for cited in step.cites}
        return [
            step
            for step in own
            if step.code == OP_CLAIM and step.attempt not in finished and step.at not in released
        ]

    def take_lost(self) -> list[tuple[WorknodeId, Step]]:
        """Return (task id, claim), once, for each of this node's lost claims."""
        nodes = sorted(self.lost)
        self.lost = set()
        return [
            (node, claim)
            for node in nodes
            for claim in self.of(node)
            if claim is not self.store.task_state(node).holder
        ]
