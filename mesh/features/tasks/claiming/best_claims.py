"""
Claims of the best tasks: `mesh ready --claim`, `mesh steal`, and the claims of workers.

A claim is of a list of tasks, which share one search, one write and one confirmation. A single
claim is a list of one.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from typing import Final, NamedTuple

import trio
from attrs import evolve

from capability.ids import WorknodeId
from capability.permissions import CLAIM
from crdt.classes import frozen
from mesh.core.errors import (
    Conflict,
    Denied,
    MeshError,
    Precondition,
    Unknown,
    UsageError,
)
from mesh.core.inputs import SeekWork
from mesh.core.writes import ClaimTask, ReleaseTask, Write
from mesh.features.agents.authority import has_anywhere
from mesh.features.agents.claim_views import (
    WorkView,
    holds_attempt,
    work_views,
)
from mesh.features.agents.run_ends import end_writes
from mesh.features.agents.worker_versions import version_writes
from mesh.features.budgets.spending import one_reading
from mesh.features.query.listing import Brief, brief
from mesh.features.splits.majority import is_claim_stored, standing_for
from mesh.features.splits.when_apart import (
    absences,
    is_cut_off_from_owner,
    must_skip_attempt,
)
from mesh.features.tasks.claiming.arbitration import cleared
from mesh.features.tasks.claiming.claims import (
    claiming,
    confirm,
    limit_error,
    own_attempt,
    prepare_claim,
    reject_manually_started,
    submit_claim,
)
from mesh.features.tasks.claiming.delegation import OptIn, set_opt_in, wait_for_grant
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.hiccups import awaited_hiccup, holds_back
from mesh.features.tasks.claiming.parked_claims import parked_obstacle
from mesh.features.tasks.claiming.rates import paced
from mesh.features.tasks.claiming.ready import (
    explain,
    list_ready,
    offered,
    warn_if_unable_to_validate,
)
from mesh.features.tasks.claiming.referrals import refer
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.features.tasks.claiming.search import Search, Selection
from mesh.node.first_sync import (
    CatchingUp,
    is_catching_up,
    missing_entries,
    require_caught_up,
    why_claims_wait,
)
from mesh.node.node import Node
from mesh.operations import provisional
from mesh.operations.args import (
    ReadyArgs,
    StealArgs,
)
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.swarm.referrals import Purpose, Verdict
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lifecycle.duplicates import SPLIT

#: Claims that one `ready --claim` may lose to other agents before it gives up. A guess.
_ATTEMPTS_MAX: Final = 16


@frozen(kw_only=True)
class ClaimOptions:
    """
    The caller's options for a new claim on a task.

    Attributes:
        offline: How long the claim survives without heartbeats, such as "8h".
        branch: The git branch to record on the task.
        worker_version: The version to record for the run.
    """

    offline: str | None = None
    branch: str | None = None
    worker_version: str | None = None


class _Planned(NamedTuple):
    """The writes of one claim, and what was known just before they were submitted."""

    claim: ClaimTask
    more: list[Write]
    skips_attempt: bool
    is_too_late: bool


class _Made(NamedTuple):
    task: WorknodeId
    attempt: int
    planned: _Planned


async def ready(
    context: Context, args: ReadyArgs
) -> WorkView | Sequence[WorknodeSummary] | Brief | None:
    await refresh_backlog(context.node, TimeSlices(context.node))
    task_filter = evolve(TaskFilter.of(args), is_taker=args["claim"])
    if args["claim"]:
        options = ClaimOptions(offline=args["offline"], branch=args["branch"])
        try:
            return await claim_best(context, task_filter, options, will_retry=args["waits"])
        except CatchingUp as error:
            if not args["waits"]:
                raise
            # An error would end the caller's polling loop, so only warn. The caller then asks
            # `backlog` whether work remains.
            context.warn(
                why_claims_wait(context.node) if is_catching_up(context.node) else error.message
            )
            return None
    if missing_entries(context.node):
        context.warn(why_claims_wait(context.node))
    if args["brief"] and not args["explain"]:
        return brief(context, list(offered(context, task_filter)), args["limit"])
    return await (explain if args["explain"] else list_ready)(context, task_filter, args["limit"])


async def steal(context: Context, args: StealArgs) -> WorkView | OptIn | None:
    """
    Claim a task meant for another region, as in work stealing.

    With `--allow` or `--deny`, instead set whether idle nodes of other regions can get a temporary
    grant for a swarm's tasks.
    """
    if args["allow"] is not None and args["deny"] is not None:
        raise UsageError("--allow and --deny cannot be combined", hint="omit one of them")
    if (swarm := args["deny"] if args["allow"] is None else args["allow"]) is not None:
        return await set_opt_in(context, swarm, allowed=args["deny"] is None)
    if not context.node.beats.region:
        raise Precondition(
            "this node is in no region, so there is no other region to take tasks from",
            hint="set its region: mesh up --region us-east",
        )
    task_filter = TaskFilter.of(args)
    options = ClaimOptions(offline=args["offline"], branch=args["branch"])
    return await claim_best(context, task_filter, options, is_stealing=True)


async def claim_best(
    context: Context,
    task_filter: TaskFilter,
    options: ClaimOptions,
    *,
    will_retry: bool = False,
    is_stealing: bool = False,
) -> WorkView | None:
    """Claim the most urgent task available to the caller, if there is one; see `claim_some`."""
    search = Search(context, task_filter, will_retry=will_retry, is_stealing=is_stealing)
    return next(iter(await claim_some(search, options)), None)


async def claim_some(
    search: Search,
    options: ClaimOptions,
    *,
    may_wait: bool = True,
    on_selection: Callable[[Selection], None] = lambda _: None,
) -> list[WorkView]:
    """
    Claim the tasks that *search* selects, and return them, the most urgent first.

    Without *may_wait*, the call does not wait for the node to catch up, and the caller must handle
    provisional readings (`mesh.operations.provisional`). An error is about the first task of the
    last selection.

    Raises:
        CatchingUp: The node has not caught up yet, even after a wait if *may_wait*.
    """
    context = search.context
    node = context.node
    await require_caught_up(node, may_wait=may_wait)
    if not has_anywhere(context, CLAIM) and not node.beats.region:
        hint = node.replica.writer.session_grants.grant_hint()
        raise Denied("you may not claim tasks", hint=hint)
    warn_if_unable_to_validate(context, search.task_filter)
    if not node.arbiters.askers.is_asker:
        await node.notify(SeekWork())
    for _ in range(_ATTEMPTS_MAX):
        await node.settled()
        await require_caught_up(node, may_wait=may_wait)
        chosen = await provisional.exactly(context, search.select) if may_wait else search.select()
        on_selection(chosen)
        if not chosen.tasks:
            if await _idle(search, chosen.pause_s):
                continue
            break
        with suppress(Conflict, Precondition):  # Another agent claimed it first.
            made = await _claim_selected(context, chosen, options, search.task_filter)
            if held := [it.task for it in made if holds_attempt(context, it.task, it.attempt)]:
                node.waiting.found(context.session)
                return work_views(context, held)
    return []


async def _idle(search: Search, pause_s: float) -> bool:
    """Note that the caller has found no task. Return whether it has since got a helper grant."""
    context = search.context
    node = context.node
    now_ms = node.now().mono_ms
    node.waiting.found_none(context.session, now_ms)
    await node.idle(node.waiting.count(now_ms))
    is_head_start = pause_s and search.head_starts is not None
    may_help = (search.will_retry or search.is_stealing) and not is_head_start
    return may_help and await wait_for_grant(context, search.task_filter.under)


async def _claim_selected(
    context: Context, chosen: Selection, options: ClaimOptions, task_filter: TaskFilter
) -> list[_Made]:
    """
    Claim tasks and wait for the confirmation. Return the claims whose runs may begin.

    Several jobs may use one session. If two of them claimed the same task, both claims would
    succeed and name the same attempt. So only one job at a time claims a task, and no job claims a
    task that this node already holds. The claim may end during any wait, and another job of the
    session may make the next one. So the caller must check the attempt before it starts a job.
    """
    node = context.node
    promised = node.tasks.promised
    if not promised.isdisjoint(chosen.tasks):
        return []
    may_begin = partial(_may_begin, context, task_filter=task_filter)
    async with AsyncExitStack() as until_confirmed:
        promised.update(chosen.tasks)
        try:
            if chosen.pause_s:
                await trio.sleep(chosen.pause_s)
                await node.settled()
            tasks = await until_confirmed.enter_async_context(paced(node, chosen.tasks))
            referred: dict[WorknodeId, Verdict] = {}
            if node.replica.entry_store.ledger.links.has_restricted:
                referred = await refer(
                    context, Purpose.CLAIM, tasks, reserves=task_filter.is_pythons
                )
                tasks = [it for it in tasks if referred.get(it, Verdict.YES).is_yes]
            async with cleared(context, tasks, may_begin, referred) as clearance:
                made = await _write_claims(context, clearance.tasks, options, task_filter)
        finally:
            promised.difference_update(chosen.tasks)
        if made and node.beats.links:
            await confirm(context, clearance.barred)
        if referred:
            made = await _confirmed_by_reader(context, made, task_filter)
        unstored = await _unstored(node, [it.task for it in made])
        made = [
            it
            for it in made
            if it.task in unstored or not await _has_yielded(context, it, task_filter)
        ]
    return [it for it in made if await _stands(context, it, is_stored=it.task not in unstored)]


async def _write_claims(
    context: Context, tasks: Sequence[WorknodeId], options: ClaimOptions, task_filter: TaskFilter
) -> list[_Made]:
    """Write the claims of those *tasks* that may still begin, or else that of the first alone."""
    if len(tasks) > 1:
        try:
            return await _write_together(context, tasks, options, task_filter)
        except Unknown:
            raise
        except MeshError:
            # Any of them may be the cause, or no single grant covers them all.
            await context.node.settled()
    return await _write_together(context, tasks[:1], options, task_filter)


async def _write_together(
    context: Context, tasks: Sequence[WorknodeId], options: ClaimOptions, task_filter: TaskFilter
) -> list[_Made]:
    planned: list[_Planned] = []
    with ExitStack() as counted, one_reading():
        for task in tasks:
            if _may_begin(context, task, task_filter):
                planned.append(_plan(context, task, options, task_filter.stack))
                # The budgets and rates of the next task count this one.
                counted.enter_context(claiming(context, task))
    if not planned:
        return []
    first, *further = planned
    with ExitStack() as counted:
        more = list(first.more)
        for it in further:
            counted.enter_context(claiming(context, it.claim.node))
            more += [it.claim, *it.more]
        await submit_claim(context, first.claim, *more, branch=options.branch)
    made = []
    for it in planned:
        # A rival's claim may have arrived meanwhile. The other tasks must still get their runs.
        with suppress(Conflict):
            made.append(_Made(it.claim.node, own_attempt(context, it.claim.node), it))
    return made


def _plan(context: Context, task: WorknodeId, options: ClaimOptions, stack: str | None) -> _Planned:
    claim = prepare_claim(context, task, options.offline, stack)
    if skips_attempt := must_skip_attempt(context.node, task):
        highest = context.node.replica.store.task_state(task).highest_attempt
        claim = evolve(claim, attempt=highest + 2)
    more = version_writes(context, task, options.worker_version)
    return _Planned(claim, more, skips_attempt, _is_abandoned_and_expired(context, task))


async def _unstored(node: Node, tasks: Sequence[WorknodeId]) -> set[WorknodeId]:
    """Wait until a majority stores the claims that need one. Return the tasks that fail."""
    unstored = {task for task in tasks if standing_for(node, task)}

    async def wait(task: WorknodeId) -> None:
        if await is_claim_stored(node, task):
            unstored.remove(task)

    if unstored:
        # The tasks may have different hosts, and each must notice even a short loss of its own.
        async with trio.open_nursery() as nursery:
            for task in sorted(unstored):
                nursery.start_soon(wait, task)
        await node.settled()
    return unstored


async def _confirmed_by_reader(
    context: Context, made: Sequence[_Made], task_filter: TaskFilter
) -> list[_Made]:
    """Release the claims that `_has_yielded` would, by a full reader's view. Return the others."""
    tasks = [it.task for it in made]
    verdicts = await refer(context, Purpose.CONFIRM, tasks, reserves=task_filter.is_pythons)
    confirmed = []
    for it in made:
        if verdicts.get(it.task, Verdict.YES).is_yes:
            confirmed.append(it)
        elif holds_attempt(context, it.task, it.attempt):
            await end_claim(context, ReleaseTask(it.task))
    return confirmed


