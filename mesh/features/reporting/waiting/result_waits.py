"""Why the tasks that a program awaits have not ended, down to what only a person can change."""

from __future__ import annotations

from functools import partial
from typing import Final, NotRequired, TypedDict

from capability.ids import WorknodeId
from mesh.core.durations import span
from mesh.features.agents.claim_views import describe_obstacle, standing_failure
from mesh.features.reporting.waiting.waits import Waits
from mesh.features.runs.takers import Takers
from mesh.features.tasks.batches import values
from mesh.operations.args import ValuesResultsArgs, ValuesWaitsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.swarm.heartbeats import ISOLATED_PERIODS_MIN, MISSED_MIN
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.obstacles import SEARCH_MAX, WaitReason
from mesh.worknode.lifecycle.stage import END_STAGES, Stage
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.syntax.text import id_text

#: These lead to other tasks, one of which may have the real cause.
_BEHIND_OTHERS: Final = frozenset(
    {WaitReason.DEPENDENCIES, WaitReason.SUBTASKS, WaitReason.ANCESTOR}
)
#: Waits that need no attention in a report, but that no worker can end.
_ENDED_BY_A_PERSON: Final = frozenset({"paused", "suspended", "assigned", "untaken", "breakdown"})
_START_A_WORKER: Final = (
    "a worker that is busy or still starting will take it; if there is none, start one: "
    "m.serve(handler, under=SWARM), or mesh work"
)
_HINTS: Final = {
    "budget": "`mesh report` has the amounts; raise it with m.set_budget, or wait",
    "question": "see m.questions(), or: mesh questions",
}


class Cause(TypedDict):
    """
    Why some tasks wait.

    Attributes:
        hint: The next step, if the wait may need a person.
        stuck: The stage of a failed prerequisite or a cancelled ancestor that is the cause.
        since: When the cause began, if that is known. It tells one question from the next.
        is_suspended: Their handlers wait in `task.sleep` or `task.receive`.
    """

    tasks: list[str]
    text: str
    hint: str | None
    stuck: Stage | None
    since: str | None
    is_suspended: NotRequired[bool]


def _cause(
    text: str, hint: str | None = None, stuck: Stage | None = None, since: str | None = None
) -> Cause:
    return {"tasks": [], "text": text, "hint": hint, "stuck": stuck, "since": since}


async def results(context: Context, args: ValuesResultsArgs) -> values.Results:
    return await values.results(context, args, partial(_why, context))


def _why(context: Context, tasks: set[WorknodeId]) -> values.Why:
    """Describe the task that best explains a wait: a running one, else a ready one, else any."""
    backlog = context.node.tasks
    now_ms = context.node.now().wall_ms
    by_stage: dict[Stage | None, WorknodeId] = {}
    for task in sorted(tasks, reverse=True):
        by_stage.setdefault(backlog.stage(task, now_ms), task)
        if Stage.RUNNING in by_stage:
            break
    task = by_stage.get(Stage.RUNNING) or by_stage.get(Stage.READY) or min(tasks)
    cause = _Explainer(context).cause(task)
    return {"text": cause["text"], "hint": cause["hint"]}


async def waits(context: Context, args: ValuesWaitsArgs) -> list[Cause]:
    """Group the tasks by what holds them up, and explain one of each group."""
    node = context.node
    slices = TimeSlices(context.node)
    await refresh_backlog(node, slices)
    explainer = _Explainer(context)
    causes = dict[object, Cause]()
    for name in args["nodes"]:
        task = resolve(node.replica, name)
        if node.tasks.stage(task, node.now().wall_ms) in {None, *END_STAGES.values()}:
            continue
        if (group := explainer.group(task)) not in causes:
            causes[group] = explainer.cause(task)
            if explainer.is_suspended(task):
                causes[group]["is_suspended"] = True
        causes[group]["tasks"].append(id_text(task))
        await slices.next()
    return list(causes.values())


