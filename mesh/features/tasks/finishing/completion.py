"""Task completion: delivering a result or reporting a failure."""

from __future__ import annotations

from typing import Final, TypedDict, cast

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import APPROVE
from crdt.cells import SET
from mesh.core.errors import Conflict, MeshError, Precondition
from mesh.core.workers import asks_unknown_outcome
from mesh.core.writes import ClaimTask, FinishTask, ReleaseTask, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    claim_outcome,
    current_delivery,
    work_view,
    writer_for,
)
from mesh.features.agents.questions import open_threads
from mesh.features.memory.handlers import RememberedView, comment_on, known_fixes
from mesh.features.policy import commits
from mesh.features.policy.plans import LISTED_MAX, check_paths, plans_over
from mesh.features.tasks.claiming.best_claims import ClaimOptions, claim_best
from mesh.features.tasks.claiming.claims import (
    already_claimed_error,
    lease_ms,
    prepare_claim,
    require_claim_not_lost,
    submit_as_agent,
    submit_claim,
)
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.referrals import require_yes
from mesh.features.tasks.claiming.stacking import layers_of
from mesh.features.tasks.finishing import reconciler
from mesh.features.tasks.finishing.review import (
    accept_delivery,
    deliver,
    deliver_breakdown,
    finish_as_reviewer,
    needs_delivery,
    override_writes,
)
from mesh.features.tasks.goals import breakdown, judgement
from mesh.features.tasks.outcomes import early_result, reruns
from mesh.features.tasks.outcomes.change import Submitted, submitted
from mesh.features.tasks.outcomes.fencing import require_known_claim
from mesh.features.tasks.outcomes.results import (
    MARKS_IN_ENTRY_MAX,
    mark_writes,
    may_mark_with_result,
    store_result,
    submit_marks,
)
from mesh.features.tasks.steering import steering
from mesh.node.first_sync import CatchingUp
from mesh.operations.args import (
    DoneArgs,
    FailArgs,
)
from mesh.operations.attempt_scope import AttemptToken
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS, reopened_hlc
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import (
    Part,
    address_of,
    closing_write,
    is_given_up,
    part_of,
    restarted_era,
)
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import COMPLETED, FAILED, FREE, Step
from mesh.worknode.syntax.text import id_text

#: The longest comment in which a result is kept while its task waits for subtasks.
_NOTE_CHARACTERS_MAX: Final = 4_000


class _FollowUp(TypedDict, total=False):
    checked_by: WorknodeRef
    next: WorkView | None
    next_waits: str


class DoneResult(WorkView, _FollowUp):
    """
    The response of `mesh done`: the task that was completed or submitted for review.

    `checked_by` is the subtask that will validate the work, if any, and `next` is the task that
    `--claim-next` claimed. `next_waits` says why none could be claimed yet.
    """


class FailResult(WorkView):
    """The response of `mesh fail`: the task, and the recorded fixes for similar errors."""

    known: list[RememberedView]


async def done(context: Context, args: DoneArgs) -> DoneResult:
    """Finish the caller's task, or submit it for review. An unclaimed task is claimed first."""
    store = context.node.replica.store
    task_id = resolve(context.node.replica, args["node"])
    if args["override"] is None:
        await require_known_claim(context, task_id)
    part = part_of(store, task_id)
    if part is not None and context.node.tasks.is_open(task_id) and not is_given_up(store, part):
        return await _done_in_part(context, part, args)
    if part is not None and args["override"] is not None:
        # The gates belong to the address, so an override must complete the address.
        task_id = part.address
    return await _done(context, task_id, args)


async def _done_in_part(context: Context, part: Part, args: DoneArgs) -> DoneResult:
    """
    Finish a restarted task with the result of its current part.

    The address comes first. If the node stops in between, the part is merely left over.
    """
    node = context.node
    _reject_blocked(context, part.id)
    if args["override"] is None:
        if waiting := await _waiting_writes(context, part.id, args["result"]):
            await context.submit(waiting)
            none: _FollowUp = {}
            return {**work_view(context, part.address), **none}
        if not _may_finish_part(context, part):
            await submit_claim(context, prepare_claim(context, part.id, args["offline"]))
    async with node.one_entry():
        await _claim_address(context, part.address)
        try:
            result = await _done(context, part.address, {**args, "claim_next": False})
        except MeshError:
            await node.submit([ReleaseTask(part.address)], session=context.session)
            raise
        if _may_finish_part(context, part):
            await submit_as_agent(context, part.id, [FinishTask(part.id, ok=True)])
    return {**result, **await _claim_next(context, args)} if args["claim_next"] else result


def _may_finish_part(context: Context, part: Part) -> bool:
    """Like `_may_deliver`, but not after a failure, for which the result would be refused."""
    replica = context.node.replica
    state = replica.store.task_state(part.id)
    own = Caller.of(context).last_claim(replica, state)
    has_failed = own is not None and claim_outcome(state, own) == FAILED
    return _may_deliver(context, part.id) and not has_failed


