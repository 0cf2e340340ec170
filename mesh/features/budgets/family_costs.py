"""
What the children of a task have cost, for the limit `per_task`.

Each start and each report of a child asks for that sum, so adding it up each time would cost the
square of the children. The sums of recent families are kept, and follow the store's changes.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.features.agents.usage import counted_runs
from mesh.features.budgets.running_totals import unlogged
from mesh.node.node import Node
from mesh.worknode.items.task_families import members_below, payer_of, with_payers
from mesh.worknode.resumption.made_tasks import has_mapped
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.state.change_feed import ChangeFeed

#: More than the parents that one node's workers can run. A guess.
FAMILIES_MAX: Final = 4_096


@define(eq=False)
class _Sum:
    """The logged cost of the runs that the members below one task or part began after a time."""

    since_hlc: int
    micros: int = 0
    by_member: dict[WorknodeId, int] = field(factory=dict)
    #: Whether a task may have joined the family since its members were listed.
    may_lack_members: bool = True

    def read(self, node: Node, member: WorknodeId) -> None:
        runs = (it for it in counted_runs(node.replica, member) if it.claim.hlc > self.since_hlc)
        micros = sum(run.reported.charged_micros for run in runs)
        self.micros += micros - self.by_member.get(member, 0)
        self.by_member[member] = micros


@define(eq=False)
class FamilyCosts:
    """One node's sums, by the address and then by the task or part that has made the children."""

    _sums: dict[WorknodeId, dict[WorknodeId, _Sum]] = field(factory=dict)
    _feed: ChangeFeed = field(factory=ChangeFeed)
    _evicted: int = 0

    def below(self, node: Node, task: WorknodeId, since_hlc: int) -> int:
        """Return the microdollars of a task's children and theirs, in runs since *since_hlc*."""
        store = node.replica.store
        if (record := store.worknodes.get(task)) is None or not has_mapped(record):
            return 0
        self._follow_changes(node)
        address = address_of(store, task)
        known = self._sums.get(address, {}).get(task)
        if known is None or known.since_hlc != since_hlc:
            known = _Sum(since_hlc)
        put_newest(self._sums, address, {task: known}, FAMILIES_MAX)
        if known.may_lack_members:
            known.may_lack_members = False
            for member in members_below(store, [task]):
                if member not in known.by_member:
                    known.read(node, member)
        running = (it for it in unlogged(node) if it.task in known.by_member)
        return known.micros + sum(it.cost_micros for it in running)

    def _follow_changes(self, node: Node) -> None:
        store = node.replica.store
        # The feed drops the changes of evicted tasks.
        evicted = len(store.worknodes.finished)
        if self._feed.attach(store, rarely=True) or evicted != self._evicted:
            self._evicted = evicted
            self._sums.clear()
        for item in self._feed.changed if self._sums else ():
            for payer in with_payers(store, payer_of(store, item)):
                for known in self._sums.get(payer, {}).values():
                    if item in known.by_member:
                        known.read(node, item)
                    else:
                        known.may_lack_members = True
        self._feed.changed.clear()
