"""The few items that have a setting for their subtree, such as a budget or hosts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.task import Row
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.swarms.hosts import Hosts

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog


@define(eq=False)
class Settings:
    """Finds those items by their setting."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)
    _with_rules: set[WorknodeId] = field(factory=set, repr=False)
    #: Swarms with `when_apart=share`.
    _shared: set[WorknodeId] = field(factory=set, repr=False)
    #: Swarms with `share_by=region`.
    _by_region: set[WorknodeId] = field(factory=set, repr=False)
    #: Swarms that name hosts.
    _with_hosts: set[WorknodeId] = field(factory=set, repr=False)
    #: Swarms with `alert_after`.
    _watched: set[WorknodeId] = field(factory=set, repr=False)
    _budgeted: set[WorknodeId] = field(factory=set, repr=False)
    _hard_budgeted: set[WorknodeId] = field(factory=set, repr=False)

    def relate(self, node: WorknodeId, new: Row | None) -> None:
        (self._budgeted.add if new and new.has_budget else self._budgeted.discard)(node)
        is_hard = new is not None and new.has_hard_budget
        (self._hard_budgeted.add if is_hard else self._hard_budgeted.discard)(node)
        (self._shared.add if new and new.shared_since_ms else self._shared.discard)(node)
        (self._by_region.add if new and new.shares_by_region else self._by_region.discard)(node)
        (self._with_hosts.add if new and new.hosts else self._with_hosts.discard)(node)
        (self._watched.add if new and new.alert_after_s else self._watched.discard)(node)
        has_rules = new and (new.is_plan or new.gates) and (new.is_open or not new.is_task)
        (self._with_rules.add if has_rules else self._with_rules.discard)(node)

    def budgeted(self) -> list[WorknodeId]:
        """Return the unarchived items on which a budget has been set, except finished tasks."""
        self._tasks.refresh()
        return sorted(filter(self._is_live, self._budgeted))

    def budgeted_in_use(self) -> set[WorknodeId]:
        """Return the items with a budget that are claimed, or lie above a claimed task."""
        claimed = set(self._tasks.claims.tasks(None))
        parents = {self._rows[task].parent for task in claimed}
        above = {it for parent in parents if parent for it in lineage(self._tasks.store, parent)}
        return self._budgeted & (claimed | above)

    def hard_budgeted(self) -> Iterator[WorknodeId]:
        """Yield those of `budgeted` whose own budget is hard, in any order."""
        self._tasks.refresh()
        return filter(self._is_live, self._hard_budgeted)

    def _is_live(self, item: WorknodeId) -> bool:
        row = self._rows[item]
        return (row.is_open or not row.is_task) and self._tasks.store.is_in_tree(item)

    def watched(self) -> list[WorknodeId]:
        """Return the unarchived swarms with `alert_after`."""
        self._tasks.refresh()
        return sorted(filter(self._tasks.store.is_in_tree, self._watched))

    def has_shared_swarms(self) -> bool:
        """Return whether an unarchived swarm has `when_apart=share`."""
        self._tasks.refresh()
        return any(map(self._tasks.store.is_in_tree, self._shared))

    def shared_since_ms(self, items: Iterable[WorknodeId]) -> int | None:
        """Return since when one of *items* has had `when_apart=share`; None if none has."""
        times = (self._rows[at].shared_since_ms or 0 for at in self._shared.intersection(items))
        return min(times, default=None)

    @property
    def names_hosts(self) -> bool:
        """Whether any swarm named hosts at the last refresh. Cost: O(1)."""
        return bool(self._with_hosts)

    def named_hosts(self) -> dict[WorknodeId, Hosts]:
        """Return the hosts of each unarchived swarm that names some, whatever its `when_apart`."""
        self._tasks.refresh()
        swarms = sorted(filter(self._tasks.store.is_in_tree, self._with_hosts))
        return {swarm: hosts for swarm in swarms if (hosts := self._rows[swarm].hosts)}

    def host_lists(self) -> set[Hosts]:
        """Return the lists whose majority decides where tasks run."""
        return {hosts for swarm, hosts in self.named_hosts().items() if swarm in self._shared}

    def hosts_of(self, lineage: Iterable[WorknodeId]) -> Hosts | None:
        """Return the first list of hosts in *lineage* whose majority decides where tasks run."""
        for item in lineage if self._with_hosts else ():
            if item in self._with_hosts and item in self._shared:
                return self._rows[item].hosts
        return None

    def has_shares_without_majority(self) -> bool:
        """Return whether an unarchived swarm has `when_apart=share`, but names no hosts."""
        self._tasks.refresh()
        return any(map(self._tasks.store.is_in_tree, self._shared - self._with_hosts))

    def has_shares_by_region(self) -> bool:
        """Return whether an unarchived swarm has `share_by=region`."""
        self._tasks.refresh()
        return any(map(self._tasks.store.is_in_tree, self._by_region))

    def is_shared_by_region(self, task: WorknodeId) -> bool:
        """Return whether both `when_apart=share` and `share_by=region` are set above *task*."""
        if not self._by_region:
            return False
        above = {*ancestors_of(self._tasks.store, task)}
        return not (above.isdisjoint(self._by_region) or above.isdisjoint(self._shared))

    def with_rules(self) -> list[WorknodeId]:
        """Return the plans, and the items that have or had a gate, except finished tasks."""
        self._tasks.refresh()
        return sorted(self._with_rules)