async def _claim_address(context: Context, address: WorknodeId) -> None:
    """Claim an address for its result. Limits do not apply, since the work has been paid for."""
    node = context.node
    node.tasks.refresh()
    row = node.tasks.row(address)
    if row is not None and row.holder is None and row.status not in FREE:
        await node.submit(writer_for(context, address).marked("pending"))
    holder = node.replica.store.task_state(address).holder
    claim = ClaimTask(address, lease_ms(context, None), over=holder.at if holder else None)
    await context.submit([claim])
    attempt = node.replica.store.task_state(address).highest_attempt
    await context.submit([closing_write(address, attempt)])


async def _done(context: Context, task_id: WorknodeId, args: DoneArgs) -> DoneResult:
    follow_up: _FollowUp = {}
    if args["override"] is not None:
        await _override(context, task_id, args["override"], args["result"])
    elif args["subtasks"] is not None or args["met"] is not None:
        await _end_run_on_goal(context, task_id, args)
    else:
        breakdown.require_breakdown(context, task_id)
        _reject_blocked(context, task_id)
        change = await _checked_change(context, task_id, args)
        if args["commit"] is not None:
            args = {**args, "result": early_result.held_result(context, task_id) or args["result"]}
        elif await early_result.hold(context, task_id, args["result"]):
            # The worker's session must not claim a second task either.
            if args["claim_next"]:
                follow_up["next"] = None
            return {**work_view(context, task_id), **follow_up}
        _reject_unseen_change(context, task_id)
        steering.require_up_to_date(context, task_id)
        if (check := await _report(context, task_id, args, change)) is not None:
            follow_up["checked_by"] = reference(context.node.replica, check)
    task = cast("WorkView", {}) if context.is_unread else work_view(context, task_id)
    if args["claim_next"]:
        follow_up |= await _claim_next(context, args)
    return {**task, **follow_up}


async def _report(
    context: Context, task_id: WorknodeId, args: DoneArgs, change: Submitted
) -> WorknodeId | None:
    """Complete or deliver a task, or let it wait for its subtasks. Return a delivery's check."""
    text = args["result"]
    marks = mark_writes(context, task_id, text, args["result_type"], args["result_details"])
    is_final = not (_open_subtasks(context, task_id) or needs_delivery(context, task_id))
    are_few = len(marks) <= MARKS_IN_ENTRY_MAX
    if is_final and (not marks or (are_few and may_mark_with_result(context, task_id))):
        await _complete(context, task_id, text, args["offline"], *marks)
        return None
    await submit_marks(context, marks)
    if waiting := await _waiting_writes(context, task_id, text):
        await context.submit(waiting)
    elif needs_delivery(context, task_id):
        return await _deliver(context, task_id, text, change)
    else:
        await _complete(context, task_id, text, args["offline"])
    return None


async def _claim_next(context: Context, args: DoneArgs) -> _FollowUp:
    options = ClaimOptions(offline=args["offline"])
    try:
        return {"next": await claim_best(context, TaskFilter.of(args), options)}
    except CatchingUp as error:
        # The result is stored, so the call must not fail.
        return {"next": None, "next_waits": error.message}


async def _checked_change(context: Context, task_id: WorknodeId, args: DoneArgs) -> Submitted:
    """Return the caller's change. Raises PlanViolation if it breaks a plan."""
    if context.token is not None and args["folder"]:
        # Git would read any repository on this machine, and obey its configuration.
        context.warn("`folder` is ignored for API tokens; pass `commit` and `files` instead")
        args = {**args, "folder": None}
    plans = list(plans_over(context.node.replica, task_id))
    if args["folder"] and not plans and not needs_delivery(context, task_id):
        args = {**args, "folder": None}  # Nothing needs git's answer.
    change = await submitted(context, task_id, args)
    deleted: set[str] = set()
    if args["folder"] and change.commit and any(plan.keep for plan in plans):
        deleted = await commits.absent(args["folder"], change.commit, change.files)
    if change.files:
        await check_paths(context, change.files, task_id, deleted=deleted)
    return change


def _reject_unseen_change(context: Context, task_id: WorknodeId) -> None:
    """
    Raise Precondition if a confined command finishes a task whose changes must be checked.

    The command's commits are private to its sandbox, so the node cannot check them.
    """
    if isinstance(context.token, AttemptToken) and (
        any(plans_over(context.node.replica, task_id)) or needs_delivery(context, task_id)
    ):
        raise Precondition(
            "this task's changes must be checked, so a confined command cannot finish it",
            hint="print the result and exit with 0; the worker then submits the work",
        )


