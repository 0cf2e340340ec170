"""A phase without tasks counts as unfinished, so an automatic plan keeps one of each."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from crdt.classes import define, field
from mesh.features.policy.plans import plan_at
from mesh.replica.pruning.choice import is_task
from mesh.replica.replica import Replica
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.lookup.reading import members


@define
class Phases:
    """For one pruning: the phases that have no staying task yet, by the subtree of their plan."""

    replica: Replica
    _lacking: dict[WorknodeId, set[str]] = field(factory=dict)

    def keeps(self, item: WorknodeId) -> bool:
        """Return whether *item* is the first task of some phase to be asked about."""
        store = self.replica.store
        is_first = False
        labels = set(map(str, members(self.replica, item, NS_PLAIN, "labels", SET)))
        if not labels or not is_task(store, item) or is_archived(store, item):
            return False
        # A task's own plan stays or goes with all its subtasks.
        for subtree in (it for it in ancestors_of(store, item) if not is_task(store, it)):
            if subtree not in self._lacking:
                plan = plan_at(self.replica, subtree)
                phases = plan.phases if plan and plan.is_auto else ()
                self._lacking[subtree] = {phase.name for phase in phases}
            is_first |= bool(self._lacking[subtree] & labels)
            self._lacking[subtree] -= labels
        return is_first
