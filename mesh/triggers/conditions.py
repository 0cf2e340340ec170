"""A per-step cache of the item views on which controllers evaluate conditions."""

from __future__ import annotations

from functools import partial

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.triggers.control import View
from mesh.triggers.trigger import Trigger, names_stage
from mesh.worknode.backlog.task import row_of
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.items.predicate import Predicate
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import LazyView, Views, kind_of
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.dates import zone_of
from mesh.worknode.syntax.text import Json


@define
class ConditionEvaluator:
    """Evaluates triggers' conditions on items. It caches, so each pass needs a new one."""

    view: View
    wall_ms: int
    _views: Views = field(init=False)
    #: The views for the time before a stored trigger began to read stages.
    _views_without_stage: Views = field(init=False)
    _registry: KindRegistry = field(init=False)
    _predicates: dict[WorknodeId, Predicate] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        replica = self.view.replica
        self._registry = KindRegistry.from_store(replica.store)
        stage_of = partial(self.view.backlog.stage, now_ms=self.wall_ms)
        self._views = Views(replica, registry=self._registry, stage_of=stage_of)
        self._views_without_stage = Views(replica, registry=self._registry)

    def matches(self, trigger: Trigger, node: WorknodeId, event_ms: int) -> bool:
        """
        Whether an item matches the trigger's filter, for an event at *event_ms*.

        Raises:
            UsageError: The filter is invalid.
        """
        if not trigger.condition:
            return True
        since_ms = trigger.stages_since_ms
        has_stage = since_ms is not None and since_ms <= event_ms
        views = self._views if has_stage else self._views_without_stage
        return self._predicate(trigger)(with_failures(views, node))

    def reads_stage(self, trigger: Trigger, node: WorknodeId) -> bool:
        """Whether the trigger's filter reads the stage of a task, rather than a user's field."""
        if not names_stage(trigger.condition):
            return False
        if kind_of(self.view.replica.store, node) not in CLAIMABLE:
            return False
        if any(kind.field("stage") for kind in self._registry.kinds.values()):
            return False
        has_own_field = LazyView(self._views, node)["fields"].get("stage")
        return not has_own_field and "stage" in self._predicate(trigger).names

    def _predicate(self, trigger: Trigger) -> Predicate:
        predicate = self._predicates.get(trigger.node)
        if predicate is None:
            find = partial(resolve, self.view.replica)
            parsing = ParseContext(self._registry, self.wall_ms, zone_of(trigger.zone), find)
            predicate = self._predicates[trigger.node] = Predicate(
                trigger.condition, parsing, trigger.has_stage_words
            )
        return predicate


def with_failures(views: Views, node: WorknodeId) -> dict[str, Json]:
    """
    Return an item's JSON document with an added `failures` field for trigger conditions.

    It counts the task's failed attempts since it was last requeued by hand.
    """
    view = views.view(node)
    store = views.replica.store
    failures = store.task_state(current_part(store, node)).failures
    return {**view, "fields": {**view["fields"], "failures": failures}}


def is_open(store: Store, node: WorknodeId) -> bool:
    """Whether an item is unfinished. One that is not a task and has no status always is."""
    row = row_of(store, node)
    return row is not None and (row.is_open or not (row.is_task or row.status))


def is_open_task(store: Store, node: WorknodeId) -> bool:
    """Whether *node* is an unfinished task."""
    return kind_of(store, node) in CLAIMABLE and is_open(store, node)
