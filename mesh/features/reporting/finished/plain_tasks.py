"""
The tasks of which a period's account has nothing to tell, so that it need not read them again.

Nearly all tasks of a service are like that, and an open page asks about the same ones at each
refresh. What is known of a task holds until the index sees a change of the task, of an item above
it, or of a message. Tasks whose flags depend on further items are never plain.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import WorknodeId
from mesh.core.bounded import put_newest
from mesh.features.agents.usage import runs_of
from mesh.features.index.items import Item
from mesh.features.index.service import index_of
from mesh.features.index.tables import Previous
from mesh.features.landing.records import landing_of
from mesh.features.landing.revert_records import original_of
from mesh.features.reporting.finished.outcomes import outcome_of
from mesh.features.tasks.outcomes.lost_results import doubted_tasks
from mesh.features.tasks.outcomes.returns import returns_of
from mesh.node.node import Node
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.resumption.parts import has_ever_restarted, part_of
from mesh.worknode.swarms.batches import batch_of

#: The tasks of two accounts of different subtrees or periods, in about a megabyte.
KNOWN_MAX: Final = 8_000


class Plain(NamedTuple):
    """
    A task that was never returned and has used no overage.

    If it `is_done`, it is also no goal, check, part or revert, and has no landing and no flag.
    """

    is_done: bool
    is_in_batch: bool


class PlainTasks:
    """What one node knows of its plain tasks. Bring the index up to date before asking."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._index = index_of(node)
        self._generation = self._index.generation
        self._known: dict[WorknodeId, Plain] = {}
        self._above: set[WorknodeId] = set()
        self._index.observers.append(self._observe)

    @classmethod
    def of(cls, node: Node) -> PlainTasks:
        return node.services.get(cls, lambda: cls(node))

    def _observe(self, node: WorknodeId, item: Item, _previous: Previous | None) -> None:
        self._known.pop(node, None)
        if node in self._above or item.kind == "message":
            self._forget()

    def _forget(self) -> None:
        self._known.clear()
        self._above.clear()

    def find(self, task: WorknodeId, *, is_done: bool) -> Plain | None:
        """Return None unless *task* is plain. *is_done* says whether the account has it as done."""
        if self._generation != self._index.generation or len(self._above) > KNOWN_MAX:
            self._generation = self._index.generation
            self._forget()
        if task in doubted_tasks(self._node):
            return None
        if (plain := self._known.get(task)) is not None and plain.is_done == is_done:
            return plain
        if (plain := read_plain(self._node, task, is_done=is_done)) is not None:
            put_newest(self._known, task, plain, KNOWN_MAX)
            self._above.update(lineage(self._node.replica.store, task)[1:])
        return plain


def read_plain(node: Node, task: WorknodeId, *, is_done: bool) -> Plain | None:
    """Like `PlainTasks.find`, but read the task."""
    replica = node.replica
    store = replica.store
    if is_done:
        if landing_of(replica, task) or original_of(replica, task) or checked_task(store, task):
            return None
        if part_of(store, task) or has_ever_restarted(store, task):
            return None
        if any(outcome_of(node, task).values()):
            return None
    elif any(run.reported.is_overage for run in runs_of(replica, task)):
        return None
    if returns_of(replica, task):
        return None
    return Plain(is_done, is_in_batch=batch_of(replica, task) is not None)