async def _has_yielded(context: Context, made: _Made, task_filter: TaskFilter) -> bool:
    """Release a claim if another was made for the same slot, lock or room, a moment earlier."""
    node = context.node
    may_have_raced = node.beats.links or node.tasks.locks.has_lock(made.task)
    is_held = may_have_raced and holds_attempt(context, made.task, made.attempt)
    if not is_held:
        return False
    reserves = Reserves(node, is_for_loop=True)
    is_overbooked = task_filter.is_pythons and reserves.is_overbooked(made.task)
    if not (is_overbooked or node.tasks.slots.exceeds_limit(made.task)):
        return False
    await end_claim(context, ReleaseTask(made.task))
    return True


async def _stands(context: Context, made: _Made, *, is_stored: bool) -> bool:
    """Whether the run of a confirmed claim may begin. If not, end the claim."""
    node = context.node
    task, attempt, planned = made
    if planned.is_too_late:
        # The takeover has only ended the other machine's claim, so that the task reads as expired.
        cause = "expired"
    elif (
        not is_stored
        or await is_cut_off_from_owner(node, task)
        or (not planned.skips_attempt and must_skip_attempt(node, task))
    ):
        # A partition began while the task was being claimed. The owner's side claims the task
        # again, and skips an attempt number.
        cause = SPLIT
    elif parked_obstacle(context, task):
        # A rival's claim has arrived from a clock that is ahead, and may win once it is applied.
        cause = SPLIT
    else:
        return True
    if holds_attempt(context, task, attempt):
        await end_claim(context, ReleaseTask(task), *end_writes(context, task, cause, attempt))
    return False


