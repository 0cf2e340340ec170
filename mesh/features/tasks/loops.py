"""
The node's side of the SDK's work loops, `work()` and `serve`.

A loop waits in the worker queue, and its runs end by the same rules as those of `mesh work`. It
differs in that one session holds many tasks, so each call here is about several claims.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, NamedTuple, TypedDict

import trio

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import WRITE
from crdt.classes import define, field
from mesh.core.errors import Denied, MeshError, UsageError
from mesh.core.sessions import Process, read_process
from mesh.core.tariffs import Tariff
from mesh.core.workers import ClaimState
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller, WorkView
from mesh.features.agents.prices import UNKNOWN_RATES, estimate_micros, rates_of
from mesh.features.agents.registry import loop_writes
from mesh.features.agents.usage import MICROS_PER_USD, Reported, report_write
from mesh.features.policy.running_totals import RunningTotals
from mesh.features.policy.spending import is_hard
from mesh.features.tasks import takers
from mesh.features.tasks.attempt_end import perform_all
from mesh.features.tasks.claim_outcomes import claim_state
from mesh.features.tasks.eligibility import REPAIR, REVERT, Eligibility, TaskFilter
from mesh.features.tasks.item_watch import ItemWatch
from mesh.features.tasks.metering import note_worker
from mesh.features.tasks.reruns import has_crashed_often
from mesh.features.tasks.run_stops import stop_reason
from mesh.features.tasks.worker_queue import Loop, claim_several
from mesh.observe.processes import is_running
from mesh.operations.args import LoopReportArgs, LoopStraysArgs, LoopTakeArgs, LoopWatchArgs
from mesh.operations.arguments import check, defaults
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS
from mesh.operations.envelope import failure, status_of
from mesh.operations.specs.policy import SPENT, USD_MAX
from mesh.operations.specs.programs import REPORT
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.gates import lineage
from mesh.worknode.inputs import input_of
from mesh.worknode.reading import read_fields
from mesh.worknode.resolve import resolve, resolve_run
from mesh.worknode.text import id_text

#: Spending changes without any change of the task, so it is read this often below a hard budget.
_SPENDING_S: Final = 1.0
#: Within this time, a live program has told even a restarted node which tasks it is running.
STRAY_S: Final = 2.0
#: A longer input is fetched by a call of its own.
_INPUT_CHARACTERS_MAX: Final = 64 * 1024
_OWNERS_MIN: Final = 1_024
_WARNED_MAX: Final = 256
_TOKENS: Final = ("input_tokens", "cached_tokens", "output_tokens")


class Taken(TypedDict):
    """The tasks claimed for a loop, with their short inputs by id."""

    tasks: list[WorkView]
    inputs: dict[str, str]
    empty: bool


class RunState(TypedDict):
    """The state of one claim, why its run must stop, and the error of a refused report."""

    id: str
    attempt: int
    state: ClaimState
    stop: str | None
    refusal: dict[str, Any] | None


class Stray(TypedDict):
    """A claimed task on which no program is working."""

    id: str
    has_run: bool


class _Owner(NamedTuple):
    process: Process | None
    #: The call in whose response the task was sent.
    request: str | None = None


@define
class _Owners:
    """The program that has each claim. Several may use one session name, at once or in turn."""

    by_task: dict[WorknodeId, _Owner] = field(factory=dict)
    _prune_at: int = _OWNERS_MIN

    def note(self, context: Context, owner: _Owner, task: WorknodeId) -> None:
        if len(self.by_task) >= self._prune_at:
            backlog = context.node.tasks
            held = {*backlog.claims_of(context.node.node_key), *backlog.promised}
            self.by_task = {it: known for it, known in self.by_task.items() if it in held}
            self._prune_at = max(_OWNERS_MIN, 2 * len(self.by_task))
        self.by_task[task] = owner


@define
class _Unpriced:
    warned: deque[tuple[str, str]] = field(factory=lambda: deque(maxlen=_WARNED_MAX))


async def take(context: Context, args: LoopTakeArgs) -> Taken:
    node, process = context.node, read_process(args["owner"] or "")
    await refresh_backlog(node, TimeSlices(node))
    await node.settled()
    await note_worker(context, args["under"], process)
    if process is not None:
        takers.note_loop(context, process, TaskFilter.of(args))
    wanted = defaults(OPERATIONS["worker_claim"].arguments)
    wanted.update({name: value for name, value in args.items() if name in wanted})
    note = partial(context.services.get(_Owners).note, context, _Owner(process, args["request"]))
    loop = Loop(note, partial(_suits_a_handler, context) if args["handler"] else None)
    tasks, is_empty = await claim_several(context, wanted, args["count"], loop)
    if is_empty:
        takers.forget_loops(node, process, TaskFilter.of(args))
    if tasks and (mark := loop_writes(node.replica, context.session)):
        with suppress(Denied):
            await context.submit(mark)
    inputs = {}
    for task in tasks:
        text = task.get("has_input") and input_of(node.replica, resolve(node.replica, task["id"]))
        if text and len(text) <= _INPUT_CHARACTERS_MAX:
            inputs[task["id"]] = text
    return {"tasks": tasks, "inputs": inputs, "empty": is_empty}


def _suits_a_handler(context: Context, task: WorknodeId) -> bool:
    node, replica = context.node, context.node.replica
    # Like a plain command, a handler does one kind of work.
    row, fields = node.tasks.row(task), read_fields(replica, task)
    if (row and row.is_goal) or any(fields.register(NS_PLAIN, it) for it in (REPAIR, REVERT)):
        return False
    if not has_crashed_often(replica, task):
        return True
    # A task that kills its process takes the other jobs' tasks with it. Running such tasks one at a
    # time leaves the blame with the right one.
    others = {*node.tasks.claims_of(node.node_key), *node.tasks.promised}
    return not any(has_crashed_often(replica, other) for other in others)


async def strays(context: Context, args: LoopStraysArgs) -> list[Stray]:
    node, owners = context.node, context.services.get(_Owners)
    await refresh_backlog(node, TimeSlices(node))
    earlier = {task: claim.hlc for task, claim in node.tasks.claims_of(node.node_key).items()}
    await trio.sleep(STRAY_S if context.has_listener else 0)
    await node.settled()
    selects, session = Eligibility(context, TaskFilter.of(args)).selects, Caller.of(context).session
    found: list[Stray] = []
    for task, claim in node.tasks.claims_of(node.node_key).items():
        if claim.session != session or not selects(task):
            continue
        owner = owners.by_task.get(task, _Owner(None))
        if args["request"] and owner.request == args["request"]:
            found.append({"id": id_text(task), "has_run": False})
        elif earlier.get(task) == claim.hlc and not (owner.process and is_running(owner.process)):
            found.append({"id": id_text(task), "has_run": True})
    return found


async def watch(context: Context, args: LoopWatchArgs) -> list[RunState]:
    """Wait until one of the runs must stop, or one of the plain claims has ended."""
    node, owner = context.node, _Owner(read_process(args["owner"] or ""))
    runs, claims = _attempts(context, args["runs"]), _attempts(context, args["claims"])
    tasks = [task for task, _ in (*runs, *claims)]
    for task in filter(partial(_is_holder, context), tasks):
        context.services.get(_Owners).note(context, owner, task)
    deadline_s = trio.current_time() + (args["seconds"] if context.has_listener else 0)
    with closing(ItemWatch(node)) as changes:
        while True:
            changes.add(item for task in tasks for item in lineage(node.replica.store, task))
            states = (_run_state(context, *run) for run in runs)
            news = [it for it in states if it["stop"] or it["state"] is not ClaimState.HELD]
            news += [_run_state(context, *it) for it in claims if not _is_holder(context, it[0])]
            if news or trio.current_time() >= deadline_s:
                return news
            is_metered = any(is_hard(node.replica.store, task) for task, _ in runs)
            pause_s = _SPENDING_S if is_metered else math.inf
            await changes.changes(min(deadline_s, trio.current_time() + pause_s))
            # Many runs that report progress would otherwise each have all the others read.
            await trio.sleep(len(tasks) / 1_000)
            await node.settled()


def _attempts(context: Context, pairs: Sequence[tuple[str, Any]]) -> list[tuple[WorknodeId, int]]:
    if any(type(attempt) is not int for _, attempt in pairs):
        raise UsageError("an attempt is not a whole number", hint="send [task, attempt] pairs")
    return [(resolve_run(context.node.replica, name), attempt) for name, attempt in pairs]


def _is_holder(context: Context, task: WorknodeId, attempt: int | None = None) -> bool:
    replica = context.node.replica
    holder = replica.store.task_state(task).holder
    if holder is None or attempt not in {None, holder.attempt}:
        return False
    return Caller.of(context).has_made(replica, holder)


def _run_state(context: Context, task: WorknodeId, attempt: int) -> RunState:
    state = claim_state(context, task, attempt)
    stop = stop_reason(context, task) if state is ClaimState.HELD else None
    return {"id": id_text(task), "attempt": attempt, "state": state, "stop": stop, "refusal": None}


async def report(context: Context, args: LoopReportArgs) -> list[RunState]:
    """Write the usage and the ends of several runs together. Repeating a report is safe."""
    node = context.node
    reports = [(resolve_run(node.replica, name), check(REPORT, it)) for name, it in args["runs"]]
    await refresh_backlog(node, TimeSlices(node))
    refusals: list[dict[str, Any] | None] = []
    async with node.one_entry():
        for task, run in reports:
            try:
                if run["spent"]:
                    await _record_usage(context, task, run["attempt"], run["spent"])
                if run["end"]:
                    await _end(context, task, run["attempt"], run["end"], dict(run["arguments"]))
                refusals.append(None)
            except MeshError as error:
                refusals.append({**failure(error), "status": status_of(error)})
    return [
        {**_run_state(context, task, run["attempt"]), "refusal": refusal}
        for (task, run), refusal in zip(reports, refusals, strict=True)
    ]


async def _end(
    context: Context, task: WorknodeId, attempt: int, operation: str, arguments: Mapping[str, Any]
) -> None:
    await context.node.settled()
    is_blocked = context.node.replica.store.task_state(task).status == "blocked"
    is_accepted = claim_state(context, task, attempt).accepts(operation)
    if is_accepted and not (is_blocked and operation == "done"):
        await perform_all(context, [(operation, {**arguments, "node": id_text(task)})])
    elif _is_holder(context, task, attempt):
        await perform_all(context, [("release", {"node": id_text(task)})])


def _warn_if_unpriced(context: Context, model: str) -> None:
    """Warn once for each session and model, whose price has already been looked up."""
    warned, key = context.services.get(_Unpriced).warned, (context.session, model)
    if key not in warned and (not model or rates_of(Tariff(model)) is None):
        warned.append(key)
        fresh, output = UNKNOWN_RATES.plain, UNKNOWN_RATES.output
        context.warn(
            f"the price of the model {model!r:.60} is unknown, so the budget assumes ${fresh:g} "
            f"for a million input tokens and ${output:g} for output; pass `cost` to task.spend, "
            "or for a free model: git config --global mesh.freeModel NAME"
        )


async def _record_usage(
    context: Context, task: WorknodeId, attempt: int, spent: Sequence[tuple[str, Any]]
) -> None:
    """Log a run's totals. Below a hard budget, each part without a cost gets its own estimate."""
    node, totals = context.node, context.services.get(RunningTotals)
    usage: dict[str, Any] = {}
    for model, given in spent:
        part = check(SPENT, given)
        counts = {name: part[name] for name in _TOKENS if part[name] is not None}
        if part["cost"] is not None:
            counts["cost_micros"] = round(part["cost"] * MICROS_PER_USD)
        usage.update({name: usage.get(name, 0) + count for name, count in counts.items()})
        usage["model"] = model or usage.get("model")
    if is_hard(node.replica.store, task):
        whole = await estimate_micros(Reported(**usage), None, spent)
        for model, given in spent:
            if whole and given.get("cost") is None:
                _warn_if_unpriced(context, model)
        usage["estimate_micros"] = whole and min(whole, USD_MAX * MICROS_PER_USD)
    if (node.node_key, attempt) in node.replica.store.task_state(task).claims:
        as_validator = not permission_filter(context, WRITE)(task)
        await context.submit([report_write(task, attempt, usage, as_validator=as_validator)])
        totals.forget(task)