def _open_subtasks(context: Context, task_id: WorknodeId) -> list[WorknodeId]:
    """Return the subtasks that an agent's task has gained since it was claimed, if still open."""
    store = context.node.replica.store
    parents = {task_id, address_of(store, task_id)}
    if not any(map(store.tree.family, parents)):
        return []
    if context.is_person or not _may_deliver(context, task_id):
        return []
    if store.task_state(task_id).is_ended or current_delivery(context.node.replica, task_id):
        return []
    if restarted_era(store, task_id) is not None:
        # The address's last part has already waited for the subtasks.
        return []
    awaited = context.node.tasks.links.prerequisites(task_id)
    # If the task is stacked on a delivered subtask, that subtask lands first in any case, so the
    # task need not wait for it here.
    stacked = {layer.task for layer in layers_of(context, task_id)}
    return [
        other
        for other in awaited
        if store.parent(other) in parents
        and not checked_task(store, other)
        and id_text(other) not in stacked
    ]


async def _waiting_writes(context: Context, task_id: WorknodeId, result: str | None) -> list[Write]:
    """
    Return the writes that release a task until its open subtasks have ended, using no attempt.

    There are none if the task has no such subtasks. There are also none if it has waited too often;
    this function then records that the task did not wait.
    """
    replica = context.node.replica
    subtasks = _open_subtasks(context, task_id)
    claim = subtasks and Caller.of(context).last_claim(replica, replica.store.task_state(task_id))
    if not claim:
        return []
    names = ", ".join(short_id(replica, subtask) for subtask in subtasks[:LISTED_MAX])
    rerun = reruns.rerun_writes(context, task_id, reruns.SUBTASKS, claim.attempt, subtasks)
    if rerun is None:
        if flag := reruns.cut_off_writes(context, task_id, claim.attempt):
            await context.submit(flag)
        context.warn(f"the task has waited for subtasks too often, and does not wait for {names}")
        return []
    note = f"This task waited for its subtasks {names}. The result before them: {result or 'none'}"
    writes: list[Write] = [comment_on(context, task_id, note[:_NOTE_CHARACTERS_MAX]), *rerun]
    holder = replica.store.task_state(task_id).holder
    if holder is not None and Caller.of(context).has_made(replica, holder):
        writes.append(ReleaseTask(task_id))
    context.warn(f"the task is not done: it is offered again after its open subtasks {names}")
    return writes


def _reject_blocked(context: Context, task_id: WorknodeId) -> None:
    """
    Raise Precondition if an agent, rather than a person, tries to finish a blocked task.

    An agent may mark its task as blocked and still exit normally; that must not complete the task.
    """
    replica = context.node.replica
    is_blocked = replica.store.task_state(task_id).status == "blocked"
    if is_blocked and not context.is_person and not _may_settle_outcome(context, task_id):
        short = short_id(replica, task_id)
        raise Precondition(
            f"task {short} is marked as blocked, so it cannot be finished",
            hint=f"release it, or unblock it first: mesh update {short} --set status=in_progress",
        )


def _may_settle_outcome(context: Context, task_id: WorknodeId) -> bool:
    """Whether an exclusive task was interrupted, and the caller may decide what becomes of it."""
    threads = open_threads(context.node.replica, task_id)
    is_unknown = any(asks_unknown_outcome(thread.question["text"]) for thread in threads)
    return is_unknown and permission_filter(context, APPROVE)(task_id)


async def _complete(
    context: Context, task_id: WorknodeId, text: str | None, offline: str | None, *more: Write
) -> None:
    claim = None
    if not _may_deliver(context, task_id):
        await require_yes(context, task_id, is_done=True)
        claim = prepare_claim(context, task_id, offline)
    finish = FinishTask(task_id, ok=True, account=await store_result(context, task_id, text))
    if claim is None:
        await submit_as_agent(context, task_id, [*more, finish])
    else:
        # Claim last: a quorum certificate that is granted and then not used blocks the task.
        await submit_claim(context, claim, *more, finish)


async def _override(context: Context, task_id: WorknodeId, reason: str, text: str | None) -> None:
    """
    Complete a task without meeting its requirements, and record who did so.

    This skips its gates, plans and landing.
    """
    replica = context.node.replica
    record = override_writes(context, task_id, reason)
    if read_fields(replica, task_id).register(*STATUS) == COMPLETED:
        await context.submit(record)
    elif restarted_era(replica.store, task_id) is not None:
        # The caller has claimed the address, whatever the stage of its part.
        await _complete(context, task_id, text, None, *record)
    elif context.node.tasks.stage(task_id, context.node.now().wall_ms) is Stage.FAILED:
        await _complete_failed(context, task_id, text, record)
    elif current_delivery(replica, task_id) is not None:
        await accept_delivery(context, task_id, *record)
    else:
        await _complete(context, task_id, text, None, *record)


