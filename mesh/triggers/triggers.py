"""
The trigger controller: follows the store and returns the firings that are due.

Firings are a function of the replica and the time, and have no stored state: a firing is done once
its items exist. A restart therefore loses nothing, and firings on both sides of a partition
merge into one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from crdt.hlc import milliseconds, pack
from mesh.core.inputs import Now
from mesh.core.writes import AddToSet
from mesh.triggers.agenda import NO_WORKNODE, Agenda, Item
from mesh.triggers.conditions import ConditionEvaluator, is_open, is_open_task
from mesh.triggers.control import Action, View, describe_error, stagger_ms
from mesh.triggers.cron import next_firing
from mesh.triggers.due import due_causes, failure_cause, lacking_effects
from mesh.triggers.effects import Cause, generation_of, is_created_by, key_of
from mesh.triggers.failures import EndingSwarms
from mesh.triggers.goals import goal_causes
from mesh.triggers.pruned_activity import pruned_activity_ms
from mesh.triggers.stages import StageFollower, next_stage_ms, stage_changed_ms
from mesh.triggers.trigger import KIND, STAGES_SINCE, Trigger, names_stage, read_trigger
from mesh.worknode.decisions.oversight import CREATE_OVERSIGHT
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.markers import OF_RESTART, marker_kind
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.lookup.unfinished import unfinished_below
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import COMPLETED, FREE, is_status_change
from mesh.worknode.syntax.text import id_text

#: Active triggers per mesh that watch items. Further ones do not fire. Schedules do not count.
TRIGGERS_MAX: Final = 1_024
#: Items examined per step (about 20 ms), so that other work is not starved.
EVALUATIONS_MAX: Final = 200
#: Actions per step. Each one costs a commit.
ACTIONS_MAX: Final = 50
#: After start-up or sleep, a node waits this long to learn what other nodes have done.
SETTLE_MS: Final = 10_000
#: A longer gap between two steps means that the node slept or its clock was set. A busy machine may
#: stall for several seconds, which must not count as sleep.
GAP_MS_MAX: Final = 30_000
#: Delay before a failed action is retried.
RETRY_MS: Final = 60_000
#: The longest chain of triggers that fire on each other's output.
GENERATIONS_MAX: Final = 8
#: Firings of one trigger per minute on one node that start a program, or are caused by what another
#: trigger created. Either can feed itself. Further firings wait. A guess.
CHAINED_PER_MINUTE_MAX: Final = 30
_MINUTE_MS: Final = 60_000


@define(eq=False)
class Triggers:
    """The controller that watches a replica's changes and the clock, and fires triggers."""

    store: Store
    known: dict[WorknodeId, Trigger] = field(factory=dict)
    #: Those of them that are no schedules. A schedule costs nothing between its times.
    _watchers: dict[WorknodeId, Trigger] = field(factory=dict)
    _agenda: Agenda = field(factory=Agenda)
    _changed: set[WorknodeId] = field(init=False, repr=False)
    #: Changed items that triggers may be watching.
    _candidates: set[WorknodeId] = field(factory=set, repr=False)
    #: Evicted tasks that have not been candidates yet. There may be too many to queue at once.
    _history: Iterator[WorknodeId] | None = field(default=None, repr=False)
    #: For each idle trigger, when a task in its subtree last changed.
    _last_activity_ms: dict[WorknodeId, int] = field(factory=dict)
    #: The times of each trigger's latest rate-limited firings.
    _fired: dict[WorknodeId, deque[int]] = field(factory=dict)
    #: Active tasks that delay the next task of a trigger without overlaps, and that trigger's item.
    _awaited: dict[WorknodeId, Item] = field(factory=dict)
    _stages: StageFollower = field(factory=StageFollower, repr=False)
    _ending_swarms: EndingSwarms = field(factory=EndingSwarms, repr=False)
    #: When this node first saw each stored trigger on `stage` that lacks `STAGES_SINCE`.
    _first_seen_ms: dict[WorknodeId, int] = field(factory=dict)
    _last_step_ms: int = 0
    _resumed_ms: int = 0
    _evaluator: ConditionEvaluator = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()
        self._changed.update(self.store.unfinished())

    @property
    def deadline_ms(self) -> int | None:
        """When triggers next need evaluating, in ms; 0 if changed items await processing."""
        return 0 if self._changed or self._candidates or self._history else self._agenda.next_ms

    def decide(self, view: View, now: Now) -> list[Action]:
        """Return the actions of the triggers that are due, unless a node has already run them."""
        wall_ms = now.wall_ms
        if not 0 <= wall_ms - self._last_step_ms <= GAP_MS_MAX:
            self._resumed_ms = wall_ms
            for node in self.known:
                self._agenda.put((node, NO_WORKNODE), wall_ms)
        self._last_step_ms = wall_ms
        self.store.tree  # noqa: B018 - reading it applies queued moves
        if self.deadline_ms is None or self.deadline_ms > wall_ms:
            return []
        self._evaluator = ConditionEvaluator(view, wall_ms)
        self._load_changed(wall_ms)
        self._schedule_watchers(wall_ms)
        actions: list[Action] = []
        for _ in range(EVALUATIONS_MAX):
            item = self._agenda.take(wall_ms) if len(actions) < ACTIONS_MAX else None
            if item is None:
                break
            trigger = self.known.get(item[0])
            if trigger is not None and not is_archived(self.store, trigger.node):
                actions += self._evaluate(trigger, item)
        return actions

    # -- following ------------------------------------------------------------------------------

    def _load_changed(self, wall_ms: int) -> None:
        """Reload the triggers that have changed, and queue other changed items for matching."""
        is_watched = bool(self._watchers)
        are_stages_watched = any(names_stage(it.condition) for it in self._watchers.values())
        has_hooks = any(it.hooked_handler for it in self._watchers.values())
        backlog = self._evaluator.view.backlog
        for _ in range(min(len(self._changed), 10 * EVALUATIONS_MAX)):
            node = self._changed.pop()
            if self._awaited and (item := self._awaited.pop(address_of(self.store, node), None)):
                self._agenda.put(item, wall_ms)
            if kind_of(self.store, node) != KIND:
                if is_watched:
                    self._candidates.add(node)
                if are_stages_watched:
                    self._candidates.update(self._stages.affected(backlog, node))
                if has_hooks:
                    self._candidates.update(self._ending_swarms.affected(backlog, node))
                continue
            trigger = read_trigger(self._evaluator.view.replica, node)
            if trigger == self.known.get(node):
                continue
            self.known.pop(node, None)
            self._watchers.pop(node, None)
            self._last_activity_ms.pop(node, None)
            self._fired.pop(node, None)
            if trigger is None or (trigger.type != "cron" and len(self._watchers) >= TRIGGERS_MAX):
                continue
            self.known[node] = trigger
            self._agenda.put((node, NO_WORKNODE), wall_ms)
            if trigger.type != "cron":
                self._watchers[node] = trigger
                is_watched = True
                self._examine_all()

    def _examine_all(self) -> None:
        """
        Queue every item for matching against triggers, except long-finished tasks.

        Tasks evicted to disk are skipped if they last changed before all triggers were defined.
        """
        records = self.store.worknodes
        self._candidates.update(records.resident())
        # Deadlines concern only open tasks.
        starts = [one.since_ms for one in self._watchers.values() if one.type in {"event", "idle"}]
        if starts and records.finished:
            self._history = records.finished.changed_since(pack(max(0, min(starts)), 0))

    def _schedule_watchers(self, wall_ms: int) -> None:
        """Schedule an evaluation of each trigger whose subtree contains a changed item."""
        if self._changed:
            return
        # An emptied set keeps its memory until it is cleared.
        self._changed.clear()
        due_ms = self._agenda.next_ms
        if self._history and not self._candidates and (due_ms is None or due_ms > wall_ms):
            self._candidates.update(islice(self._history, EVALUATIONS_MAX))
            self._history = self._history if self._candidates else None
        by_handler = self._watching_by_handler()
        watching = by_handler.pop("", [])
        for _ in range(min(len(self._candidates), EVALUATIONS_MAX)):
            node = self._candidates.pop()
            # A restarted task is one task, so a change of a part counts as a change of its address.
            node = address_of(self.store, node)
            if marker_kind(self.store, node) == OF_RESTART:
                continue
            self._schedule_hooks(by_handler, node, wall_ms)
            ancestors = set(ancestors_of(self.store, node))
            updated_ms = self._updated_ms(node)
            for trigger in watching:
                is_old = trigger.type == "event" and updated_ms < trigger.since_ms
                # A stage can change without a write, so even an old item may come to match.
                if is_old and not names_stage(trigger.condition):
                    continue
                if trigger.place not in ancestors:
                    continue
                if trigger.type == "idle":
                    self._note_work(trigger, node, wall_ms)
                else:
                    self._agenda.put((trigger.node, node), wall_ms)

    def _watching_by_handler(self) -> dict[str, list[Trigger]]:
        """Return the triggers that watch items, by the handler whose `on_failure` they start."""
        found: dict[str, list[Trigger]] = {}
        for trigger in self._watchers.values():
            found.setdefault(trigger.hooked_handler, []).append(trigger)
        return found

    def _schedule_hooks(
        self, by_handler: Mapping[str, list[Trigger]], task: WorknodeId, wall_ms: int
    ) -> None:
        if not by_handler or kind_of(self.store, task) not in CLAIMABLE:
            return
        backlog = self._evaluator.view.backlog
        backlog.refresh()
        row = backlog.row(task)
        if row is None or row.status == COMPLETED or (row.holder is not None and row.is_open):
            return
        for trigger in by_handler.get(row.named_handler, ()):
            if trigger.place in ancestors_of(self.store, task):
                self._agenda.put((trigger.node, task), wall_ms)

    def _note_work(self, trigger: Trigger, node: WorknodeId, wall_ms: int) -> None:
        if kind_of(self.store, node) in CLAIMABLE and not is_created_by(
            self._evaluator.view.replica, node, trigger.node
        ):
            last_ms = max(self._last_activity_ms.get(trigger.node, 0), self._updated_ms(node))
            self._last_activity_ms[trigger.node] = last_ms
            self._agenda.put(
                (trigger.node, NO_WORKNODE), max(last_ms + 1_000 * trigger.span_s, wall_ms)
            )

    def _updated_ms(self, node: WorknodeId) -> int:
        records = map(self.store.worknodes.get, {node, current_part(self.store, node)})
        return max((milliseconds(record.updated[0]) for record in records if record), default=0)

    # -- firing ---------------------------------------------------------------------------------

    def _evaluate(self, trigger: Trigger, item: Item) -> Iterator[Action]:
        try:
            if trigger.type == "cron":
                causes = self._cron_causes(trigger, item)
            elif trigger.type == "idle":
                causes = self._idle_causes(trigger, item)
            elif item[1] and trigger.hooked_handler:
                causes = self._failure_causes(trigger, item)
            elif item[1]:
                causes = self._worknode_causes(trigger, item)
            else:
                yield from self._begin_stages(trigger, item)
                return
            for cause in causes:
                yield from self._fire(trigger, item, cause)
        except Exception as error:  # noqa: BLE001 - invalid data from a member must not stop the node
            yield Action(trigger.node, trigger.place, (), describe_error(error))

    def _begin_stages(self, trigger: Trigger, item: Item) -> Iterator[Action]:
        """For a trigger that an older release has stored, record when it begins to read stages."""
        if trigger.stages_since_ms is not None or not names_stage(trigger.condition):
            self._first_seen_ms.pop(trigger.node, None)
            return
        wall_ms = self._evaluator.wall_ms
        since_ms = self._first_seen_ms.setdefault(trigger.node, wall_ms)
        self._agenda.put(item, wall_ms + RETRY_MS)
        write = AddToSet(trigger.node, NS_PLAIN, STAGES_SINCE, since_ms)
        yield Action(trigger.node, trigger.place, (write,))

    def _fire(self, trigger: Trigger, item: Item, cause: Cause) -> Iterator[Action]:
        """Yield a firing's outstanding actions if it is this node's turn; otherwise reschedule."""
        view = self._evaluator.view
        wall_ms = self._evaluator.wall_ms
        missing, open_task = lacking_effects(view.replica, view.backlog, trigger, cause, wall_ms)
        if open_task is not None:
            self._awaited[open_task] = item
            # Look again later too, since an expiry or the archiving of an ancestor ends the wait
            # without changing the task itself.
            self._agenda.put(item, wall_ms + RETRY_MS)
        if not missing:
            return
        generation = 0 if cause.about is None else generation_of(view.replica, cause.about)
        if generation > GENERATIONS_MAX:
            problem = f"trigger loop: {GENERATIONS_MAX} triggers fired each other in a row"
            yield Action(trigger.node, trigger.place, (), problem)
            return
        since_ms = max(cause.at_ms, self._resumed_ms + SETTLE_MS)
        delay_ms = stagger_ms(view, trigger.node, key_of(trigger, cause, ""))
        for effect in missing:
            # Only this node can start its program, so it need not wait for a turn.
            due_ms = since_ms + (0 if effect.program else delay_ms)
            if wall_ms >= due_ms and (generation or effect.program):
                due_ms = self._reserve(trigger, wall_ms)
            if wall_ms < due_ms:
                self._agenda.put(item, due_ms)
                continue
            self._agenda.put(item, wall_ms + RETRY_MS)
            yield Action(trigger.node, effect.place, effect.writes, program=effect.program)

    def _reserve(self, trigger: Trigger, wall_ms: int) -> int:
        """Count a rate-limited firing and return *wall_ms*, or return when to try again."""
        fired = self._fired.setdefault(trigger.node, deque(maxlen=CHAINED_PER_MINUTE_MAX))
        if len(fired) == fired.maxlen and 0 <= wall_ms - fired[0] < _MINUTE_MS:
            return fired[0] + _MINUTE_MS
        fired.append(wall_ms)
        return wall_ms

    def _cron_causes(self, trigger: Trigger, item: Item) -> Iterator[Cause]:
        wall_ms = self._evaluator.wall_ms
        upcoming = next_firing(trigger.schedule, trigger.zone, wall_ms, trigger.node)
        if upcoming is not None:
            self._agenda.put(item, upcoming.at_ms)
        if CREATE_OVERSIGHT in trigger.action:
            yield from goal_causes(self._evaluator.view.backlog, trigger, wall_ms)
        else:
            yield from due_causes(trigger, wall_ms)

    def _idle_causes(self, trigger: Trigger, item: Item) -> Iterator[Cause]:
        """
        Fire once per period of `span_s` or more in which no task in the subtree has changed.

        The subtree must have open tasks.
        """
        span_ms = 1_000 * max(1, trigger.span_s)
        last_ms = max(self._last_activity_ms.get(trigger.node, 0), trigger.since_ms)
        last_ms = max(last_ms, pruned_activity_ms(self.store, trigger.node))
        if self._evaluator.wall_ms < last_ms + span_ms:
            self._agenda.put(item, last_ms + span_ms)
        elif any(
            is_open_task(self.store, node) for node in unfinished_below(self.store, trigger.place)
        ):
            # Partitions see different last changes, but these usually fall in the same period.
            yield Cause(str(last_ms // span_ms), last_ms + span_ms)

    def _failure_causes(self, trigger: Trigger, item: Item) -> Iterator[Cause]:
        """An expiry writes nothing, so put a task that may expire on the agenda for that time."""
        task = item[1]
        backlog = self._evaluator.view.backlog
        wall_ms = self._evaluator.wall_ms
        if (cause := failure_cause(backlog, trigger, task, wall_ms)) is not None:
            yield cause
        elif (expires_ms := backlog.expires_ms(task) or 0) > wall_ms:
            self._agenda.put(item, expires_ms)

    def _worknode_causes(self, trigger: Trigger, item: Item) -> Iterator[Cause]:
        """Yield the reason, if any, why an event or deadline trigger fires for one item."""
        subject = item[1]
        replica = self._evaluator.view.replica
        if is_created_by(replica, subject, trigger.node) or is_archived(self.store, subject):
            return
        if is_stub(self.store, subject):
            return
        wall_ms = self._evaluator.wall_ms
        backlog = self._evaluator.view.backlog
        reads_stage = self._evaluator.reads_stage(trigger, subject)
        if reads_stage and (next_ms := next_stage_ms(backlog, subject, wall_ms)) is not None:
            self._agenda.put(item, next_ms)
        timing = (
            self._due(trigger, subject)
            if trigger.type == "deadline"
            else self._state_since(trigger, subject, reads_stage=reads_stage)
        )
        if timing is None:
            return
        name, at_ms, since_ms = timing
        if trigger.type == "event":
            at_ms += 1_000 * trigger.span_s
        if since_ms < trigger.since_ms:
            return
        is_match = self._evaluator.matches(trigger, subject, since_ms)
        # A stage may come to match unnoticed, as when a slot of a full swarm becomes free.
        if wall_ms < at_ms and (is_match or reads_stage):
            self._agenda.put(item, at_ms)
        elif is_match:
            yield Cause(f"{id_text(subject)} {name}", at_ms, subject)

    def _due(self, trigger: Trigger, node: WorknodeId) -> tuple[str, int, int] | None:
        """
        Return when a deadline trigger fires for an item; None if it has no open deadline.

        The result is (unique name of the firing, time to fire, deadline), with times in ms.
        """
        if trigger.schedule:
            return self._overrun(trigger, node)
        match read_fields(self._evaluator.view.replica, node).register(NS_PLAIN, "due"):
            case (_, int(due_ms)) if is_open(self.store, node):
                return str(due_ms), due_ms - 1_000 * trigger.span_s, due_ms
        return None

    def _overrun(self, trigger: Trigger, node: WorknodeId) -> tuple[str, int, int] | None:
        """
        Return when a claimed task exceeds its time estimate by the trigger's percentage.

        The result is (unique name of the firing, time to fire, deadline), or None if the task has
        no claim or no estimate. The name differs for each attempt.
        """
        part = current_part(self.store, node)
        claim = self.store.task_state(part).holder
        estimate_s = read_fields(self._evaluator.view.replica, node).register(NS_PLAIN, "estimate")
        if claim is None or type(estimate_s) is not int:
            return None
        percent = 100 + int(trigger.schedule.removesuffix("%"))
        at_ms = milliseconds(claim.hlc) + 10 * estimate_s * percent
        where = "" if part == node else f" of {id_text(part)}"
        return f"attempt {claim.attempt}{where}", at_ms, at_ms

    def _state_since(
        self, trigger: Trigger, node: WorknodeId, *, reads_stage: bool
    ) -> tuple[str, int, int] | None:
        """
        Return an event firing as (key, time to fire, time of the event), like `_due`.

        Both times are that of the item's latest change, in ms, which with *reads_stage* may be a
        change of its stage. The key is how often the item was requeued, so the trigger fires once
        per item, and again after each requeue.
        """
        record = self.store.worknodes.get(node)
        if record is None:
            return None
        resets = sum(is_status_change(step) and step.value in FREE for step in record.steps)
        at_ms = self._updated_ms(node)
        if reads_stage and trigger.stages_since_ms is not None:
            evaluator = self._evaluator
            staged_ms = stage_changed_ms(evaluator.view.backlog, node, evaluator.wall_ms)
            if staged_ms >= trigger.stages_since_ms:
                at_ms = max(at_ms, staged_ms)
        return str(resets), at_ms, at_ms
