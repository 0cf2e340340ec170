"""
Gates: what must hold before a task below a place counts as completed.

Finishing a gated task delivers it: the claim is released and a check subtask is created. A
validator claims the check and runs it locally (`cli.worker.gate_check`). If every gate passes, the
task is attested and completed; otherwise it is ready again, with the findings as a comment.

Gates and attestations stand in the namespaces that ask for PLAN and APPROVE, so who only works can
neither change the one nor write the other.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, TypedDict

import trio

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_APPROVAL, NS_COMMENT, NS_PLAIN, NS_PLAN
from capability.values import TAG_PAIRS, Value
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.writes import (
    AddToSet,
    Append,
    ClaimTask,
    Create,
    FinishTask,
    ReleaseTask,
    SetRegister,
    Write,
)
from mesh.features.agents.claim_views import Caller
from mesh.features.memory.handlers import who_says
from mesh.features.policy.file_scopes import committed, revision
from mesh.features.query.listing import WorknodeRef, door_of, reference
from mesh.operations.args import (
    GateAddArgs,
    GateCheckArgs,
    GateListArgs,
    GateRemoveArgs,
    GateVerdictArgs,
)
from mesh.operations.context import Context
from mesh.worknode.names import above, short_id, title_of
from mesh.worknode.predicate import Predicate
from mesh.worknode.reading import Readable, look
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.text import from_json, id_text, node_of, node_value, to_json
from mesh.worknode.view import WorknodeSummary, kind_of, walk

#: Begins the names of the registers of a place that define its gates.
PREFIX: Final = "_gate:"
#: What a validator's task checks; what was delivered; what was attested of it.
CHECKS: Final = "_checks"
DELIVERED: Final = "delivered"
ATTESTED: Final = "attested"
SKILL: Final = "validate"
#: Begins the birth keys of the tasks by which others are checked; no text that people give does.
_KEY: Final = b"\xffcheck "
_HOW: Final = (
    "`mesh gate check {check}`, in a clone of the repository, measures what was delivered and "
    "writes the outcome; then `mesh done {check}`. It takes the right to approve."
)
#: Gates of one place. A guess.
GATES_MAX: Final = 32
#: Files listed per delivery; their names must fit in one field. For a larger change, the whole
#: repository is measured.
FILES_MAX: Final = 200
#: Of the findings of one check, so that four bytes each stay below a field's bound.
FINDINGS_CHARACTERS_MAX: Final = 15_000
_FINDING_CHARACTERS: Final = 1_000
#: After so many Worknodes others get their turn.
_TURN: Final = 200


class GateRules(TypedDict, total=False):
    """The conditions of a gate, as stored in its register."""

    run: str
    coverage: int
    report: str
    complexity: int
    lines: int
    documented: bool
    where: str


class NamedGate(GateRules):
    """A gate as a validator receives it."""

    name: str


class GateView(NamedGate):
    """A gate with the path of the Worknode that defines it."""

    of: str


class GateList(TypedDict):
    """Gates, and the tasks that were completed without passing them."""

    gates: list[GateView]
    unattested: list[WorknodeRef]


class GateCheck(TypedDict):
    """The gates of a task, and the commit and files to measure."""

    id: str
    title: str
    is_check: bool
    gates: list[NamedGate]
    commit: str | None
    files: list[str]


@frozen
class Gate:
    """One of them, where it was said, and what it asks for."""

    name: str
    place: WorknodeId
    asks: GateRules


def gates_over(replica: Readable, target_id: WorknodeId) -> Iterator[Gate]:
    """The gates of the places above *target_id*, the nearest first. Cost: O(depth)."""
    for place in (target_id, *above(replica.store, target_id)):
        yield from _gates_at(replica, place)


def _gates_at(replica: Readable, place: WorknodeId) -> Iterator[Gate]:
    record = replica.store.worknodes.get(place)
    for (ns, name, type_code), cell in sorted((record.cells if record else {}).items()):
        if ns == NS_PLAN and type_code == REGISTER and name.startswith(PREFIX):
            assert isinstance(cell, RegisterCell)
            asks: GateRules | None = to_json(cell.value)
            if isinstance(asks, dict):
                yield Gate(name.removeprefix(PREFIX), place, asks)


def _is_check(replica: Readable, task: WorknodeId) -> bool:
    """By its birth, which nobody can change: else a field would open all gates."""
    birth = replica.store.births.get(task)
    return birth is not None and birth.key_class == CLASS_SHARED and birth.key.startswith(_KEY)


def _gates_of(context: Context, task: WorknodeId) -> list[Gate]:
    """Those that a task has to pass; a check itself passes none."""
    replica = context.node.replica
    if _is_check(replica, task):
        return []
    found = []
    for gate in gates_over(replica, task):
        where = gate.asks.get("where")
        if not where or Predicate(str(where), door_of(context))(context.view(task)):
            found.append(gate)
    return found


# -- delivering -----------------------------------------------------------------------------------


async def deliver(
    context: Context, task: WorknodeId, account: Value, folder: str | None
) -> WorknodeId | None:
    """
    Hand *task* over to validators, if it has gates; the task by which they check it.

    None if it has none: then it is finished as ever.
    """
    _refuse_unchecked(context, task)
    if not _gates_of(context, task):
        return None
    replica, caller = context.node.replica, Caller.of(context)
    course = replica.store.course(task)
    if course.is_ended:
        return None
    claim = caller.last_claim(replica, course)
    if claim is None or claim is not course.holder:
        raise Precondition(
            f"{short_id(replica, task)} has gates: claim it before you finish it",
            hint=f"mesh claim {short_id(replica, task)}",
        )
    branch = look(replica, task).register(NS_PLAIN, "branch")
    known, files, tip = branch if isinstance(branch, str) else None, [], None
    if folder:
        since_s = milliseconds(claim.hlc) // 1_000
        files, tip = await committed(folder, known, since_s), await revision(folder, known)
    made = {
        "attempt": claim.attempt,
        "by": who_says(context),
        "commit": tip,
        "files": files if len(files) <= FILES_MAX else [],
    }
    key = _KEY + str(claim.attempt).encode()
    check = worknode_id(task, CLASS_SHARED, key)
    writes: list[Write] = [
        Create(task, "task", shared_key=key),
        SetRegister(check, NS_PLAIN, "title", f"Check: {title_of(replica, task)}"[:250]),
        SetRegister(check, NS_PLAIN, "description", _HOW.format(check=id_text(check)[:12])),
        SetRegister(check, NS_PLAIN, CHECKS, node_value(task)),
        AddToSet(check, NS_PLAIN, "skills", SKILL),
        SetRegister(task, NS_PLAIN, DELIVERED, from_json(made)),
        SetRegister(task, NS_PLAIN, "_result", account),
        ReleaseTask(task),
    ]
    await context.submit(writes)
    return check


def _refuse_unchecked(context: Context, check: WorknodeId) -> None:
    """Who has taken a check by mistake has not done it by saying so."""
    replica = context.node.replica
    task = replica.store.births[check].parent if _is_check(replica, check) else None
    if task is None or replica.store.course(task).is_ended:
        return
    sight = look(replica, task)
    said, made = sight.register(NS_APPROVAL, ATTESTED), sight.register(NS_PLAIN, DELIVERED)
    verdict_of = to_json(said)
    if not isinstance(verdict_of, dict) or verdict_of.get("delivered") != to_json(made):
        short = short_id(replica, check)
        raise Precondition(f"{short} was not checked", hint=f"mesh gate check {short}")


# -- checking -------------------------------------------------------------------------------------


async def about(context: Context, args: GateCheckArgs) -> GateCheck:
    """What is to be measured for a task, or for the task that a validator has taken."""
    replica = context.node.replica
    target_id = resolve(replica, args["node"] or "")
    task = node_of(look(replica, target_id).register(NS_PLAIN, CHECKS)) or target_id
    delivered = to_json(look(replica, task).register(NS_PLAIN, DELIVERED))
    made = delivered if isinstance(delivered, dict) else {}
    return {
        "id": id_text(task),
        "title": title_of(replica, task),
        "is_check": task != target_id,
        "gates": [{"name": gate.name, **gate.asks} for gate in _gates_of(context, task)],
        "commit": made.get("commit"),
        "files": made.get("files") or [],
    }


async def verdict(context: Context, args: GateVerdictArgs) -> WorknodeSummary:
    """
    Attest what was delivered, and complete it; or give it back with what was found.

    The task that checks it is the caller's own, and is finished by him.
    """
    replica = context.node.replica
    check = resolve(replica, args["node"])
    task = node_of(look(replica, check).register(NS_PLAIN, CHECKS))
    if task is None:
        raise Precondition(f"{short_id(replica, check)} checks nothing", hint="mesh ready")
    sight, who = look(replica, task), who_says(context)
    made = to_json(sight.register(NS_PLAIN, DELIVERED))
    course = replica.store.course(task)
    if course.is_ended:
        return context.response(task)
    found = _cut(args["findings"])
    said = {"by": who, "findings": found, "delivered": made}
    writes: list[Write] = [SetRegister(task, NS_APPROVAL, ATTESTED, from_json(said))]
    if found:
        lines = "\n".join(f"- {one}" for one in found)
        told = (TAG_PAIRS, ("text", f"Rejected by {who}:\n{lines}"))
        writes.append(Append(task, NS_COMMENT, "comments", told))
    else:
        if course.holder is not None:
            raise Precondition(
                f"somebody works on {short_id(replica, task)} again", hint="it is delivered anew"
            )
        account = sight.register(NS_PLAIN, "_result")
        writes += [ClaimTask(task, 0), FinishTask(task, ok=True, account=account)]
    await context.submit(writes)
    return context.response(task)


def _cut(findings: Sequence[str]) -> list[str]:
    """As many as there is room for, and how many more there are."""
    found: list[str] = []
    for one in findings:
        if sum(map(len, found)) + len(one) > FINDINGS_CHARACTERS_MAX - _FINDING_CHARACTERS:
            return [*found, f"and {len(findings) - len(found)} more"]
        found.append(one if len(one) <= _FINDING_CHARACTERS else one[:_FINDING_CHARACTERS] + "…")
    return found


# -- gates themselves -----------------------------------------------------------------------------


def _place(context: Context, on: str | None) -> WorknodeId:
    replica = context.node.replica
    return resolve(replica, on) if on else replica.store.root


async def add(context: Context, args: GateAddArgs) -> GateView:
    place, name = _place(context, args["on"]), args["name"].strip()
    asks: GateRules = {}
    for text_key in ("run", "report", "where"):
        if (text := args[text_key]) is not None:
            asks[text_key] = text
    for limit_key in ("coverage", "complexity", "lines"):
        if limit := args[limit_key]:
            asks[limit_key] = limit
    if args["documented"]:
        asks["documented"] = True
    if not set(asks) - {"where", "report"} or not name or len(name.encode()) > 64:
        raise UsageError("what must hold?", hint="mesh gate add tests --run 'make test'")
    if ("coverage" in asks) != ("report" in asks):
        raise UsageError(
            "coverage is read from a report", hint="--coverage 95 --report coverage.lcov"
        )
    if args["where"]:
        Predicate(args["where"], door_of(context))
    known = [gate for gate in gates_over(context.node.replica, place) if gate.place == place]
    if len(known) >= GATES_MAX and name not in {gate.name for gate in known}:
        raise UsageError(f"there are {GATES_MAX} gates already", hint="mesh gate remove")
    write = SetRegister(place, NS_PLAN, PREFIX + name, from_json(asks))
    await context.submit([write])
    return _view(context, Gate(name, place, asks))


async def remove(context: Context, args: GateRemoveArgs) -> GateView:
    place, name = _place(context, args["on"]), args["name"]
    known = {gate.name: gate for gate in gates_over(context.node.replica, place)}
    gate = known.get(name)
    if gate is None or gate.place != place:
        raise NotFound(f"no gate {name!r:.60} there", hint="mesh gate list")
    write = SetRegister(place, NS_PLAN, PREFIX + name, None)
    await context.submit([write])
    return _view(context, gate)


async def list_(context: Context, args: GateListArgs) -> GateList:
    """The gates over and below a Worknode, and what was completed there without passing them."""
    replica, target_id = context.node.replica, _place(context, args["on"])
    gates, passed_by = list(gates_over(replica, target_id)), []
    for number, (_, task) in enumerate(walk(replica.store, target_id)):
        if number % _TURN == _TURN - 1:
            await trio.lowlevel.checkpoint()
        if task != target_id:
            gates += _gates_at(replica, task)
        if kind_of(replica.store, task) not in CLAIMABLE:
            continue
        if replica.store.course(task).result is None or _is_attested(replica, task):
            continue
        if _gates_of(context, task):
            passed_by.append(reference(replica, task))
    return {"gates": [_view(context, gate) for gate in gates], "unattested": passed_by}


def _view(context: Context, gate: Gate) -> GateView:
    return {"name": gate.name, "of": context.view(gate.place)["path"], **gate.asks}


def _is_attested(replica: Readable, task: WorknodeId) -> bool:
    """Whether a validator has found nothing in what was delivered last."""
    sight = look(replica, task)
    said = to_json(sight.register(NS_APPROVAL, ATTESTED))
    made = to_json(sight.register(NS_PLAIN, DELIVERED))
    return isinstance(said, dict) and not said.get("findings") and said.get("delivered") == made