async def _complete_failed(
    context: Context, task_id: WorknodeId, text: str | None, record: list[Write]
) -> None:
    """Complete a failed task without queueing it, since a worker would take it at once."""
    finish = FinishTask(task_id, ok=True, account=await store_result(context, task_id, text))
    if context.node.replica.store.task_state(task_id).is_ended:
        # An ended task cannot be claimed. The status `in_progress` allows the claim, without
        # offering the task to workers.
        await context.submit(writer_for(context, task_id).decided("in_progress"))
    await finish_as_reviewer(context, finish, record)


async def _deliver(
    context: Context, task_id: WorknodeId, text: str | None, change: Submitted
) -> WorknodeId | None:
    _claim_to_deliver(context, task_id)
    result = await store_result(context, task_id, text)
    return await deliver(context, task_id, _claim_to_deliver(context, task_id), result, change)


async def _end_run_on_goal(context: Context, goal: WorknodeId, args: DoneArgs) -> None:
    """Record a planner's or judge's answer: subtasks, or that the goal is met."""
    subtasks = args["subtasks"]
    text = args["result"]
    commit = args["commit"]
    if subtasks is None:
        await judgement.record_met(context, goal, args["met"] or "", text, commit)
        return
    _claim_to_deliver(context, goal)
    ids: list[WorknodeId] = []
    writes: list[Write] = []
    if judgement.is_last_round(context.node.replica, goal):
        text = f"{text or ''}\n\n{breakdown.remaining_work(context, goal, subtasks)}".strip()
    else:
        ids, writes = await breakdown.proposal_writes(context, goal, subtasks)
    writes += judgement.not_met_writes(context, goal, text, commit)
    result = await store_result(context, goal, text)
    await deliver_breakdown(
        context, goal, _claim_to_deliver(context, goal), result, ids, creations=writes
    )
    await reconciler.settle(context.node, goal)


def _claim_to_deliver(context: Context, task_id: WorknodeId) -> Step:
    """
    Return the caller's claim under which its work on a task is delivered.

    A claim that has ended is accepted if nobody else has claimed the task, unless it failed, was
    used for a delivery, or predates a reopening. Raises Precondition or Conflict if there is none.
    """
    replica = context.node.replica
    task_state = replica.store.task_state(task_id)
    short = short_id(replica, task_id)
    claim = Caller.of(context).last_claim(replica, task_state)
    delivery = current_delivery(replica, task_id)
    if delivery is not None and (claim is None or claim is not task_state.holder):
        raise Precondition(
            f"the work on {short} was already submitted, and waits for review or merging",
            hint=f"check its current state: mesh show {short}",
        )
    if claim is not None and claim is task_state.holder:
        return claim
    if task_state.holder is not None:
        raise already_claimed_error(context, task_id)
    delivered = read_fields(replica, task_id).members(NS_PLAIN, DELIVERED_ATTEMPTS, SET)
    is_spent = claim and (claim.attempt in delivered or claim.hlc < reopened_hlc(task_state))
    if claim is None or is_spent or claim_outcome(task_state, claim) == FAILED:
        raise Precondition(
            f"the work on {short} must be reviewed or merged, so the task must be claimed before "
            "it is finished",
            hint=f"claim it first: mesh claim {short}",
        )
    return claim


def _may_deliver(context: Context, task_id: WorknodeId) -> bool:
    """
    Whether the caller can report a result for the task without claiming it again.

    It can if it has or once had a claim, and has not yet reported a result for its latest one.
    """
    replica = context.node.replica
    task_state = replica.store.task_state(task_id)
    caller = Caller.of(context)
    own = caller.last_claim(replica, task_state)
    results = [
        result for result in (task_state.result, *task_state.alternates) if result is not None
    ]
    return own is not None and not any(
        result.attempt == own.attempt and caller.author == replica.author_of(result.at)
        for result in results
    )


async def fail(context: Context, args: FailArgs) -> FailResult:
    """Record that the caller's attempt at a task failed; it is retried after a backoff."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    await require_known_claim(context, task_id)
    require_claim_not_lost(context, task_id)
    if Caller.of(context).last_claim(replica, replica.store.task_state(task_id)) is None:
        short = short_id(replica, task_id)
        raise Conflict(
            f"you have not claimed task {short}",
            hint=f"run `mesh claim {short}` first, then `mesh fail`",
        )
    writes: list[Write] = [FinishTask(task_id, ok=False, account=args["reason"])]
    if args["final"]:
        writes += writer_for(context, task_id).marked(FAILED)
    await submit_as_agent(context, task_id, writes)
    # A stalled goal goes to its planner at once, before the worker finds no work and stops.
    await reconciler.settle(context.node, lineage(replica.store, task_id)[1])
    fixes = await known_fixes(context, args["reason"]) if args["reason"] else []
    return {**work_view(context, task_id), "known": fixes}
