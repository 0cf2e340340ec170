"""How far each batch is: its counts, pace, cost, and the causes of its failures."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from typing import Any, Final, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import standing_failure
from mesh.features.agents.usage import MICROS_PER_USD
from mesh.features.index.items import FINISHED_STAGES, State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import Where
from mesh.features.index.tallies import Tally, cost_micros, scan_tallied
from mesh.features.reporting.progress.failure_groups import FailureGroups, Failures
from mesh.features.runs.worker_list import running_steps
from mesh.features.tasks.batches.batches import latest_size
from mesh.features.tasks.batches.mapped_tasks import open_children
from mesh.node.node import Node
from mesh.operations.args import BatchListArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.state.task_state import Step
from mesh.worknode.swarms.batches import cancelled_batches
from mesh.worknode.syntax.text import id_text, iso
from mesh.worknode.tickets import once

BATCHES_MAX: Final = 10
OVERDUE_NAMED_MAX: Final = 20
#: The failures whose reasons are read.
_READ_MAX: Final = 1_000
#: The pace is that of the last minutes.
_PACE_MS: Final = 5 * 60_000
_POINTS: Final = 30
#: A run is overdue after this many times the longest that has succeeded. Guesses.
_OVERDUE_FACTOR: Final = 3
_OVERDUE_MS_MIN: Final = 10_000


class Overdue(TypedDict):
    """
    The running tasks that have run far longer than the done ones took.

    `task` has run longest, for `seconds`, and is in `step` if that is known. `tasks` has the first
    of all `count`, in the same order.
    """

    task: WorknodeRef
    seconds: int
    step: str | None
    count: int
    tasks: list[WorknodeRef]


class Progress(TypedDict):
    """How many tasks had ended after each step of `step_s` seconds since the batch began."""

    step_s: float
    ended: list[int]


class BatchName(TypedDict):
    """What identifies a batch."""

    key: str
    under: WorknodeRef


class BatchView(TypedDict):
    """
    The tasks of one `m.map`.

    `size` is None if the number of its inputs is unknown; `tasks` counts those created so far.
    The costs include estimates, and are None if no run has reported any.
    """

    key: str
    under: WorknodeRef
    size: int | None
    #: The inputs of the latest `map`. With `by_input`, the batch may have had more tasks.
    latest_size: int | None
    tasks: int
    done: int
    failed: int
    cancelled: int
    open: int
    #: Those of the open tasks that have failed before.
    retrying: int
    overdue: Overdue | None
    is_cancelled: bool
    began: str
    per_minute: float | None
    left_s: int | None
    cost_usd: float | None
    expected_cost_usd: float | None
    failures: list[Failures]
    progress: Progress


@define
class _Batch:
    parent: WorknodeId
    key: str
    began_ms: int
    #: The creation of its latest task, which has the size that the latest call has stated.
    latest: tuple[int, WorknodeId]
    last_ms: int = 0
    has_open: bool = False
    stages: Counter[Stage | None] = field(factory=Counter)
    failed: list[WorknodeId] = field(factory=list)
    retrying: list[WorknodeId] = field(factory=list)
    longest_done_ms: int = 0
    #: The running tasks, each with the time of its claim.
    running: list[tuple[int, WorknodeId]] = field(factory=list)
    ends_ms: list[int] = field(factory=list)
    micros: int | None = None
    ended_micros: int = 0

    def add_cost(self, micros: int | None) -> None:
        if micros is not None:
            self.micros = (self.micros or 0) + micros


async def batches(context: Context, root: WorknodeId, since_ms: int) -> tuple[int, list[BatchView]]:
    """Count the batches below *root* that are open or have ended since then; return the latest."""
    index = await current_index(context.node)
    current = await _latest_first(index, root, since_ms)
    listed = current[:BATCHES_MAX]
    if listed:
        await _count(index, root, listed)
    return len(current), [await _view(context, batch) for batch in listed]


async def listing(context: Context, args: BatchListArgs) -> list[BatchName]:
    index = await current_index(context.node)
    found = await _latest_first(index, context.subtree(args["under"]), 0)
    replica = context.node.replica
    return [{"key": it.key, "under": reference(replica, it.parent)} for it in found[:BATCHES_MAX]]


async def _latest_first(index: Index, root: WorknodeId, since_ms: int) -> list[_Batch]:
    node = index.node
    found = dict[tuple[WorknodeId, str], _Batch]()
    now_ms = node.now().wall_ms

    def note(
        name: tuple[WorknodeId, str], began_ms: int, latest: tuple[int, WorknodeId], last_ms: int
    ) -> _Batch:
        if (batch := found.get(name)) is None:
            batch = found[name] = _Batch(*name, began_ms, latest)
        batch.began_ms = min(batch.began_ms, began_ms)
        batch.latest = max(batch.latest, latest)
        batch.last_ms = max(batch.last_ms, last_ms)
        return batch

    def note_task(parent: WorknodeId, key: str, task: WorknodeId, *columns: int) -> None:
        state, created_hlc, changed_hlc = columns
        creation = created_hlc, task
        batch = note((parent, key), milliseconds(created_hlc), creation, milliseconds(changed_hlc))
        if state < State.DONE and not batch.has_open:
            batch.has_open = node.tasks.stage(task, now_ms) is not Stage.FAILED

    def note_tally(tally: Tally) -> bool:
        assert tally.batch is not None, "no others were asked for"
        note((tally.parent, tally.batch), tally.began_ms, tally.latest, tally.changed_ms)
        return True

    columns = "parent, batch, id, state, created_hlc, changed_hlc"
    await scan_tallied(
        index, root, columns, Where("batch IS NOT NULL"), take=note_task, take_tally=note_tally
    )
    current = [it for it in found.values() if it.has_open or it.last_ms >= since_ms]
    return sorted(current, key=lambda it: (it.has_open, it.last_ms), reverse=True)


async def _count(index: Index, root: WorknodeId, listed: list[_Batch]) -> None:
    node = index.node
    by_name = {(it.parent, it.key): it for it in listed}
    now_ms = node.now().wall_ms

    def count_task(parent: WorknodeId, key: str, task: WorknodeId, *columns: Any) -> None:
        state, ended_ms, facts = columns
        if (batch := by_name.get((parent, key))) is None:
            return
        stage = FINISHED_STAGES.get(state) or node.tasks.stage(task, now_ms)
        batch.stages[stage] += 1
        runs = index.runs(task, index.facts(facts))
        micros = cost_micros(runs)
        batch.add_cost(micros)
        if stage in {Stage.DONE, Stage.FAILED}:
            batch.ends_ms.append(max((run.last_ms for run in runs), default=ended_ms))
            batch.ended_micros += micros or 0
            if stage is Stage.FAILED:
                batch.failed.append(task)
        elif stage is not Stage.CANCELLED and any(run.has_failed for run in runs):
            batch.retrying.append(task)
        if stage is Stage.DONE and runs:
            batch.longest_done_ms = max(batch.longest_done_ms, runs[-1].used.duration_ms)
        elif stage is Stage.RUNNING and (claim := _claim_of(node, task)):
            batch.running.append((milliseconds(claim.hlc), task))

    def count_tally(tally: Tally) -> bool:
        if tally.batch is not None and (batch := by_name.get((tally.parent, tally.batch))):
            batch.stages[Stage.DONE] += tally.done
            batch.stages[Stage.CANCELLED] += tally.cancelled
            batch.add_cost(tally.micros)
            batch.ends_ms += tally.ends_ms
            batch.ended_micros += tally.done_micros
            batch.longest_done_ms = max(batch.longest_done_ms, tally.longest_done_ms)
        return True

    keys = tuple({it.key for it in listed})
    where = Where(f"batch IN ({', '.join('?' * len(keys))})", keys)
    columns = "parent, batch, id, state, ended_ms, facts"
    await scan_tallied(index, root, columns, where, take=count_task, take_tally=count_tally)


def _claim_of(node: Node, task: WorknodeId) -> Step | None:
    row = node.tasks.row(node.tasks.current(task))
    return None if row is None else row.holder


async def _view(context: Context, batch: _Batch) -> BatchView:
    replica = context.node.replica
    stages = batch.stages
    ends_ms = sorted(batch.ends_ms)
    tasks = stages.total()
    inputs = latest_size(replica, batch.parent, batch.key, batch.latest[1])
    size = None if inputs is None else max(inputs, tasks)
    is_cancelled = batch.key in cancelled_batches(replica.store, batch.parent)
    unfinished = tasks - len(ends_ms) - stages[Stage.CANCELLED]
    left = unfinished if is_cancelled else None if size is None else unfinished + size - tasks
    is_over = not (unfinished or left)
    until_ms = ends_ms[-1] if is_over and ends_ms else context.node.now().wall_ms
    from_ms = batch.began_ms if is_over else max(batch.began_ms, until_ms - _PACE_MS)
    recent = len(ends_ms) - bisect_right(ends_ms, from_ms - 1)
    per_minute = 60_000 * recent / max(1_000, until_ms - from_ms) if ends_ms else None
    expected = None
    if batch.micros is not None and left is not None and ends_ms:
        expected = max(batch.micros, round(batch.ended_micros * (1 + left / len(ends_ms))))
    step_ms = max(1, -(-(until_ms - batch.began_ms) // _POINTS))
    times_ms = (batch.began_ms + step_ms * point for point in range(1, _POINTS + 1))
    return {
        "key": batch.key,
        "under": reference(replica, batch.parent),
        "size": size,
        "latest_size": inputs,
        "tasks": tasks,
        "done": stages[Stage.DONE],
        "failed": stages[Stage.FAILED],
        "cancelled": stages[Stage.CANCELLED],
        "open": unfinished,
        "retrying": len(batch.retrying),
        "overdue": (overdue := _overdue(context, batch)),
        "is_cancelled": is_cancelled,
        "began": iso(batch.began_ms),
        "per_minute": per_minute and round(per_minute, 1),
        "left_s": round(60 * left / per_minute) if left and per_minute and not overdue else None,
        "cost_usd": None if batch.micros is None else batch.micros / MICROS_PER_USD,
        "expected_cost_usd": None if expected is None else expected / MICROS_PER_USD,
        "failures": await _failures(context, [*batch.failed, *batch.retrying]),
        "progress": {
            "step_s": step_ms / 1_000,
            "ended": [bisect_right(ends_ms, at_ms) for at_ms in times_ms],
        },
    }


def overdue_after_ms(longest_done_ms: int) -> int:
    return max(_OVERDUE_MS_MIN, _OVERDUE_FACTOR * longest_done_ms)


def is_waiting(context: Context, task: WorknodeId) -> bool:
    """Whether a task's run waits for its children or at a `once` step, which no new run cures."""
    node = context.node
    part = node.tasks.current(task)
    if (row := node.tasks.row(part)) is None or row.holder is None:
        return False
    claimant = node.replica.author_of(row.holder.at)
    wait = once.wait_of(node.replica, part, claimant, row.holder.attempt)
    return wait is not None or bool(open_children(context, part))


def _overdue(context: Context, batch: _Batch) -> Overdue | None:
    now_ms = context.node.now().wall_ms
    limit_ms = overdue_after_ms(batch.longest_done_ms)
    old = (claim for claim in batch.running if now_ms - claim[0] >= limit_ms)
    claims = sorted(claim for claim in old if not is_waiting(context, claim[1]))
    if not claims or not batch.stages[Stage.DONE]:
        return None
    tasks = [reference(context.node.replica, task) for _, task in claims[:OVERDUE_NAMED_MAX]]
    seconds = (now_ms - claims[0][0]) // 1_000
    step = running_steps(context).get(id_text(context.node.tasks.current(claims[0][1])))
    return {
        "task": tasks[0],
        "seconds": seconds,
        "step": step,
        "count": len(claims),
        "tasks": tasks,
    }


async def _failures(context: Context, tasks: list[WorknodeId]) -> list[Failures]:
    replica = context.node.replica
    slices = query_slices(context.node)
    groups = FailureGroups(replica)
    for task in tasks[:_READ_MAX]:
        groups.add(task, standing_failure(replica, task))
        await slices.next()
    return groups.largest()
