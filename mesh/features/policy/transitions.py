"""
The guard on task transitions: every write that changes a task's state passes these checks.

It looks at what a batch of writes does, not at the operation that made it, so `update`, `move`,
REST, MCP, imports and the bridge obey the same rules as `done`. A task without gates, plan, budget,
landing target or exclusivity is not restricted.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from itertools import chain
from typing import Final

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_APPROVAL, NS_PLAIN, NS_PLAN
from capability.permissions import APPROVE, PLAN, WRITE
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.limits import GROUP_OPS_MAX
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    FinishTask,
    Move,
    ReleaseTask,
    RemoveFromSet,
    SetRegister,
    Write,
)
from mesh.features.agents.authority import is_person, is_restricted_to_fields, permission_filter
from mesh.features.agents.claim_views import (
    Caller,
    current_delivery,
    holder_name,
    is_check_due,
    writer_for,
)
from mesh.features.agents.questions import answered_keys, open_threads, says_yes
from mesh.features.policy.bare_statuses import check_status
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items.task_families import gates_for
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.delivery import DELIVERED, DELIVERED_ATTEMPTS, LAND, LANDED, OVERRIDE
from mesh.worknode.lifecycle.gates import checked_task, gates_at, gates_over, lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.lookup.unfinished import unfinished_below
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import COMPLETED, ENDED, FREE
from mesh.worknode.syntax.text import Json, from_json, to_json
from mesh.worknode.system.voters import void_holder
lazy from mesh.features.budgets.pruned_spending import PrunedSpending
lazy from mesh.features.budgets.spending import budget_of
lazy from mesh.features.memory.handlers import caller_name
lazy from mesh.features.policy.gates import gates_of, matching, missing_verdicts
lazy from mesh.features.policy.plans import plan_at, plans_over
lazy from mesh.worknode.lifecycle.writer import HistoryWriter

#: The register that records who removed an open task from the scope of a gate or plan.
EXEMPTED: Final = "exempted"
#: The writes that can take a task out of a budget, a gate or a plan.
_EDITS: Final = frozenset({Move, SetRegister, AddToSet, RemoveFromSet})
#: A namespace and a field name.
_Register = tuple[int, str]


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """
    Refuse writes that would complete or release a task without meeting its requirements.

    A task may have to pass gates, obey plans, land, or be ended only by the agent that claimed it.
    Returns writes to add to the batch: its facts and stops, and audit records if an authorized
    person exempts tasks from gates or plans.
    """
    store = context.node.replica.store
    by_target: defaultdict[WorknodeId, list[Write]] = defaultdict(list)
    for write in writes:
        if not isinstance(write, Create) and store.exists(write.node):
            by_target[write.node].append(write)
    ended = {write.node for write in writes if isinstance(write, FinishTask)}
    records: list[Write] = []
    facts: list[Write] = []
    for target, batch in by_target.items():
        if kind_of(store, target) in CLAIMABLE:
            _check_task(context, target, batch, ended)
            _check_rerun(context, target, batch)
            facts += _facts(context, target, batch)
        elif len(writes) + len(records) < GROUP_OPS_MAX // 2:
            records += _stops(context, target, batch)
        if _EDITS.isdisjoint(map(type, batch)):
            continue
        _check_budgets(context, target, batch)
        if lifted := _lifted_rules(context, target, batch):
            records.append(_exemption(context, target, lifted))
    # An import may have filled its batch.
    return records + facts[: max(0, GROUP_OPS_MAX - len(writes) - len(records))]


def _facts(context: Context, task_id: WorknodeId, batch: Sequence[Write]) -> list[Write]:
    """Return the facts for a result or a status in *batch*, if the caller may write them."""
    facts = HistoryWriter(context.node.replica.store, context.node.node_key, task_id).explain(batch)
    if not facts or is_restricted_to_fields(context):
        return []
    is_verdict = all(isinstance(it, Append) and it.ns == NS_APPROVAL for it in facts)
    return facts if is_verdict or permission_filter(context, WRITE)(task_id) else []


def _stops(context: Context, item: WorknodeId, batch: Sequence[Write]) -> list[Write]:
    """Return the stops that a status in *batch* puts or lifts, if the caller may write them."""
    writes = stops.explain_status(writer_for(context, item), batch)
    return writes if writes and permission_filter(context, WRITE)(item) else []


def _check_task(
    context: Context, task_id: WorknodeId, batch: Sequence[Write], ended: set[WorknodeId]
) -> None:
    """
    Refuse writes that would complete or release one task without meeting its requirements.

    Examples are gates and landing. *ended* holds every task for which the same batch writes a
    result.
    """
    registers = {
        (write.ns, write.name): write.value for write in batch if isinstance(write, SetRegister)
    }
    is_finished = any(isinstance(write, FinishTask) and write.ok for write in batch)
    is_delivery = any(
        isinstance(write, AddToSet) and write.name == DELIVERED_ATTEMPTS for write in batch
    )
    # Only the holder can release, so only a lander can withdraw a delivery this way.
    is_withdrawal = registers.get((NS_PLAIN, DELIVERED)) is None and ReleaseTask(task_id) in batch
    is_edited = (NS_PLAIN, DELIVERED) in registers and not (is_delivery or is_withdrawal)
    if is_edited and _is_reviewed(context, task_id):
        short = short_id(context.node.replica, task_id)
        raise Precondition(
            f"the field {DELIVERED} of task {short} can be written only by `mesh done`",
            hint=f"submit the work instead: mesh done {short}",
        )
    if is_finished or registers.get(STATUS) == COMPLETED:
        _reject_new_gates(context, task_id, batch)
        _check_completion(context, task_id, set(registers), ended)
    elif STATUS in registers and (registers[STATUS] or "") in FREE | ENDED:
        _check_holder(context, task_id)
    if STATUS in registers:
        check_status(context, task_id, registers[STATUS], batch)


def _reject_new_gates(context: Context, task_id: WorknodeId, batch: Sequence[Write]) -> None:
    """Refuse a batch that both completes a task and makes a new gate apply to it."""
    replica = context.node.replica
    edits = [write for write in batch if isinstance(write, SetRegister | AddToSet | RemoveFromSet)]
    if not edits:
        return
    gates = [gate for gate in gates_for(replica.store, task_id) if gate.rules.get("where")]
    if not gates or not _is_open(context, task_id):
        return
    before = gates_of(context, task_id)
    for gate in matching(context, gates, _edited(context, task_id, edits)):
        if gate not in before and checked_task(replica.store, task_id) is None:
            short = short_id(replica, task_id)
            raise Precondition(
                f"this change makes the gate {gate.name} apply to task {short}, so it cannot also "
                "complete the task",
                hint=f"make the change alone, then claim the task and submit it: mesh done {short}",
            )


def _is_reviewed(context: Context, task_id: WorknodeId) -> bool:
    target = read_fields(context.node.replica, task_id).register(NS_PLAIN, LAND)
    return bool(target or gates_of(context, task_id))


def _check_completion(
    context: Context, task_id: WorknodeId, written: set[_Register], ended: set[WorknodeId]
) -> None:
    """
    Refuse to complete a task whose gates, approval or landing are still outstanding.

    An exclusive task can also be completed only by the agent that claimed it. *written* holds the
    task's fields that the same batch sets, which may supply an approval. *ended* holds every task
    for which the batch writes a result.
    """
    replica = context.node.replica
    store = replica.store
    short = partial(short_id, replica, task_id)
    state = store.task_state(task_id)
    # A late result is kept as an alternate, and changes nothing.
    if state.status == COMPLETED:
        return
    if (checked := checked_task(store, task_id)) is not None:
        if is_check_due(replica, task_id, checked) and checked not in ended:
            raise Precondition(
                f"task {short()} has not passed its gates",
                hint=f"run them: mesh gate check {short()}",
            )
        return
    if (NS_APPROVAL, OVERRIDE) not in written:
        _check_approved(context, task_id, written)
    if task_id in ended:
        return
    if next(plans_over(replica, task_id), None) is not None:
        raise Precondition(
            f"a plan restricts the files that task {short()} may change, so its commits must "
            "be checked",
            hint=f"run `mesh done {short()}` in the repository",
        )
    is_holder = state.holder is not None and Caller.of(context).has_made(replica, state.holder)
    if store.worknodes[task_id].is_exclusive and not is_holder:
        raise Precondition(
            f"task {short()} is exclusive, so only the agent that claimed it can complete it",
            hint=f"claim and finish it: mesh done {short()}",
        )


def _check_approved(context: Context, task_id: WorknodeId, written: set[_Register]) -> None:
    replica = context.node.replica
    delivery = current_delivery(replica, task_id)
    if delivery is None and not _is_reviewed(context, task_id):
        return
    short = short_id(replica, task_id)
    # An agent that is told about overrides would use them.
    override = f", or skip it: mesh done {short} --override REASON"
    override = override if is_person(context) else ""
    if (NS_PLAIN, LANDED) in written:
        # A hold or a return came too late to stop the push, and the landing must be on record.
        deliveries = history_of(replica.store, task_id).deliveries.values()
        if any("needs" in it.document and not it.missing_as_delivered for it in deliveries):
            return
    if delivery is None:
        raise Precondition(
            f"task {short} can be completed only after its work is reviewed or merged",
            hint=f"claim it and submit the work with `mesh done {short}`{override}",
        )
    missing = missing_verdicts(context, task_id, delivery)
    if {(NS_APPROVAL, verdict) for verdict in missing} - written:
        raise Precondition(
            f"task {short} is in review, and cannot be completed until it is approved",
            hint=f"approve or reject it with `mesh review {short}`{override}",
        )
    if delivery.target and (NS_PLAIN, LANDED) not in written:
        raise Precondition(
            f"the work of task {short} has not been merged yet",
            hint=f"merge it with `mesh land`{override}",
        )


def _check_holder(context: Context, task_id: WorknodeId) -> None:
    """
    Require the APPROVE permission to end another agent's claim on a restricted task.

    A task is restricted if it is exclusive, if its work must be reviewed or merged, or if it may
    change only certain files.
    """
    replica = context.node.replica
    holder = replica.store.task_state(task_id).holder
    if holder is None or Caller.of(context).has_made(replica, holder):
        return
    is_restricted = (
        replica.store.worknodes[task_id].is_exclusive
        or _is_reviewed(context, task_id)
        or next(plans_over(replica, task_id), None) is not None
    )
    if is_restricted and not permission_filter(context, APPROVE)(task_id):
        raise Conflict(
            f"{short_id(replica, task_id)} is claimed by {holder_name(context, holder)}",
            hint=(
                "wait for that agent, or ask a member with the permission APPROVE to release the "
                "task"
            ),
        )


def _answers_one_of(write: Write, keys: list[str]) -> bool:
    comment = to_json(write.value) if isinstance(write, Append) else None
    named = answered_keys(comment) if isinstance(comment, dict) and says_yes(comment) else None
    return any(key in keys for key in named or ())


def _check_rerun(context: Context, task_id: WorknodeId, batch: Sequence[Write]) -> None:
    """Require a person or APPROVE to free an exclusive task that may already have had effects."""
    replica = context.node.replica
    record = replica.store.worknodes[task_id]
    if not record.is_exclusive:
        return
    state = replica.store.task_state(task_id)
    has_run = state.claims or void_holder(replica.store, task_id) is not None
    if not has_run or is_person(context, surely=True):
        return
    is_freed = any(
        isinstance(write, SetRegister)
        and (write.ns, write.name) == STATUS
        and write.value not in {"blocked", "cancelled"}
        for write in batch
    )
    if state.holder is not None:
        is_freed = is_freed or any(isinstance(write, ReleaseTask) for write in batch)
        is_unknown = not Caller.of(context).has_made(replica, state.holder)
    else:
        asked = open_threads(replica, task_id)
        repeats = [thread.key for thread in asked if thread.is_about_repeat]
        # Once that question is closed, the answer to any other one frees the task.
        is_freed = is_freed or any(_answers_one_of(write, repeats) for write in batch)
        # A claim whose token has ended is blocked without a question.
        is_unknown = state.status == "blocked" and (not asked or bool(repeats))
    if is_freed and is_unknown and not permission_filter(context, APPROVE)(task_id):
        raise Denied(
            f"the exclusive task {short_id(replica, task_id)} may be partly or wholly done, so "
            "only a person or a member with the permission APPROVE can let it run again",
            hint="a person checks its effects, and then answers `repeat` or uses `mesh reopen`",
        )


def _check_budgets(context: Context, target: WorknodeId, batch: Sequence[Write]) -> None:
    """
    Require a person with PLAN to move tasks out of a budget's subtree.

    Open tasks would escape the budget, and the spending of finished ones would be free again.
    """
    replica = context.node.replica
    store = replica.store
    moves = [write for write in batch if isinstance(write, Move) and write.parent != TRASH]
    if not moves:
        return
    left = set(lineage(store, target)[1:]) - set(lineage(store, moves[-1].parent))
    budgeted = [item for item in sorted(left) if budget_of(store, item) is not None]
    if not budgeted or not _has_tasks(context, target):
        return
    short = short_id(replica, target)
    names = ", ".join(short_id(replica, item) for item in budgeted)
    if not is_person(context) or not all(map(permission_filter(context, PLAN), budgeted)):
        raise Denied(
            f"this move would take {short} and its spending out of the budget of {names}",
            hint="ask a person with the permission PLAN to make it",
        )
    context.warn(f"{short} and what it has spent no longer count against the budget of {names}")


def _has_tasks(context: Context, target: WorknodeId) -> bool:
    """Whether a budget counts tasks at or below *target*, be they archived or pruned."""
    node = context.node
    store = node.replica.store
    archived = (item for item in store.tree.family(TRASH) if target in lineage(store, item))
    for top in chain([target], archived):
        if any(
            kind_of(store, item) in CLAIMABLE
            for item in chain([top], node.tasks.links.subtree(top))
        ):
            return True
    return any(PrunedSpending.of(node).used(target, -1))


def _lifted_rules(context: Context, target: WorknodeId, batch: Sequence[Write]) -> list[str]:
    """
    Name the gates and plans that would no longer apply to open tasks after the writes in *batch*.

    Moving *target* can take it and its descendants out of a gate's or plan's subtree, and editing
    it can make it stop matching a gate's filter.
    """
    replica = context.node.replica
    store = replica.store
    moves = [write for write in batch if isinstance(write, Move) and write.parent != TRASH]
    edits = [write for write in batch if isinstance(write, SetRegister | AddToSet | RemoveFromSet)]
    gates = gates_over(store, target) if moves or edits else []
    if not moves and not any(gate.rules.get("where") for gate in gates):
        return []
    former_ancestors = (
        set(lineage(store, target)[1:]) - set(lineage(store, moves[-1].parent)) if moves else ()
    )
    lifted: set[str] = set()
    if _is_open(context, target) and checked_task(store, target) is None:
        remaining = matching(context, gates, _edited(context, target, edits))
        lifted = {
            f"gate {gate.name}" for gate in gates_of(context, target) if gate not in remaining
        }
    plans = [
        plan for ancestor in former_ancestors if (plan := plan_at(replica, ancestor)) is not None
    ]
    if plans or any(gates_at(store, ancestor) for ancestor in former_ancestors):
        for task_id in (target, *unfinished_below(store, target)):
            if _is_open(context, task_id):
                applying = gates_of(context, task_id)
                lifted |= {
                    f"gate {gate.name}" for gate in applying if gate.defined_on in former_ancestors
                }
                lifted |= {"its plan"} if plans else set()
    return sorted(lifted)


def _is_open(context: Context, task_id: WorknodeId) -> bool:
    backlog = context.node.tasks
    backlog.refresh()
    row = backlog.row(task_id)
    return row is not None and row.is_task and row.is_open


def _edited(
    context: Context, task_id: WorknodeId, edits: Sequence[SetRegister | AddToSet | RemoveFromSet]
) -> dict[str, Json]:
    """Return a task's JSON form as it would be after *edits*, but with its current status."""
    view = context.view(task_id)
    fields = dict(view["fields"])
    for edit in edits:
        value = to_json(edit.value)
        members = fields.get(edit.name)
        if isinstance(edit, SetRegister):
            fields[edit.name] = value
        else:
            others = (
                [member for member in members if member != value]
                if isinstance(members, list)
                else []
            )
            fields[edit.name] = [*others, value] if isinstance(edit, AddToSet) else others
    return {**view, "fields": fields, "title": fields.get("title") or ""}


def _exemption(context: Context, target: WorknodeId, lifted: Sequence[str]) -> Write:
    """
    Return the write that records who exempted a task from the gates and plans in *lifted*.

    Raises Denied unless the caller is a person with the APPROVE or PLAN permission.
    """
    namespaces = {NS_APPROVAL: APPROVE, NS_PLAN: PLAN}
    namespace = next(
        (ns for ns, perms in namespaces.items() if permission_filter(context, perms)(target)), None
    )
    short = short_id(context.node.replica, target)
    names = ", ".join(lifted)
    if namespace is None or not is_person(context):
        raise Denied(
            f"this change would exempt task {short} from gates or plans: {names}",
            hint="ask a person with the permission APPROVE or PLAN to make it",
        )
    context.warn(f"{short} is no longer under {names}; the audit records this")
    return SetRegister(
        target, namespace, EXEMPTED, from_json({"by": caller_name(context), "from": names})
    )
