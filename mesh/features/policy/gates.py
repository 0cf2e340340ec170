"""
Gates: defining them, and finding those that apply to a task.

`mesh.features.tasks.finishing.review` runs a delivery through them, and `transitions` keeps other
writes from bypassing them. Gates need PLAN and verdicts need APPROVE, so a member that may only
work can neither change a gate nor approve a result.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from capability.ops import NS_APPROVAL, NS_PLAN
from mesh.core.errors import NotFound, UsageError
from mesh.core.report_texts import counted
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import Caller, current_delivery
from mesh.features.index.items import State
from mesh.features.index.subtrees import Where, descendants
from mesh.features.query.listing import parse_context
from mesh.operations.args import GateAddArgs, GateListArgs, GateRemoveArgs
from mesh.operations.context import Context
from mesh.worknode.decisions.approval import verdicts_required_by
from mesh.worknode.items.predicate import Predicate
from mesh.worknode.items.task_families import gates_for
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import OVERRIDE, Verdict
from mesh.worknode.lifecycle.gates import (
    PREFIX,
    Gate,
    GateRules,
    checked_task,
    gates_at,
    gates_over,
)
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import COMPLETED
from mesh.worknode.syntax.text import Json, from_json

#: Gates on one item. A guess.
GATES_MAX: Final = 32
#: The mark, in the PLAN namespace, from whose time on a gate or plan restricts the lander's role.
GUARDED: Final = "_guarded"
_NAME_BYTES_MAX: Final = 64
#: Items that a listing reads before it yields to other calls.
_CHECKPOINT_ITEMS: Final = 200
#: Items that define a gate, and completed tasks if the mesh has any gate.
_GATED: Final = Where("gates IS NOT NULL") | (
    Where(f"state IN ({State.UNAPPROVED}, {State.DONE})")
    & Where("EXISTS (SELECT 1 FROM item WHERE gates IS NOT NULL)")
)


class NamedGate(GateRules):
    """
    A gate with its name.

    Examples are a passing test command, a minimum test coverage and approval by a person.
    """

    name: str


class GateView(NamedGate):
    """A gate as displayed; `of` is the path of the item that defines it."""

    of: str


class GateList(TypedDict):
    """The gates, and the tasks completed without passing them."""

    gates: list[GateView]
    unattested: list[WorknodeRef]


def gates_of(context: Context, task_id: WorknodeId) -> list[Gate]:
    """
    Return the gates that a task must pass before it is completed.

    A task that exists only to run another task's gates has none of its own. Nor has a part, since
    only the final result of a restarted task passes its gates.
    """
    store = context.node.replica.store
    is_exempt = checked_task(store, task_id) or part_of(store, task_id)
    gates = [] if is_exempt else gates_for(store, task_id)
    if not any(gate.rules.get("where") for gate in gates):
        return gates
    return matching(context, gates, context.view(task_id))


def review_gates(context: Context, task_id: WorknodeId) -> list[str]:
    """Return the names of a task's gates that an agent must review."""
    return [gate.name for gate in gates_of(context, task_id) if gate.rules.get("review")]


def matching(context: Context, gates: Iterable[Gate], view: Mapping[str, Json]) -> list[Gate]:
    """
    Return the gates that apply to the task whose JSON form is *view*.

    A gate applies if it has no `where` filter, or if the task matches that filter.
    """
    parsing = parse_context(context)
    return [
        gate
        for gate in gates
        if not (where := gate.rules.get("where")) or Predicate(str(where), parsing)(view)
    ]


def required_verdicts(gates: Iterable[Gate]) -> set[Verdict]:
    """Return the approvals (automated, human or both) that these gates require."""
    return {name for gate in gates for name in verdicts_required_by(gate)}


def missing_verdicts(context: Context, task_id: WorknodeId, delivery: Delivery) -> set[Verdict]:
    """Return the approvals (automated or human) that a task's delivery still needs."""
    if "needs" in delivery.document or OVERRIDE in delivery.approvals:
        return set(delivery.missing)
    # A delivery that 0.1.0 has stored names no human gates.
    required = required_verdicts(gates_of(context, task_id))
    return {name for name in required if name not in delivery.approvals}


def is_own_delivery(context: Context, task_id: WorknodeId) -> bool:
    """Return whether the task's delivery is the caller's own."""
    replica = context.node.replica
    caller = Caller.of(context)
    delivery = current_delivery(replica, task_id)
    if delivery is None or replica.author_of(delivery.dot) != caller.author:
        return False
    claim = replica.store.task_state(task_id).claims.get((caller.author, delivery.attempt))
    return claim is not None and caller.has_made(replica, claim)


def copied_gates(
    gates: Iterable[Gate], task: WorknodeId, *, taken: Iterable[str] = ()
) -> Iterator[Write]:
    """Yield the writes that put *gates* on a task unconditionally, under names not *taken*."""
    names = list(taken)
    for gate in gates:
        names.append(f"{gate.name}-{len(names)}" if gate.name in names else gate.name)
        rules = {name: rule for name, rule in gate.rules.items() if name != "where"}
        yield SetRegister(task, NS_PLAN, f"{PREFIX}{names[-1]}", from_json(rules))


