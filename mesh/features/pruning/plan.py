"""The plan of a pruning: the policy's selection, and what only features know."""

from __future__ import annotations

from collections.abc import Generator
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Final

from attrs import evolve

from capability.ids import CLASS_SHARED, TRASH, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from crdt.classes import define, field, frozen
from crdt.hlc import milliseconds
from mesh.features.budgets import pruned_spending
from mesh.features.files.retention import KEEP, is_live
from mesh.features.landing import changed_checks
from mesh.features.policy.plans import plan_at
from mesh.features.pruning import erasures, members
from mesh.features.reporting.finished.incidents import needs_person
from mesh.features.reporting.waiting.unknown_calls import is_undone
from mesh.node.node import Node
from mesh.replica.pruning.choice import Choice, is_task
from mesh.replica.pruning.compose import Composed, compose
from mesh.replica.pruning.expiry import Stays
from mesh.replica.pruning.policy import Named, Selection, select
from mesh.replica.replica import Replica
from mesh.triggers import pruned_activity
from mesh.triggers.due import is_hook_owed
from mesh.worknode.backlog.endings import Left
from mesh.worknode.items.declared import has_succeeded_hook
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup import reading
from mesh.worknode.lookup.names import ancestors_of, is_archived, title_of
from mesh.worknode.lookup.reading import register
from mesh.worknode.outputs.files import FileRecord, file_record
from mesh.worknode.resumption.pruned import PRUNED_AT_NOTE, pruned_before_encryption_ms
from mesh.worknode.state.task_state import COMPLETED
from mesh.worknode.swarms.tenants import is_removed_tenant, tenant_id
from mesh.worknode.syntax.redaction import secrets_of

_NOTE_PARTS: Final = {
    pruned_spending.NOTE: pruned_spending.spending_parts,
    pruned_activity.NOTE: pruned_activity.activity_parts,
}


@frozen
class Plan:
    """A pruning that is not signed yet."""

    selection: Selection
    composed: Composed

    @property
    def is_empty(self) -> bool:
        """Whether it is not worth a rewrite of every member's database."""
        composed = self.composed
        return not (composed.choice.items or composed.erased or composed.manifest.departed)


def plan(
    node: Node, before_ms: int | None, subtree: WorknodeId | None
) -> Generator[None, None, Plan]:
    """
    Work out a pruning, in steps for `Pruner.work`. It changes nothing.

    It removes *subtree*, or else the work that ended before *before_ms*, if that is given. Every
    pruning also takes the erasures that wait.
    """
    named = Named(erasures.due(node), node.now().wall_ms + 1)
    if before_ms is None:
        selection = yield from select(node.replica, None, named=named)
    elif subtree is None:
        awaiting = {*node.astray.find(), *changed_checks.unanswered(node.replica)}
        objection = partial(_objection, node, awaiting, _Phases(node.replica))
        absent = members.absent(node)
        selection = yield from select(
            node.replica, before_ms, named=named, objection=objection, absent=absent
        )
    else:
        named = Named({subtree, *named.items}, before_ms)
        selection = yield from select(node.replica, None, named=named)
    choice = evolve(selection.choice, secrets=tuple(secrets_of(node.replica)))
    return Plan(selection, (yield from composed_with_notes(node, choice)))


def composed_with_notes(
    node: Node, choice: Choice, *, only_encrypts: bool = False
) -> Generator[None, None, Composed]:
    from mesh.features.imports.identity import spent_imports  # noqa: PLC0415 - few nodes prune

    notes = yield from pruned_spending.spending_notes(
        node.replica, choice.floors, choice.items, node.now().wall_ms
    )
    notes |= yield from pruned_activity.activity_notes(node.replica, choice.items)
    keys = choice.keys | (yield from spent_imports(node.replica, choice.items))
    keys |= yield from spent_tenants(node.replica, choice.items)
    choice = evolve(choice, notes=notes, keys=keys, sighted=node.astray.entries())
    if node.replica.entry_store.keychain.is_on:
        parts = {name: _NOTE_PARTS[name](note) for name, note in notes.items()}
        pruned_at = b"%d" % last_pruned_ms(node) if only_encrypts else b""
        parts[PRUNED_AT_NOTE] = [(node.replica.store.root, pruned_at)]
        choice = evolve(choice, note_parts=parts)
    return (yield from compose(node.replica.entry_store, choice))