class _Explainer:
    def __init__(self, context: Context) -> None:
        self._node = context.node
        self._now_ms = context.node.now().wall_ms
        self._waits = Waits(context)
        self._takers = Takers(context)

    def group(self, task: WorknodeId) -> object:
        """Return a key that is equal for tasks which wait for the same thing."""
        backlog = self._node.tasks
        obstacle = backlog.waits.obstacle(task, self._now_ms)
        apart = self._waits.apart(task)
        held_by = obstacle and (obstacle.reason, obstacle.on)
        return backlog.links.parent(task), held_by, apart and apart.subject

    def is_suspended(self, task: WorknodeId) -> bool:
        obstacle = self._node.tasks.waits.obstacle(task, self._now_ms)
        return obstacle is not None and obstacle.reason in {
            WaitReason.SLEEPING,
            WaitReason.RECEIVING,
        }

    def cause(self, task: WorknodeId) -> Cause:
        """Explain *task*; by one of the tasks that it waits for, if that needs a person."""
        own = self._own_cause(task)
        short = short_id(self._node.replica, task)
        if own["hint"]:
            return own
        behind = [it for it in map(self._own_cause, self._blockers(task)) if it["hint"]]
        if not behind:
            return own
        first = next((it for it in behind if it["stuck"]), behind[0])
        text = f"{short} waits, because {first['text']}"
        return _cause(text, first["hint"], first["stuck"], first["since"])

    def _blockers(self, task: WorknodeId) -> list[WorknodeId]:
        """Return the tasks that *task* waits for, directly or not, the nearest first."""
        backlog = self._node.tasks
        found = [task]
        seen = {task}
        for waiting in found:
            obstacle = backlog.waits.obstacle(waiting, self._now_ms)
            if obstacle and obstacle.reason in _BEHIND_OTHERS and len(found) < SEARCH_MAX:
                found += [other for other in obstacle.on if other not in seen]
                seen.update(obstacle.on)
        return [other for other in found[1:] if backlog.stage(other, self._now_ms) is not None]

    def _own_cause(self, task: WorknodeId) -> Cause:
        replica = self._node.replica
        backlog = self._node.tasks
        short = short_id(replica, task)
        stage = backlog.stage(task, self._now_ms)
        if stage in {Stage.READY, Stage.RUNNING} and (apart := self._waits.apart(task)):
            return _cause(f"{short}: {apart.wait['message']}", apart.wait["hint"] or None)
        if stage is Stage.RUNNING:
            return self._running(task)
        stop = backlog.barrier(task, stops.OFFER)
        if stop is not None and stop.rule.stage is Stage.CANCELLED and stop.item != task:
            above = short_id(replica, stop.item)
            text = f"{short} is below {above} ({title_of(replica, stop.item)}), which is cancelled"
            return _cause(text, f"to go on: mesh reopen {above}", Stage.CANCELLED)
        found = self._waits.of(task)
        obstacle = backlog.waits.obstacle(task, self._now_ms)
        if found is None:
            return self._without_worker(task) if stage is Stage.READY else _cause(f"{short} waits")
        wait = found.wait
        if wait["code"] == "failed":
            return _cause(f"{short} has failed: {wait['message']}", wait["hint"], Stage.FAILED)
        text = f"{short}: {wait['message']}"
        if obstacle is not None:
            text = f"{short} {describe_obstacle(replica, obstacle)}"
        if reason := standing_failure(replica, task):
            text += f"; it last failed with {reason}"
        if wait["code"] in {"outside", "no_worker"}:
            return _cause(text, _START_A_WORKER)
        is_shelved = obstacle is not None and any(map(self._is_shelved, obstacle.on))
        if wait["needs_person"] or wait["code"] in _ENDED_BY_A_PERSON or is_shelved:
            hint = _HINTS.get(wait["code"]) or wait["hint"] or f"mesh why {short}"
            return _cause(text, hint, since=wait["since"])
        return _cause(text)

    def _running(self, task: WorknodeId) -> Cause:
        """A node that hears no other may be the one that is cut off, so its takeover comes late."""
        node = self._node
        short = short_id(self._node.replica, task)
        beats = node.beats
        holder = node.replica.store.task_state(task).holder
        is_own = holder is None or node.replica.author_of(holder.at) == node.node_key
        if is_own or beats.isolated_ms < MISSED_MIN * beats.beat_ms:
            return _cause(f"{short} is running")
        if holder is not None and node.replica.author_of(holder.at) in beats.gone_ms:
            return _cause(f"{short} is claimed on a machine that has gone, and will be taken over")
        text = (
            f"{short} is claimed on another machine, and this node hears none; it takes such tasks "
            f"over after {span(ISOLATED_PERIODS_MIN * beats.beat_ms // 1_000)} of that"
        )
        return _cause(text, f"if that machine is dead: mesh release --force {short}")

    def _is_shelved(self, item: WorknodeId) -> bool:
        row = self._node.tasks.row(item)
        return row is not None and row.is_shelved

    def _without_worker(self, task: WorknodeId) -> Cause:
        """Explain a ready task. While a worker that would take it is merely busy, all is well."""
        text = f"{short_id(self._node.replica, task)} waits for a worker"
        is_expected = self._takers.refusals(task) is None and bool(self._node.tasks.claimed())
        return _cause(text, None if is_expected else _START_A_WORKER)
