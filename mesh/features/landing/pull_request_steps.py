"""The operations by which a writer follows pull requests. Returns are in `automation`."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from mesh.core.branches import is_stack_branch
from mesh.core.errors import Conflict
from mesh.core.waits import Wait
from mesh.core.writes import AddToSet, Append, SetRegister, Write
from mesh.features.agents.attempt_notes import summary_of
from mesh.features.agents.claim_views import Caller, WorkView, current_delivery, work_view
from mesh.features.agents.usage import Usage, counted_runs, total_usage
from mesh.features.landing.credits import has_command_output
from mesh.features.landing.marked_tasks import MarkedTasks
from mesh.features.landing.pull_request_stacks import Place, Stacks
from mesh.features.landing.pull_requests import (
    IssueLink,
    PullRequestRecord,
    is_proposed,
    issue_of,
    record_of,
    record_write,
)
from mesh.features.landing.records import (
    COMMITS,
    FORGE_TREE,
    Landing,
    commit_in,
    describe,
    is_same_repository,
    landing_key,
    landing_of,
    mapping_at,
    require_commit,
    target_of,
    target_write,
    text_in,
)
from mesh.features.landing.stops import record_landing
from mesh.features.landing.waits import clear_writes, lander_claim, wait_of
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.features.tasks.finishing.review import release_delivery
from mesh.operations.args import (
    PullRequestBriefArgs,
    PullRequestMergedArgs,
    PullRequestRecordArgs,
    PullRequestTasksArgs,
)
from mesh.operations.context import Context
from mesh.operations.timeslice import READ_BATCH, TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import by_prefix, resolve
from mesh.worknode.lifecycle.delivery import DELIVERED, PULL_RECORD
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json

#: A copy of the delivery that the pull request has. It may be merged after it was returned.
_PROPOSED: Final = "_proposed"


class ForgeTask(WorknodeRef):
    """
    A task that has a pull request or an issue. An archived one is in the stage `cancelled`.

    Attributes:
        key: As in the merge queue.
        commit: That of its current delivery, which the pull request has if `is_proposed`.
        is_claimed: Someone other than the caller has claimed it.
    """

    key: str
    target: str | None
    stage: Stage | None
    is_claimed: bool
    is_proposed: bool
    commit: str | None
    pull_request: PullRequestRecord | None
    issue: IssueLink | None
    wait: Wait | None
    place: Place
    landing: Landing | None


class PullRequestBrief(TypedDict):
    """
    What a pull request says about its task; `summary` is the agent's.

    Attributes:
        has_output: As in `has_command_output`.
        floors: As in `Place`.
        landings: The commits with which the tasks that it was stacked on have landed.
    """

    description: str
    acceptance: str
    summary: str
    has_output: bool
    usage: Usage
    floors: list[str]
    landings: list[str]
    pull_request: PullRequestRecord | None
    issue: IssueLink | None


def _is_on_forge(replica: Replica, task: WorknodeId) -> bool:
    return bool(record_of(replica, task) or issue_of(replica, task))


async def tasks(context: Context, args: PullRequestTasksArgs) -> list[ForgeTask]:
    slices = TimeSlices(context.node)
    linked_tasks = MarkedTasks.of(context.node, _is_on_forge)
    while not linked_tasks.refresh(READ_BATCH):
        await slices.next()
        await context.node.settled()
    replica = context.node.replica
    under = resolve(replica, args["under"]) if args["under"] else replica.store.root
    named = dict.fromkeys(t for name in args["named"] for t in by_prefix(replica.store, name)[:2])
    found = []
    stacks = Stacks(context)
    for task in filter(context.can_see, dict.fromkeys([*named, *linked_tasks.open()])):
        await slices.next()
        if task in named or _is_on_forge(replica, task):
            target = target_of(replica, task)
            path = lineage(replica.store, task)
            linked = text_in(read_fields(replica, task).register(NS_PLAIN, REPOSITORY))
            is_archived = replica.store.root not in path
            if (under in path or is_archived) and is_same_repository(
                target["repository"] if target else linked, args["repository"]
            ):
                found.append(_task(stacks, task, is_archived=is_archived))
    return found


def _task(stacks: Stacks, task_id: WorknodeId, *, is_archived: bool) -> ForgeTask:
    context = stacks.context
    node = context.node
    replica = context.node.replica
    target = target_of(replica, task_id)
    delivery = current_delivery(replica, task_id)
    claim = lander_claim(context, task_id)
    return {
        **reference(replica, task_id),
        "key": landing_key(task_id, target),
        "target": None if target is None else target["branch"],
        "stage": Stage.CANCELLED if is_archived else node.tasks.stage(task_id, node.now().wall_ms),
        "is_claimed": claim is not None and not Caller.of(context).has_made(replica, claim),
        "is_proposed": is_proposed(replica, task_id, delivery),
        "commit": commit_in(delivery.document.get("commit")) if delivery else None,
        "pull_request": record_of(replica, task_id),
        "issue": issue_of(replica, task_id),
        "wait": wait_of(context, task_id),
        "place": stacks.outline(task_id),
        "landing": landing_of(replica, task_id),
    }


async def brief(context: Context, args: PullRequestBriefArgs) -> PullRequestBrief:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])

    def text(item: WorknodeId, name: str) -> str:
        return text_in(read_fields(replica, item).register(NS_PLAIN, name)) or ""

    return {
        "description": text(task_id, "description"),
        "acceptance": text(task_id, "acceptance_criteria"),
        "summary": summary_of(replica, task_id) or "",
        "has_output": has_command_output(replica, task_id),
        "usage": total_usage(counted_runs(replica, task_id)),
        "floors": Stacks(context).floors(task_id),
        "landings": Stacks(context).landings(task_id),
        "pull_request": record_of(replica, task_id),
        "issue": issue_of(replica, task_id),
    }


async def record(context: Context, args: PullRequestRecordArgs) -> WorkView:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    changes = dict(args["fields"])
    delivery = current_delivery(replica, task_id)
    target = target_of(replica, task_id)
    holder = replica.store.task_state(task_id).holder
    writes = list[Write]()
    if target is not None:
        is_stacked = target["is_stacked"] or is_stack_branch(str(changes.get("branch")))
        if not target["pull_request"] or target["is_stacked"] != is_stacked:
            marked = target.copy()
            marked["pull_request"] = True
            marked["is_stacked"] = is_stacked
            writes.append(target_write(task_id, marked))
    is_delivered = delivery is not None and delivery.document.get("commit") == args["delivered"]
    if delivery is not None and args["delivered"] and is_delivered:
        changes |= {"attempt": delivery.attempt, "delivered": args["delivered"]}
        writes += [SetRegister(task_id, NS_PLAIN, _PROPOSED, from_json(delivery.document))]
        writes += clear_writes(context, task_id)
    writes.append(record_write(context, task_id, changes))
    if args["delivered"] and holder and Caller.of(context).has_made(replica, holder):
        await release_delivery(context, task_id, *writes)
    else:
        await context.submit(writes)
    return work_view(context, task_id)


async def merged(context: Context, args: PullRequestMergedArgs) -> WorkView:
    """Record a merge on the forge, also of a task that has since been returned or stopped."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    state = replica.store.task_state(task_id)
    claim = lander_claim(context, task_id)
    is_claimed = claim is not None and not Caller.of(context).has_made(replica, claim)
    stored = record_of(replica, task_id)
    if stored is None or state.result is not None or is_claimed:
        short = short_id(replica, task_id)
        raise Conflict(f"task {short} does not wait for a merge", hint=f"see: mesh show {short}")
    delivery = current_delivery(replica, task_id)
    named = history_of(replica.store, task_id).approved_delivery(args["head"])
    proposed = mapping_at(replica, task_id, _PROPOSED) or mapping_at(replica, task_id, DELIVERED)
    landing: Landing = {
        "branch": args["branch"],
        "commit": require_commit(args["commit"]),
        "merged": require_commit(args["head"]),
        "term": None,
    }
    unstacked = {"base": args["branch"], "below": None}
    writes: list[Write] = [
        AddToSet(task_id, NS_PLAIN, COMMITS, describe(landing)),
        record_write(context, task_id, {"state": "merged", "head": args["head"], **unstacked}),
    ]
    later = delivery and commit_in(delivery.document.get("commit"))
    if later and stored["delivered"] not in {None, later}:
        text = (
            f"Pull request #{stored['number']} was merged without commit {later[:12]}, the latest "
            "delivery. That commit stays on the task's branch."
        )
        writes.append(Append(task_id, NS_COMMENT, "comments", from_json({"text": text})))
    tree = require_commit(args["tree"]) if args["tree"] else ""
    document = named.document if named else proposed
    landed = {**landing, FORGE_TREE: tree}
    carrier = mapping_at(replica, task_id, PULL_RECORD).get("carrier")
    await record_landing(
        context, task_id, document, landed, *writes, number=stored["number"], carrier=carrier
    )
    return work_view(context, task_id)