async def end_claim(context: Context, *writes: Write) -> None:
    """End a new claim, unless it is lost by now. An error would abandon the rest of its list."""
    with suppress(Conflict, Precondition):
        await context.submit(writes)


def _is_abandoned_and_expired(context: Context, task: WorknodeId) -> bool:
    """Whether a selected task has outlived its `expires_after` under another machine's claim."""
    node = context.node
    is_held = node.replica.store.task_state(task).holder is not None
    return is_held and node.tasks.has_expired(task, node.now().wall_ms)


def _may_begin(context: Context, task: WorknodeId, task_filter: TaskFilter) -> bool:
    """Check again what may have changed while the claim on a selected task was waiting."""
    node = context.node
    reject_manually_started(context, task)
    if is_catching_up(node) or _is_held_here(context, task):
        return False
    if standing_for(node, task) and absences(node).reserved(node.tasks, task):
        return False
    if task_filter.is_loop and holds_back(node, awaited_hiccup(node), task):
        return False
    if task_filter.is_pythons and Reserves(node, is_for_loop=True).lack(task):
        return False
    return limit_error(context, task) is None


def _is_held_here(context: Context, task: WorknodeId) -> bool:
    """Whether any session of this node holds *task*."""
    replica = context.node.replica
    holder = replica.store.task_state(task).holder
    return holder is not None and replica.author_of(holder.at) == context.node.node_key
