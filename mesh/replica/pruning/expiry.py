"""Whether one item is over and old enough to go, whatever other items need. In doubt it stays."""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from enum import StrEnum
from typing import Final

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_SELF
from crdt.cells import SET
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.replica.pruning.choice import Choice, is_task
from mesh.replica.pruning.departed import has_expired
from mesh.replica.replica import Replica
from mesh.worknode.backlog.task import row_of
from mesh.worknode.decisions import stops
from mesh.worknode.decisions.approval import unmet_gates
from mesh.worknode.items.declared import has_succeeded_hook
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.markers import marker_kind
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs import files
from mesh.worknode.resumption.pruned import needs_review
from mesh.worknode.resumption.task_messages import RECIPIENTS
from mesh.worknode.state.record import CLAIMABLE, STUB
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.folders import EVENTS, scope_of_folder
from mesh.worknode.system.node_profile import has_left, is_restricted, machine_of, profile_id

DISCONNECTED: Final = "disconnected"
#: Kinds that are part of the task above them.
_PARTS: Final = frozenset({"result", files.KIND, "folder", "plan"})
#: Kinds that outlast the archiving of an ancestor.
_LASTING: Final = frozenset({"decision", "issue", "document", "report", "trigger"})
_CANCELLATIONS: Final = (stops.Cancelled, stops.CancelledGoal)


class Stays(StrEnum):
    """Why an item stays."""

    RECENT = "recent"
    OPEN = "open"
    FAILED = "failed"
    NEEDS_PERSON = "needs_person"
    #: It is no work, and so has no end: a project, a decision, a trigger.
    LASTING = "lasting"
    #: Something that stays needs it.
    NEEDED = "needed"


@frozen
class Expiry:
    """
    The rules for single items.

    Attributes:
        choice: The floors and the horizon.
        before_ms: An item that has changed since stays.
        is_named: Whether these are the rules below an archived item that a person has named.
        late: The items with earlier changes that arrived since *before_ms*.
    """

    replica: Replica
    choice: Choice
    before_ms: int
    is_named: bool = False
    late: AbstractSet[WorknodeId] = frozenset()

    def stays(self, item: WorknodeId) -> Stays | None:
        """Return why *item* stays; None if it may go."""
        store = self.replica.store
        if not store.exists(item):
            return Stays.LASTING
        if self._is_recent(item):
            return Stays.RECENT
        kind = kind_of(store, item)
        above = list(ancestors_of(store, item))
        if kind == "agent" and (machine := machine_of(store, item)) is not None:
            return None if self._has_ended(item, machine, above) else Stays.LASTING
        if kind in CLAIMABLE and store.task_state(item).holder is not None:
            return Stays.OPEN
        if TRASH in above:
            return self._archived(item, kind, top=[item, *above][-2])
        if self.is_named:
            # It was restored meanwhile.
            return Stays.RECENT
        if kind in CLAIMABLE:
            return _task_stays(store, item)
        return None if self._is_over(item, kind, above) else Stays.LASTING

    def _is_recent(self, item: WorknodeId) -> bool:
        changed_ms = milliseconds(self.replica.store.worknodes[item].updated[0])
        is_new = changed_ms >= self.before_ms or item in self.late
        return is_new or self.replica.pending.touches(item)

    def _archived(self, item: WorknodeId, kind: str, *, top: WorknodeId) -> Stays | None:
        store = self.replica.store
        if self._is_recent(top):
            return Stays.RECENT
        if self.is_named:
            return None
        if any(isinstance(it, stops.Paused | stops.Braked) for it in stops.standing(store, item)):
            return Stays.NEEDS_PERSON
        if item == top:
            return None
        file = files.file_record(store, item)
        if kind in _LASTING or (file is not None and file.is_pinned and not file.is_deleted):
            return Stays.LASTING
        row = row_of(store, item)
        return Stays.NEEDS_PERSON if row is not None and row.parked is not None else None

    def _has_ended(self, agent: WorknodeId, machine: NodeKey, above: list[WorknodeId]) -> bool:
        store = self.replica.store
        ledger = self.replica.entry_store.ledger
        if has_expired(ledger, self.choice, machine):
            return True
        if agent == profile_id(store, machine):
            # A former member's profile must not keep the project that it was invited for.
            is_stranded = TRASH in above and is_restricted(store, machine)
            return is_stranded and not ledger.is_member(machine)
        if TRASH in above or has_left(store, machine) or not ledger.is_member(machine):
            return True
        fields = read_fields(self.replica, agent)
        is_registered = any(ns == NS_PLAIN and name != "title" for ns, name, _ in fields.cells)
        return fields.register(*STATUS) == DISCONNECTED and not is_registered

    def _is_over(self, item: WorknodeId, kind: str, above: list[WorknodeId]) -> bool:
        store = self.replica.store
        fields = read_fields(self.replica, item)
        file = files.file_record(store, item)
        if file is not None and (file.is_pinned or file.is_deleted):
            return file.is_deleted
        if kind in _PARTS or marker_kind(store, item):
            is_part = any(is_task(store, it) or kind_of(store, it) == STUB for it in above)
            return is_part and not stops.standing(store, item)
        if kind == STUB:
            return not needs_review(store, item)
        if kind == "alert":
            return fields.register(*STATUS) == "over"
        if kind == "message":
            addresses = [id_bytes(str(it)) for it in fields.members(NS_PLAIN, RECIPIENTS, SET)]
            is_to_tasks = bool(addresses) and all(it and is_task(store, it) for it in addresses)
            # Such a message stays as long as its task or its alert.
            is_part = is_to_tasks or kind_of(store, above[0]) == "alert"
            return is_part or fields.register(*STATUS) == "read"
        if kind == "process":
            return is_firing(self.replica, item) and fields.register(NS_SELF, "status") == "stopped"
        return kind == "report" and scope_of_folder(store, above[0], EVENTS) is not None


def _task_stays(store: Store, task: WorknodeId) -> Stays | None:
    row = row_of(store, task)
    assert row is not None
    if row.status not in ENDED:
        return Stays.OPEN
    # A check that has failed has returned its delivery, and needs no person. Nor does a task that
    # its `on_failure` has undone.
    has_failed = row.is_open and row.parked is None
    if has_failed and checked_task(store, task) is None and not has_succeeded_hook(store, task):
        return Stays.FAILED
    is_stopped = not all(isinstance(stop, _CANCELLATIONS) for stop in row.stops)
    if is_stopped or row.parked is not None:
        return Stays.NEEDS_PERSON
    if row.status == "completed" and unmet_gates(store, task) is not None:
        return Stays.NEEDS_PERSON
    # After a race, members judge by the replayed status until the reconciler has repaired it.
    replayed = status_of(store.worknodes[task], store.task_state(task))
    return None if replayed in ENDED else Stays.OPEN


def is_firing(replica: Replica, process: WorknodeId) -> bool:
    """Whether a trigger started the process. Its record keeps the trigger from firing again."""
    title = read_fields(replica, process).register(NS_PLAIN, "title")
    return str(title).startswith("trigger-")
