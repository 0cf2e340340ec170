"""
Plans: which files the tasks of a subtree may change, in which phase and by which agent.

A subtree has at most one plan Worknode, with a derived id. Its rules are in the PLAN namespace, so
a member without that permission cannot change, replace or archive them away.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import dropwhile
from typing import Final, TypedDict

from capability.ids import (
    CLASS_OWN,
    CLASS_SHARED,
    NONCE_BYTES,
    WorknodeId,
    digest,
    own_key,
    worknode_id,
)
from capability.ops import NS_PLAIN, NS_PLAN, NS_SELF, NS_WORK
from capability.permissions import PLAN
from crdt.cells import SET
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.core.effects import Log
from mesh.core.errors import MeshError, NotFound, PlanViolation, UsageError
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.agents.assignment import names_of
from mesh.features.agents.claim_views import Caller
from mesh.features.memory.handlers import held_by, who_says
from mesh.features.policy.file_scopes import checked, committed, in_repository, is_within
from mesh.operations.args import PlanAddArgs, PlanCheckArgs, PlanPhaseArgs, PlanShowArgs
from mesh.operations.context import Context
from mesh.replica.authority.revoke import membership_of
from mesh.worknode.compose import checked_title
from mesh.worknode.folders import ALERTS, folder_named, folder_writes
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.names import above, short_id, title_of
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.record import CLAIMABLE, CLOSED
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, from_json, id_text, to_json
from mesh.worknode.view import kind_of, walk

KEY: Final = b"plan"
#: The prefix of an alert's `about` field when the alert is a plan violation.
ABOUT: Final = "plan "
#: The argument of `mesh plan phase` that ends the plan.
END: Final = "end"
#: Phases, and agents with their own scope, in one plan. Guesses.
PHASES_MAX: Final = 64
AGENTS_MAX: Final = 256
#: Files named in one error, to keep it short for an agent; the rest are counted.
NAMED_MAX: Final = 5
_NONCE: Final = b"worknode-mesh plan violation"


class ScopeView(TypedDict):
    """The file patterns of one phase or agent."""

    name: str
    files: list[str]


class PlanView(TypedDict):
    """A plan with the path of the Worknode that it governs."""

    id: str
    short: str
    title: str
    of: str
    phase: str | None
    phases: list[ScopeView]
    agents: list[ScopeView]
    files_max: int | None
    auto: bool


class CheckedPath(TypedDict):
    """A path from the request, and its repository-relative form if it has one."""

    path: str
    file: str | None


@frozen
class Scope:
    """The file patterns of one phase or agent."""

    name: str
    files: tuple[str, ...]


@frozen
class Plan:
    """The rules of one subtree, and its current phase."""

    id: WorknodeId
    phase: str
    phases: tuple[Scope, ...]
    agents: tuple[Scope, ...]
    files_max: int | None
    #: Whether the phase advances by itself.
    is_auto: bool = False

    def postpones(self, labels: Collection[object]) -> bool:
        """Return whether a task with these *labels* belongs only to phases that are yet to come."""
        names = [one.name for one in self.phases]
        own = [at for at, name in enumerate(names) if name in labels]
        return self.is_auto and bool(own) and self.phase in names[: own[0]]

    def refuses(self, path: str, names: frozenset[str], *, is_over: bool) -> str:
        """
        Return why an agent with these *names* may not change *path*; empty if it may.

        With *is_over* the change was made earlier, so the earlier phases count, too.
        """
        at = next((at for at, one in enumerate(self.phases) if one.name == self.phase), None)
        now = None if at is None else self.phases[at]
        before = self.phases[:at] if is_over else ()
        if now is not None and not any(is_within(path, one.files) for one in (now, *before)):
            later = [one.name for one in self.phases if is_within(path, one.files)]
            when = f", but within {' and '.join(later)}" if later else ""
            return f"{path} is outside of the phase {now.name} ({', '.join(now.files)}){when}"
        own = [one for one in self.agents if any(fnmatchcase(name, one.name) for name in names)]
        if own and not any(is_within(path, one.files) for one in own):
            files = ", ".join(each for one in own for each in one.files)
            return f"{path} is outside of what {own[0].name} may change ({files})"
        return ""


def plan_at(replica: Readable, place: WorknodeId, *, is_any: bool = False) -> Plan | None:
    """Return the plan defined on this Worknode. One that has ended needs *is_any*."""
    plan_id = worknode_id(place, CLASS_SHARED, KEY)
    if not replica.store.exists(plan_id):
        return None
    reader = read_fields(replica, plan_id)
    phase, rules = reader.register(NS_PLAN, "phase"), to_json(reader.register(NS_PLAN, "rules"))
    if not isinstance(rules, dict) or not (is_any or phase):
        return None
    most = rules.get("files_max")
    phases, is_auto = _scopes(rules.get("phases")), rules.get("auto") is True
    current = phase if isinstance(phase, str) else ""
    return Plan(
        plan_id,
        _reached(replica, place, phases, current) if is_auto else current,
        phases,
        _scopes(rules.get("agents")),
        most if type(most) is int else None,
        is_auto,
    )


def _reached(replica: Readable, place: WorknodeId, phases: Sequence[Scope], start: str) -> str:
    """Return the first phase from *start* that has open tasks, or none yet. Cost: O(subtree)."""
    names = list(dropwhile(start.__ne__, (one.name for one in phases)))
    is_finished: dict[object, bool] = {}
    for _, item in walk(replica.store, place):
        fields = read_fields(replica, item)
        for label in fields.members(NS_PLAIN, "labels", SET):
            if label in names and kind_of(replica.store, item) in CLAIMABLE:
                is_closed = fields.register(NS_WORK, "status") in CLOSED
                is_finished[label] = is_finished.get(label, True) and is_closed
    return next(
        (name for name in names if not is_finished.get(name)), names[-1] if names else start
    )


def _scopes(said: Json) -> tuple[Scope, ...]:
    """Parse a list of scopes, skipping whatever a later version may have added."""
    found = []
    for one in said if isinstance(said, list) else ():
        match one:
            case {"name": str(name), "files": [*files]}:
                found.append(Scope(name, tuple(str(each) for each in files)))
    return tuple(found)


def plans_over(replica: Readable, target_id: WorknodeId) -> Iterator[Plan]:
    """Yield every plan that applies to a Worknode, nearest first. All of them must be obeyed."""
    for place in (target_id, *above(replica.store, target_id)):
        if (plan := plan_at(replica, place)) is not None:
            yield plan


# -- keeping to them ------------------------------------------------------------------------------


async def refuse(context: Context, paths: Sequence[str], task: WorknodeId | None = None) -> None:
    """
    Refuse changes to files that the plans of the caller's tasks do not allow.

    Args:
        context: The current call.
        paths: Relative to the repository's root.
        task: The task for which the files were changed. Without one, they are about to be changed
            for any task that the caller holds.

    Raises:
        PlanViolation: With the first reasons. Each file also raises one alert.
    """
    replica = context.node.replica
    caller = Caller.of(context)
    tasks = [task] if task else held_by(context, caller) or [replica.store.root]
    over = [list(plans_over(replica, one)) for one in tasks]
    if not all(over):
        return
    names, is_over = names_of(context, caller), task is not None
    found: dict[str, tuple[Plan, str]] = {}
    for path in paths:
        # A path is allowed if any of the tasks allows it.
        whys = [next(_refusals(plans, path, names, is_over=is_over), None) for plans in over]
        if all(whys) and whys[0] is not None:
            found[path] = whys[0]
    most = min((plan.files_max for plan in over[0] if plan.files_max is not None), default=None)
    if task is not None and most is not None and len(paths) > most:
        found[""] = over[0][0], f"{len(paths)} files were changed, and a task may change {most}"
    if not found:
        return
    for path, (plan, why) in list(found.items())[:NAMED_MAX]:
        await _raise_alert(context, plan, path, why)
    more = f"; and {len(found) - NAMED_MAX} more" if len(found) > NAMED_MAX else ""
    said = "; ".join(why for _, why in list(found.values())[:NAMED_MAX])
    raise PlanViolation(
        f"plan_violation: {said}{more}",
        hint=(
            "`mesh plan show` lists the files that may be changed; `mesh plan phase` switches to "
            "another phase"
        ),
    )


def _refusals(
    plans: Sequence[Plan], path: str, names: frozenset[str], *, is_over: bool
) -> Iterator[tuple[Plan, str]]:
    for plan in plans:
        if why := plan.refuses(path, names, is_over=is_over):
            yield plan, why


async def _raise_alert(context: Context, plan: Plan, path: str, why: str) -> None:
    """Raise an alert for planners, once per agent, file and phase."""
    replica, who = context.node.replica, who_says(context)
    place = folder_named(replica.store, ALERTS)
    cause = b"\0".join([plan.id, plan.phase.encode(), who.encode(), path.encode()])
    nonce = digest(_NONCE, cause, NONCE_BYTES)
    alert = worknode_id(place, CLASS_OWN, own_key(replica.author, nonce))
    if replica.store.exists(alert):
        return
    writes: list[Write] = [
        *folder_writes(replica.store, ALERTS),
        Create(place, "alert", nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", f"{who}: {why}"[:500]),
        SetRegister(alert, NS_SELF, "about", ABOUT + id_text(plan.id)),
        SetRegister(alert, NS_SELF, "severity", "high"),
    ]
    try:
        await context.node.submit(writes)
    except MeshError as error:
        # A member limited to one subtree cannot raise the alert; the change is still refused.
        context.node.log(Log("warning", "plan.not_told", (("error", error.message),)))


async def refuse_committed(context: Context, task: WorknodeId, folder: str | None) -> None:
    """Check the commits made for *task* against its plans, in case the hooks were bypassed."""
    replica = context.node.replica
    if not folder or next(plans_over(replica, task), None) is None:
        return
    claim = Caller.of(context).last_claim(replica, replica.store.course(task))
    creation = replica.store.creation(task)
    assert creation is not None, "it was looked up"
    since_ms = milliseconds(creation[1].hlc if claim is None else claim.hlc)
    branch = read_fields(replica, task).register(NS_PLAIN, "branch")
    known = branch if isinstance(branch, str) else None
    files = await committed(folder, known, since_ms // 1_000)
    await refuse(context, files, task)


def may_plan(context: Context) -> bool:
    """Return whether this node has the permission PLAN on any subtree."""
    held, me = context.node.replica.held, context.node.node_key
    if held.ledger.leads(me):
        return True
    grants = (held.ledger.grant(one) for one in membership_of(held, me))
    return any(grant is not None and grant.perms & PLAN for grant in grants)


def broken(context: Context, count: int) -> list[str]:
    """Return the titles of the latest unresolved plan violations."""
    replica = context.node.replica
    place, found = folder_named(replica.store, ALERTS), []
    for alert in reversed(replica.store.siblings(place)):
        reader = read_fields(replica, alert)
        about = reader.register(NS_SELF, "about")
        if isinstance(about, str) and about.startswith(ABOUT):
            if reader.register(NS_WORK, "status") != "over":
                found.append(title_of(replica, alert, reader))
            if len(found) >= count:
                break
    return found


# -- operations -----------------------------------------------------------------------------------


def _subtree(context: Context, on: str | None) -> WorknodeId:
    replica = context.node.replica
    return resolve(replica, on) if on else replica.store.root


async def add(context: Context, args: PlanAddArgs) -> PlanView:
    """Define the plan of a subtree, replacing any earlier one."""
    replica, place = context.node.replica, _subtree(context, args["on"])
    phases = [_read_scope(text) for text in args["phase"]]
    agents = [_read_scope(text) for text in args["agent"]]
    if not phases and not agents and args["files"] is None:
        raise UsageError("the plan has no rules", hint="add one: --phase 'build: src/**, tests/**'")
    if len(phases) > PHASES_MAX or len(agents) > AGENTS_MAX:
        raise UsageError(
            "the plan has too many phases or agents",
            hint="split it into separate plans for smaller subtrees",
        )
    for one in agents:
        one["name"] = searchable(one["name"])
    plan_id = worknode_id(place, CLASS_SHARED, KEY)
    rules = {"phases": phases, "agents": agents, "files_max": args["files"], "auto": args["auto"]}
    if any(one["name"] == END for one in phases):
        raise UsageError(
            f"a phase of a plan cannot be named `{END}`, which is reserved for ending the plan",
            hint="choose another name",
        )
    first = phases[0]["name"] if phases else "always"
    writes: list[Write] = []
    if not replica.store.exists(plan_id):
        writes.append(Create(place, "plan", shared_key=KEY))
    title = args["title"] or f"Plan of {title_of(replica, place)}"
    writes += [
        SetRegister(plan_id, NS_PLAIN, "title", checked_title(title)),
        SetRegister(plan_id, NS_WORK, "status", "active"),
        SetRegister(plan_id, NS_PLAN, "rules", from_json(rules)),
        SetRegister(plan_id, NS_PLAN, "phase", first),
    ]
    await context.submit(writes)
    return _plan_view(context, place)


def _read_scope(text: str) -> ScopeView:
    name, sign, files = text.partition(":")
    if not sign or not name.strip():
        raise UsageError(
            f"the rule {text!r:.80} does not start with a phase or agent name",
            hint="write NAME: PATTERNS, such as 'build: src/**, tests/**'",
        )
    return {"name": name.strip(), "files": checked(files)}


async def show(context: Context, args: PlanShowArgs) -> list[PlanView]:
    """List the plans that apply to a Worknode, nearest first."""
    replica, target_id = context.node.replica, _subtree(context, args["on"])
    places = (target_id, *above(replica.store, target_id))
    return [_plan_view(context, place) for place in places if plan_at(replica, place, is_any=True)]


def _plan_view(context: Context, place: WorknodeId) -> PlanView:
    replica = context.node.replica
    plan = plan_at(replica, place, is_any=True)
    assert plan is not None, "it was looked up"
    return {
        "id": id_text(plan.id),
        "short": short_id(replica, plan.id),
        "title": title_of(replica, plan.id),
        "of": context.view(place)["path"],
        "phase": plan.phase or None,
        "phases": [{"name": one.name, "files": list(one.files)} for one in plan.phases],
        "agents": [{"name": one.name, "files": list(one.files)} for one in plan.agents],
        "files_max": plan.files_max,
        "auto": plan.is_auto,
    }


async def phase(context: Context, args: PlanPhaseArgs) -> PlanView:
    """Switch a plan to another phase, or end it."""
    replica, place = context.node.replica, _subtree(context, args["on"])
    plan = plan_at(replica, place, is_any=True)
    if plan is None:
        raise NotFound(
            "there is no plan",
            hint="create one with `mesh plan add`, or name the item that has it: --on ITEM",
        )
    names, wanted = [one.name for one in plan.phases], args["phase"]
    if wanted not in [*names, END]:
        known = ", ".join([*names, END])
        raise UsageError(f"the plan has no phase {wanted!r:.60}", hint=f"choose one of {known}")
    is_end = wanted == END
    writes: list[Write] = [
        SetRegister(plan.id, NS_PLAN, "phase", None if is_end else wanted),
        SetRegister(plan.id, NS_WORK, "status", "completed" if is_end else "active"),
    ]
    await context.submit(writes)
    return _plan_view(context, place)


async def check(context: Context, args: PlanCheckArgs) -> list[CheckedPath]:
    """Check that the caller may change these files now."""
    task = resolve(context.node.replica, args["on"]) if args["on"] else None
    folder = args["folder"] or "/"
    known = {path: in_repository(folder, path) for path in args["paths"]}
    await refuse(context, [path for path in known.values() if path is not None], task)
    return [{"path": path, "file": file} for path, file in known.items()]