def guard_writes(context: Context, item: WorknodeId) -> list[Write]:
    """Return the write that marks an item as `GUARDED`. It is made once, to keep its time."""
    is_marked = read_fields(context.node.replica, item).register(NS_PLAN, GUARDED)
    return [] if is_marked else [SetRegister(item, NS_PLAN, GUARDED, True)]


async def add(context: Context, args: GateAddArgs) -> GateView:
    """Define a gate that a subtree's tasks must pass, replacing any of the same name."""
    subtree = context.subtree(args["on"])
    name = args["name"].strip()
    if not name or len(name.encode()) > _NAME_BYTES_MAX:
        raise UsageError(
            f"{name!r:.80} is not a valid name for a gate",
            hint=f"use 1 to {_NAME_BYTES_MAX} bytes",
        )
    gate = Gate(name, subtree, _rules(args))
    if not verdicts_required_by(gate):
        raise UsageError(
            f"the gate {name} has nothing to check",
            hint="add a requirement, such as --run 'make test' or --human",
        )
    if ("coverage" in gate.rules) != ("report" in gate.rules):
        raise UsageError(
            "--coverage and --report must be used together",
            hint="for example: --coverage 95 --report coverage.lcov",
        )
    if args["where"]:
        Predicate(args["where"], parse_context(context)).check_words()
    names = {other.name for other in gates_at(context.node.replica.store, subtree)}
    if len(names | {name}) > GATES_MAX:
        raise UsageError(
            f"the limit of {GATES_MAX} gates is reached",
            hint="remove one first: mesh gate remove NAME",
        )
    definition = SetRegister(subtree, NS_PLAN, PREFIX + name, from_json(gate.rules))
    await context.submit([definition, *guard_writes(context, subtree)])
    return _view(context, gate)


def _rules(args: GateAddArgs) -> GateRules:
    rules: GateRules = {"enforced": True}
    for text_key in ("run", "report", "review", "where"):
        if text := args[text_key]:
            rules[text_key] = text
    for limit_key in ("coverage", "complexity", "lines"):
        if limit := args[limit_key]:
            rules[limit_key] = limit
    for flag_key in ("documented", "human"):
        if args[flag_key]:
            rules[flag_key] = True
    return rules


async def remove(context: Context, args: GateRemoveArgs) -> GateView:
    subtree = context.subtree(args["on"])
    name = args["name"]
    gate = next(
        (other for other in gates_at(context.node.replica.store, subtree) if other.name == name),
        None,
    )
    if gate is None:
        raise NotFound(
            f"that item has no gate named {name!r:.60}",
            hint="`mesh gate list` shows each gate and its item",
        )
    in_review = filter(context.can_see, context.node.tasks.parked(Stage.REVIEW))
    waiting = sum(_waits_for(context, task, gate) for task in in_review)
    await context.submit([SetRegister(subtree, NS_PLAN, PREFIX + name, None)])
    if waiting:
        context.warn(
            f"the work of {counted(waiting, 'task')} was delivered under this gate, and still "
            "waits for approval; see: mesh review"
        )
    return _view(context, gate)


def _waits_for(context: Context, task_id: WorknodeId, gate: Gate) -> bool:
    delivery = current_delivery(context.node.replica, task_id)
    missing = missing_verdicts(context, task_id, delivery) if delivery else set()
    return bool(missing & required_verdicts([gate])) and gate in gates_of(context, task_id)


async def list_(context: Context, args: GateListArgs) -> GateList:
    """
    List the gates defined on an item, its ancestors and its descendants.

    Also list the tasks below the item that were completed without passing their gates.
    """
    replica = context.node.replica
    subtree = context.subtree(args["on"])
    gates = gates_over(replica.store, subtree)
    unattested = []
    for number, (_, task_id) in enumerate(await descendants(context.node, subtree, _GATED), 1):
        if number % _CHECKPOINT_ITEMS == 0:
            await trio.lowlevel.checkpoint()
        gates += gates_at(replica.store, task_id)
        if kind_of(replica.store, task_id) in CLAIMABLE and _is_unattested(context, task_id):
            unattested.append(reference(replica, task_id))
    return {"gates": [_view(context, gate) for gate in gates], "unattested": unattested}


def _is_unattested(context: Context, task_id: WorknodeId) -> bool:
    replica = context.node.replica
    fields = read_fields(replica, task_id)
    if fields.register(*STATUS) != COMPLETED or fields.register(NS_APPROVAL, OVERRIDE):
        return False
    row = context.node.tasks.row(task_id)
    delivery = current_delivery(replica, task_id)
    if row is not None and row.parked is not None:
        return True
    if history_of(replica.store, task_id).is_done_by_subtasks:
        return False
    required = required_verdicts(gates_of(context, task_id))
    return not all(delivery and name in delivery.approvals for name in required)


def _view(context: Context, gate: Gate) -> GateView:
    return {"name": gate.name, "of": context.view(gate.defined_on)["path"], **gate.rules}
