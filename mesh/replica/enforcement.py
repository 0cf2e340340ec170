"""
Gate enforcement on the replica: a result that bypassed a gate stays in review.

A node refuses to write such a result, but an old log may have one, and a custom program can sign
one. Every replica therefore derives the outcome from the log, as a function that converges:

- Only gates marked `enforced` count, and only for work that causally follows the gate's definition.
- The task's position is taken as of that work, so a later move changes nothing.
- A gate's `where` counts only if the fields that it reads have not changed since. A later edit can
  thus never reopen finished work.
"""

from __future__ import annotations

from functools import partial

from capability.data_body import parse_op
from capability.ids import WorknodeId
from crdt.cells import Dot, dot_entry
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.errors import LocalError, NotHereYet
from mesh.replica.replica import Replica
from mesh.replica.state.causality import seen_before
from mesh.worknode.decisions.approval import unmet_gates
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.items.predicate import Predicate
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import LazyView, Views
from mesh.worknode.lifecycle.gates import Gate

#: Names in a condition whose value can change without a write to the task's own field.
_UNSTABLE = frozenset({"path", "short", "children", "updated", "updated_by", "status", "stage"})


@define(eq=False)
class Enforcement:
    """Finds completed tasks that lack an approval which a gate requires."""

    replica: Replica
    #: Tasks whose answer depends on entries that have not arrived, and the log's size at the time.
    _undecided: dict[WorknodeId, int] = field(factory=dict)

    def is_unapproved(self, task_id: WorknodeId) -> bool:
        """Whether a task marked `completed` lacks a required approval, and so stays in review."""
        unmet = unmet_gates(self.replica.store, task_id)
        return unmet is not None and any(
            self._applies(gate, task_id, unmet.hlc, unmet.dot) for gate in unmet.gates
        )

    def stale(self) -> list[WorknodeId]:
        """Return, once, the undecided tasks to check again because more entries have arrived."""
        if not self._undecided:
            return []
        size = self._log_size()
        tasks = [task for task, asked_at in self._undecided.items() if asked_at != size]
        for task in tasks:
            del self._undecided[task]
        return tasks

    def _log_size(self) -> int:
        if self.replica.entry_store.is_behind:
            return -1
        return len(self.replica.table.hlcs) - (self.replica.writer.group is not None)

    def _applies(self, gate: Gate, task_id: WorknodeId, hlc: int, dot: Dot) -> bool:
        try:
            applies = self._matches(gate, task_id, hlc) and seen_before(
                self.replica.entry_store, dot_entry(dot), dot_entry(gate.dot)
            )
        except NotHereYet:
            applies = None
        if applies is None:
            self._undecided[task_id] = self._log_size()
        # Until the log decides, do not free dependants on a result that may lack approval.
        return applies is not False

    def _matches(self, gate: Gate, task_id: WorknodeId, hlc: int) -> bool:
        condition = gate.rules.get("where")
        replica = self.replica
        if not condition:
            return True
        registry = KindRegistry.from_store(replica.store)
        try:
            parsing = ParseContext(registry, milliseconds(hlc), find=partial(resolve, replica))
            predicate = Predicate(str(condition), parsing)
        except LocalError:
            return False
        return (
            _UNSTABLE.isdisjoint(predicate.names)
            and predicate(LazyView(Views(replica, registry), task_id))
            and predicate.names.isdisjoint(self._written_after(task_id, hlc))
        )

    def _written_after(self, task_id: WorknodeId, hlc: int) -> set[str]:
        """Return the fields written after *hlc*, from the log, since sets forget removals."""
        entry_store = self.replica.entry_store
        names = set[str]()
        for n in entry_store.touching(task_id):
            data = (
                entry_store.data_at(n)
                if entry_store.table.hlcs[n] > hlc and entry_store.table.should_apply(n)
                else None
            )
            for index in range(len(data.ops)) if data else ():
                op = data and parse_op(data, index)
                if op and op.node == task_id:
                    names.add(getattr(op.payload, "name", ""))
        return names