def last_pruned_ms(node: Node) -> int:
    """Return the time of the last pruning that did more than encrypt; 0 if there was none."""
    if (at_ms := pruned_before_encryption_ms(node.replica.store)) is not None:
        return at_ms
    return node.prunings.own.at_ms if node.prunings.own else 0


def _objection(
    node: Node, awaiting: set[WorknodeId], phases: _Phases, item: WorknodeId
) -> Stays | None:
    """Keep what `mesh report` still asks a person to look at, and files that are still wanted."""
    store = node.replica.store
    if awaiting and not awaiting.isdisjoint(lineage(store, item)):
        return Stays.NEEDS_PERSON
    age_ms = node.now().wall_ms - milliseconds(store.worknodes[item].updated[0])
    if is_task(store, item) and needs_person(node, item, age_ms):
        return Stays.NEEDS_PERSON
    if has_succeeded_hook(store, item) and not is_undone(node, item):
        return Stays.NEEDS_PERSON
    if phases.keeps(item) or _has_needed_rest(node, item) or _awaits_on_failure(node, item):
        return Stays.NEEDED
    file = file_record(store, item)
    return Stays.LASTING if file is not None and _is_wanted(node, file) else None


def _has_needed_rest(node: Node, item: WorknodeId) -> bool:
    """A run that goes on learns of the pruning, so it keeps its task only for a lock."""
    tasks = node.tasks
    if (rest := tasks.rest_of(item, node.now().wall_ms)) is None:
        return False
    return rest.kind is not Left.RUN or tasks.locks.has_lock(item)


def _awaits_on_failure(node: Node, item: WorknodeId) -> bool:
    """Whether *item* still lacks its task of `on_failure`. Once created, that task keeps *item*."""
    store = node.replica.store
    lacks_result = is_task(store, item) and store.task_state(item).status != COMPLETED
    return lacks_result and is_hook_owed(node.replica, node.tasks, item, node.now().wall_ms)


def _is_wanted(node: Node, file: FileRecord) -> bool:
    """Whether a person has chosen its period, or it may be the only copy of a finished change."""
    store = node.replica.store
    has_period = any(register(node.replica, it, NS_PLAIN, KEEP) for it in lineage(store, file.id))
    history = history_of(store, file.owner) if file.role in {"bundle", "patch"} else None
    is_unlanded = history is not None and history.completion is not None and not history.landing
    return (has_period or is_unlanded) and is_live(node, file)


# -- the names of tenants -------------------------------------------------------------------------
# The keys by which a pruned tenant's name stays spent.


def spent_tenants(
    replica: Replica, gone: AbstractSet[WorknodeId]
) -> Generator[None, None, set[WorknodeId]]:
    """Return the keys that would create the tenants among *gone* again, by name or by `--key`."""
    store = replica.store
    keys = set()
    for item in sorted(filter(gone.__contains__, store.tree.family(TRASH))):
        if is_removed_tenant(store, item):
            # If a tenant was adopted or renamed, its name gives another id than its own. Spend
            # both.
            named = tenant_id(lineage(store, item)[1], title_of(replica, item))
            if named not in store.origins:
                keys.add(named)
            if store.origins[item].key_class == CLASS_SHARED:
                keys.add(item)
        yield
    return keys


@define
class _Phases:
    """
    For one pruning: the phases that have no staying task yet, by the subtree of their plan.

    A phase without tasks counts as unfinished, so an automatic plan keeps one of each.
    """

    replica: Replica
    _lacking: dict[WorknodeId, set[str]] = field(factory=dict)

    def keeps(self, item: WorknodeId) -> bool:
        """Return whether *item* is the first task of some phase to be asked about."""
        store = self.replica.store
        is_first = False
        labels = set(map(str, reading.members(self.replica, item, NS_PLAIN, "labels", SET)))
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
