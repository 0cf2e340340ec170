"""Operations for workers that use git worktrees: find a task's base and record its commits."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.core.branches import branch_of
from mesh.core.errors import Conflict
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import Caller
from mesh.features.landing.failed_checks import failure_writes
from mesh.features.landing.pull_request_stacks import Place, Stacks
from mesh.features.landing.pull_requests import PullRequestRecord, record_of
from mesh.features.landing.records import (
    Change,
    Target,
    change_of,
    commit_in,
    is_same_repository,
    landing_key,
    landing_of,
    mapping_at,
    require_commit,
    target_of,
    target_write,
    text_in,
)
from mesh.features.landing.revert_records import Original, Reverted, original_of, reverted
from mesh.features.memory.handlers import caller_name
from mesh.features.policy.gates import gates_of
from mesh.features.tasks.claiming.claims import branch_writes
from mesh.features.tasks.claiming.stacking import Layer, layer_write, layers_of, stackable_commit
from mesh.features.tasks.outcomes.change import CHANGE
from mesh.features.tasks.outcomes.early_result import expect_commit, notes_writes
from mesh.features.tasks.outcomes.returns import last_return
from mesh.operations.args import ChangeBeginArgs, ChangeRecordArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS, LANDED, reopened_hlc
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json, id_text

#: Items that are searched for the commits of a task's prerequisites.
SEARCHED_MAX: Final = 2_000
#: Bases of one change, so that they fit in a field beside its files.
BASES_MAX: Final = 100


class Prerequisite(WorknodeRef):
    """
    A task whose commit another task's worktree starts from.

    It is completed, or else it waits to land and `is_stacked`. `bases` is empty once it has landed.
    """

    commit: str
    bases: list[str]
    by: str
    landed_on: str | None
    is_stacked: bool


class StartingPoint(TypedDict):
    """
    What a task's worktree starts from.

    Attributes:
        branch: The branch that the task named before.
        recorded_branch: The one that it names now: by default its own.
        change: The latest commit of an earlier attempt.
        former_bases: The deliveries that any attempt was stacked on, and the task's own if it
            landed and was reopened.
        waits_for: An open prerequisite that cannot be stacked on, as after a return or reopening.
        is_refused: A server or hook refused the commits of the last delivery.
        is_reviewed: Gates apply, so that its delivery will wait for a review.
        key: What names its landing in the history of its target.
        reverted: Its latest landing has been taken back.
        original: Set if it is a revert.
        place: Set if it builds on a stacked pull request, or has one.
    """

    branch: str | None
    recorded_branch: str
    change: Change | None
    prerequisites: list[Prerequisite]
    former_bases: list[str]
    waits_for: str | None
    is_refused: bool
    is_reviewed: bool
    key: str
    reverted: Reverted | None
    original: Original | None
    pull_request: PullRequestRecord | None
    place: Place | None


async def begin(context: Context, args: ChangeBeginArgs) -> StartingPoint:
    replica = context.node.replica
    repository = args["repository"]
    task_id = resolve(replica, args["node"])
    task_state = replica.store.task_state(task_id)
    if task_state.holder is None or not Caller.of(context).has_made(replica, task_state.holder):
        short = short_id(replica, task_id)
        raise Conflict(
            f"you have not claimed task {short}", hint=f"claim it first: mesh claim {short}"
        )
    writes: list[Write] = [expect_commit(task_id, task_state.holder)]
    branch = text_in(read_fields(replica, task_id).register(NS_PLAIN, "branch"))
    recorded = branch or branch_of(id_text(task_id), title_of(replica, task_id))
    writes += branch_writes(context, task_id, recorded)
    pull_request = record_of(replica, task_id)
    if args["target"] is not None:
        earlier = target_of(replica, task_id)
        target: Target = {
            "branch": args["target"],
            "via": args["via"],
            "repository": repository,
            # A retry on a worker without a check must not escape the one that failed.
            "checked": args["checked"] or (earlier is not None and earlier["checked"]),
            "check": args["command"] or (earlier["check"] if earlier else None),
            "protect": sorted({*args["protect"], *(earlier["protect"] if earlier else ())}),
            "round": reopened_hlc(task_state),
            "pull_request": args["pull_request"]
            or (earlier is not None and earlier["pull_request"]),
            "is_stacked": pull_request is not None and pull_request["is_stacked"],
        }
        writes.append(target_write(task_id, target))
    stack = list(_stack(context, task_id, args["target"]))
    layers = [Layer(task_state.holder.attempt, other["id"], other["commit"]) for other in stack]
    await context.submit([*writes, *(layer_write(task_id, layer) for layer in layers)])
    change = change_of(replica, task_id)
    earlier_layers = layers_of(context, task_id)
    landed = commit_in(mapping_at(replica, task_id, LANDED).get("merged"))
    stacked = {layer.task for layer in layers}
    awaited = (
        it for it in context.node.tasks.links.prerequisites(task_id) if id_text(it) not in stacked
    )
    return {
        "branch": branch,
        "recorded_branch": recorded,
        "change": change
        if change and is_same_repository(change["repository"], repository)
        else None,
        "prerequisites": [*_prerequisites(context, task_id, repository, args["target"]), *stack],
        "former_bases": [*(layer.commit for layer in earlier_layers), *filter(None, [landed])],
        "waits_for": next((short_id(replica, other) for other in awaited), None),
        "is_refused": _is_refused(context, task_id),
        "is_reviewed": bool(gates_of(context, task_id)),
        "key": landing_key(task_id, target_of(replica, task_id)),
        "reverted": reverted(replica, task_id),
        "original": original_of(replica, task_id),
        "pull_request": pull_request,
        "place": Stacks(context).to_build_on(task_id, [other["id"] for other in stack]),
    }


def _is_refused(context: Context, task_id: WorknodeId) -> bool:
    replica = context.node.replica
    last = last_return(replica, task_id)
    if last is None or last["cause"] != "refused":
        return False
    delivered = read_fields(replica, task_id).members(NS_PLAIN, DELIVERED_ATTEMPTS, SET)
    return not any(type(attempt) is int and attempt > last["attempt"] for attempt in delivered)


def _stack(context: Context, task_id: WorknodeId, target: str | None) -> Iterator[Prerequisite]:
    """Yield the unfinished prerequisites that wait to land on *target*."""
    replica = context.node.replica
    for other in context.node.tasks.links.prerequisites(task_id):
        if commit := commit_in(stackable_commit(context, other, target)):
            change = change_of(replica, other)
            yield {
                **reference(replica, other),
                "commit": commit,
                "bases": [],
                "by": change["by"] if change else "its worker",
                "landed_on": None,
                "is_stacked": True,
            }


def _prerequisites(
    context: Context, task_id: WorknodeId, repository: str | None, target: str | None
) -> Iterator[Prerequisite]:
    """
    Yield the nearest completed tasks with commits in *repository* that *task_id* builds on.

    These are its subtasks, its dependencies and its ancestors' dependencies. If one of them has no
    commit, such as an epic or a decision, its own subtasks and dependencies are searched instead.
    With a *target*, so are those of one that never landed, since its bases will be left out.
    """
    replica = context.node.replica
    backlog = context.node.tasks
    store = replica.store
    backlog.refresh()
    path = lineage(store, task_id)
    queue = deque(
        [*(dependency for above in path for dependency in sorted(backlog.links.needs(above)))]
    )
    queue.extend(store.siblings(task_id))
    seen = set(path)
    while queue and len(seen) < SEARCHED_MAX:
        other = queue.popleft()
        if other in seen or not store.exists(other) or not context.can_see(other):
            continue
        seen.add(other)
        change = change_of(replica, other)
        landing = landing_of(replica, other)
        is_done = store.task_state(other).result is not None
        if (
            change is None
            or not is_done
            or not is_same_repository(change["repository"], repository)
        ):
            queue.extend([*sorted(backlog.links.needs(other)), *store.siblings(other)])
            continue
        if target is not None and landing is None:
            queue.extend([*sorted(backlog.links.needs(other)), *store.siblings(other)])
        yield {
            **reference(replica, other),
            "commit": (landing or change)["commit"],
            "bases": [] if landing else change["bases"],
            "is_stacked": False,
            "by": change["by"],
            "landed_on": landing["branch"] if landing else None,
        }


async def record(context: Context, args: ChangeRecordArgs) -> Change:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    task_state = replica.store.task_state(task_id)
    claim = Caller.of(context).last_claim(replica, task_state)
    # A spooled record may arrive after the claim has ended, but not after another has begun.
    if claim is None or (
        claim is not task_state.holder and claim.attempt < task_state.highest_attempt
    ):
        short = short_id(replica, task_id)
        raise Conflict(
            f"cannot record the commit: the latest claim on task {short} is not yours",
            hint=f"see who is working on it: mesh show {short}",
        )
    change: Change = {
        "repository": args["repository"],
        "base": require_commit(args["base"]),
        "bases": list(map(require_commit, args["bases"][:BASES_MAX] or [args["base"]])),
        "commit": require_commit(args["commit"]),
        "by": caller_name(context),
    }
    evidence = {"tests": list(args["tests"]), "patch": args["patch"]}
    stored = {**change, **{key: value for key, value in evidence.items() if value}}
    write = SetRegister(task_id, NS_PLAIN, CHANGE, from_json(stored))
    failed = failure_writes(replica, task_id, change["commit"]) if args["failed_check"] else []
    await context.submit([write, *failed, *notes_writes(context, task_id, claim, args["notes"])])
    return change
