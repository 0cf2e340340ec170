"""
Plans: which files the tasks of a subtree may change, in which phase and by which agent.

A subtree has at most one plan item, with a derived id. Its rules are in the PLAN namespace, so
a member without that permission cannot change, replace or archive them away.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import dropwhile
from typing import Final, NoReturn, TypedDict

from capability.ids import (
    CLASS_OWN,
    CLASS_SHARED,
    NONCE_BYTES,
    WorknodeId,
    digest,
    own_key,
    worknode_id,
)
from capability.member_scopes import RECORDING
from capability.ops import NS_PLAIN, NS_PLAN, NS_SELF, NS_WORK
from capability.permissions import PLAN
from crdt.cells import SET
from crdt.classes import frozen
from mesh.core.effects import Log
from mesh.core.errors import MeshError, NotFound, PlanViolation, UsageError
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.agents.assignment import names_of
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.record_scopes import scope_for
from mesh.features.memory.handlers import caller_name, tasks_claimed_by
from mesh.features.policy.file_scopes import (
    in_repository,
    is_within,
    parse_patterns,
)
from mesh.features.policy.gates import guard_writes
from mesh.operations.args import PlanAddArgs, PlanCheckArgs, PlanPhaseArgs, PlanShowArgs
from mesh.operations.context import Context
from mesh.replica.authority.revoke import membership_of
from mesh.worknode.items.compose import checked_title
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of, walk
from mesh.worknode.lookup.names import ancestors_of, short_id, title_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.lookup.unfinished import unfinished_below
from mesh.worknode.state.record import CLAIMABLE, CLOSED
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import Json, from_json, id_text, to_json
from mesh.worknode.system.folders import ALERTS, folder_named, folder_writes, items_in

KEY: Final = b"plan"
#: The prefix of an alert's `about` field when the alert is a plan violation.
ABOUT: Final = "plan "
#: The register of such an alert with the task, the path and the names of the agent.
CAUSE: Final = "_violation"
#: The argument of `mesh plan phase` that ends the plan.
END: Final = "end"
#: Phases, and agents with their own scope, in one plan. Guesses.
PHASES_MAX: Final = 64
AGENTS_MAX: Final = 256
#: Files named in one error, to keep it short for an agent; the rest are counted.
LISTED_MAX: Final = 5
_NONCE: Final = b"worknode-mesh plan violation"


class ScopeView(TypedDict):
    """The glob patterns of the files that may be changed by one agent or in one phase."""

    name: str
    files: list[str]


class PlanView(TypedDict):
    """A plan as JSON; `of` is its subtree's path."""

    id: str
    short: str
    title: str
    of: str
    phase: str | None
    phases: list[ScopeView]
    agents: list[ScopeView]
    files_max: int | None
    auto: bool
    keep: list[str]


class CheckedPath(TypedDict):
    """
    A path that the caller may edit, according to `mesh plan check`.

    `file` is the path relative to its git repository, or None if it is outside any.
    """

    path: str
    file: str | None


@frozen
class Scope:
    """The glob patterns of the files that may be changed by one agent or in one phase."""

    name: str
    files: tuple[str, ...]


@frozen
class Plan:
    """A subtree's plan. Its phases are ordered, and `phase` is the current one."""

    id: WorknodeId
    phase: str
    phases: tuple[Scope, ...]
    agents: tuple[Scope, ...]
    files_max: int | None
    #: Whether the phase advances by itself.
    is_auto: bool = False
    #: The patterns of the files that may not be deleted or renamed.
    keep: tuple[str, ...] = ()

    def postpones(self, labels: Collection[object]) -> bool:
        """
        Return whether a task must wait because its *labels* name a later phase.

        It waits only if the plan advances by itself, once the current phase's tasks are finished.
        """
        names = [scope.name for scope in self.phases]
        own = [index for index, name in enumerate(names) if name in labels]
        return self.is_auto and bool(own) and self.phase in names[: own[0]]

    def violation(self, path: str, names: frozenset[str], *, is_committed: bool) -> str:
        """
        Return why an agent known by these *names* may not change the file *path*; "" if it may.

        With *is_committed*, the change is already in git, so the files of earlier phases are
        accepted too.
        """
        position = next(
            (index for index, scope in enumerate(self.phases) if scope.name == self.phase), None
        )
        current = None if position is None else self.phases[position]
        before = self.phases[:position] if is_committed else ()
        if current is not None and not any(
            is_within(path, scope.files) for scope in (current, *before)
        ):
            later = [scope.name for scope in self.phases if is_within(path, scope.files)]
            when = f", but is allowed in {' and '.join(later)}" if later else ""
            return (
                f"{path} is outside of the phase {current.name} ({', '.join(current.files)}){when}"
            )
        own = [
            scope for scope in self.agents if any(fnmatchcase(name, scope.name) for name in names)
        ]
        if own and not any(is_within(path, scope.files) for scope in own):
            files = ", ".join(pattern for scope in own for pattern in scope.files)
            return f"{path} is outside of what {own[0].name} may change ({files})"
        return ""


def plan_at(replica: Readable, subtree: WorknodeId, *, is_any: bool = False) -> Plan | None:
    """
    Return the plan set on *subtree* itself.

    Returns None if there is no plan, or if it has been ended and *is_any* is false.
    """
    plan_id = worknode_id(subtree, CLASS_SHARED, KEY)
    if not replica.store.exists(plan_id):
        return None
    reader = read_fields(replica, plan_id)
    phase = reader.register(NS_PLAN, "phase")
    rules = to_json(reader.register(NS_PLAN, "rules"))
    if not isinstance(rules, dict) or not (is_any or phase):
        return None
    files_max = rules.get("files_max")
    keep = rules.get("keep")
    phases = _scopes(rules.get("phases"))
    is_auto = rules.get("auto") is True
    current = phase if isinstance(phase, str) else ""
    return Plan(
        plan_id,
        _current_phase(replica, subtree, phases, current) if is_auto else current,
        phases,
        _scopes(rules.get("agents")),
        files_max if type(files_max) is int else None,
        is_auto,
        tuple(map(str, keep)) if isinstance(keep, list) else (),
    )


def _current_phase(
    replica: Readable, subtree: WorknodeId, phases: Sequence[Scope], start: str
) -> str:
    """
    Return the first phase, from *start* on, whose tasks are not all finished.

    A task belongs to a phase, such as `build`, if it has that name as a label. A phase with no
    tasks yet is unfinished. Cost: O(open tasks).
    """
    store = replica.store
    names = list(dropwhile(start.__ne__, (scope.name for scope in phases)))

    def labels(item: WorknodeId) -> Sequence[object]:
        is_task = kind_of(store, item) in CLAIMABLE
        return read_fields(replica, item).members(NS_PLAIN, "labels", SET) if is_task else ()

    def has_tasks(name: str) -> bool:
        items = store.finder.labelled(name) if store.finder else None
        if items is None:
            items = (item for _, item in walk(store, subtree))
        return any(subtree in ancestors_of(store, item) and name in labels(item) for item in items)

    in_progress = {
        label
        for item in unfinished_below(store, subtree)
        for label in labels(item)
        if label in names and read_fields(replica, item).register(NS_WORK, "status") not in CLOSED
    }
    unfinished = (name for name in names if name in in_progress or not has_tasks(name))
    return next(unfinished, names[-1] if names else start)


def _scopes(stored: Json) -> tuple[Scope, ...]:
    """Parse a stored list of named file pattern sets, skipping elements in an unknown format."""
    scopes = []
    for item in stored if isinstance(stored, list) else ():
        match item:
            case {"name": str(name), "files": [*files]}:
                scopes.append(Scope(name, tuple(str(pattern) for pattern in files)))
    return tuple(scopes)


def plans_over(replica: Readable, target_id: WorknodeId) -> Iterator[Plan]:
    """Yield the plans of an item and its ancestors, nearest first. All of them must be obeyed."""
    for ancestor in (target_id, *ancestors_of(replica.store, target_id)):
        if (plan := plan_at(replica, ancestor)) is not None:
            yield plan


# -- enforcement ----------------------------------------------------------------------------------


async def check_paths(
    context: Context,
    paths: Sequence[str],
    task: WorknodeId | None = None,
    *,
    deleted: Collection[str] = (),
) -> None:
    """
    Refuse changes to files outside those that the caller's tasks are allowed to change.

    Args:
        context: The current call.
        paths: The files, relative to the repository's root.
        task: The task for which the files were already changed. If None, they are about to be
            changed, for any task that the caller has claimed.
        deleted: Those of *paths* that are deleted or renamed.

    Raises:
        PlanViolation: Lists the first few violations. An alert is also stored for each of them.
    """
    replica = context.node.replica
    caller = Caller.of(context)
    tasks = [task] if task else tasks_claimed_by(context, caller) or [replica.store.root]
    plans_by_task = [list(plans_over(replica, task_id)) for task_id in tasks]
    if not all(plans_by_task):
        return
    names = names_of(context, caller)
    is_committed = task is not None
    violations: dict[str, tuple[Plan, str]] = {}
    for path in paths:
        # A path is allowed if any of the tasks allows it.
        is_deleted = path in deleted
        violations_by_task = [
            first_violation(plans, path, names, is_committed=is_committed, is_deleted=is_deleted)
            for plans in plans_by_task
        ]
        if all(violations_by_task) and violations_by_task[0] is not None:
            violations[path] = violations_by_task[0]
    files_max = min(
        (plan.files_max for plan in plans_by_task[0] if plan.files_max is not None), default=None
    )
    if task is not None and files_max is not None and len(paths) > files_max:
        violations[""] = (
            plans_by_task[0][0],
            f"{len(paths)} files were changed, and a task may change {files_max}",
        )
    if violations:
        await _refuse(context, violations, tasks[0], deleted)


async def _refuse(
    context: Context,
    violations: Mapping[str, tuple[Plan, str]],
    task: WorknodeId,
    deleted: Collection[str],
) -> NoReturn:
    for path, (plan, why) in list(violations.items())[:LISTED_MAX]:
        names = sorted(names_of(context, Caller.of(context)))
        # A file that the plan lists may still be one that it keeps from being deleted.
        cause = [id_text(task), "" if path in deleted else path, names]
        await _raise_alert(context, plan, path, why, cause)
    more = f"; and {len(violations) - LISTED_MAX} more" if len(violations) > LISTED_MAX else ""
    reasons = "; ".join(why for _, why in list(violations.values())[:LISTED_MAX])
    raise PlanViolation(
        f"plan_violation: {reasons}{more}",
        hint="`mesh plan show` lists the files that may be changed in each phase; `mesh plan "
        "phase` moves to another",
    )


def first_violation(
    plans: Sequence[Plan], path: str, names: frozenset[str], *, is_committed: bool, is_deleted: bool
) -> tuple[Plan, str] | None:
    for plan in plans:
        if is_deleted and is_within(path, plan.keep):
            return plan, f"{path} may not be deleted or renamed"
        if why := plan.violation(path, names, is_committed=is_committed):
            return plan, why
    return None


async def _raise_alert(context: Context, plan: Plan, path: str, why: str, details: Json) -> None:
    """
    Store an alert that an agent tried to change a file outside those that *plan* allows.

    There is at most one alert per agent, file and phase.
    """
    replica = context.node.replica
    agent = caller_name(context)
    # The plan may lie above a restricted member's subtree.
    is_within = permission_filter(context, RECORDING)(plan.id)
    scope = scope_for(context, plan.id if is_within else None)
    folder = folder_named(replica.store, ALERTS, scope)
    cause = b"\0".join([plan.id, plan.phase.encode(), agent.encode(), path.encode()])
    nonce = digest(_NONCE, cause, NONCE_BYTES)
    alert = worknode_id(folder, CLASS_OWN, own_key(replica.author, nonce))
    if replica.store.exists(alert):
        return
    writes: list[Write] = [
        *folder_writes(replica.store, ALERTS, scope),
        Create(folder, "alert", nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", f"{agent}: {why}"[:500]),
        SetRegister(alert, NS_SELF, "about", ABOUT + id_text(plan.id)),
        SetRegister(alert, NS_SELF, "severity", "high"),
        SetRegister(alert, NS_PLAIN, CAUSE, from_json(details)),
    ]
    try:
        await context.node.submit(writes)
    except MeshError as error:
        # The change is refused even if the node may not write.
        context.node.log(Log("warning", "plan.not_told", (("error", error.message),)))


def may_plan(context: Context) -> bool:
    """Whether this node has the PLAN permission on at least one subtree."""
    entries = context.node.replica.entry_store
    own_key_ = context.node.node_key
    if entries.ledger.is_current_root(own_key_):
        return True
    grants = (entries.ledger.grant(leaf) for leaf in membership_of(entries, own_key_))
    return any(grant is not None and grant.perms & PLAN for grant in grants)


def open_violations(context: Context, count: int) -> list[str]:
    """Return the titles of the latest open alerts about edits outside a task's allowed files."""
    replica = context.node.replica
    titles = []
    for alert in reversed(items_in(replica.store, ALERTS)):
        reader = read_fields(replica, alert)
        about = reader.register(NS_SELF, "about")
        if isinstance(about, str) and about.startswith(ABOUT):
            if reader.register(NS_WORK, "status") != "over":
                titles.append(title_of(replica, alert, reader))
            if len(titles) >= count:
                break
    return titles


async def add(context: Context, args: PlanAddArgs) -> PlanView:
    """Set a subtree's plan, replacing any earlier one."""
    replica = context.node.replica
    subtree = context.subtree(args["on"])
    phases = [_read_scope(text) for text in args["phase"]]
    agents = [_read_scope(text) for text in args["agent"]]
    keep = ["**"] if args["no_delete"] else []
    keep += parse_patterns(",".join(args["keep"])) if args["keep"] else []
    if not (phases or agents or keep) and args["files"] is None:
        raise UsageError(
            "the plan has no file rules",
            hint="add one: --phase 'build: src/**, tests/**'",
        )
    if len(phases) > PHASES_MAX or len(agents) > AGENTS_MAX:
        raise UsageError(
            f"too many lists of files that tasks may change: a plan takes at most {PHASES_MAX} "
            f"for project steps (--phase) and {AGENTS_MAX} for agents (--agent)",
            hint="split it into separate plans for smaller subtrees",
        )
    for scope in agents:
        scope["name"] = searchable(scope["name"])
    rules = {"phases": phases, "agents": agents, "files_max": args["files"], "auto": args["auto"]}
    if any(scope["name"] == END for scope in phases):
        raise UsageError(
            f"a phase cannot be named `{END}`: `mesh plan phase {END}` is reserved for ending the "
            "plan",
            hint="choose another name",
        )
    first = phases[0]["name"] if phases else "always"
    title = args["title"] or f"Plan of {title_of(replica, subtree)}"
    await context.submit(plan_writes(context, subtree, title, {**rules, "keep": keep}, first))
    return _plan_view(context, subtree)


def plan_writes(
    context: Context, subtree: WorknodeId, title: str, rules: Json, first_phase: str
) -> list[Write]:
    """Return the writes that create or replace the plan of *subtree*."""
    plan_id = worknode_id(subtree, CLASS_SHARED, KEY)
    exists = context.node.replica.store.exists(plan_id)
    return [
        *([] if exists else [Create(subtree, "plan", shared_key=KEY)]),
        SetRegister(plan_id, NS_PLAIN, "title", checked_title(title)),
        SetRegister(plan_id, NS_WORK, "status", "active"),
        SetRegister(plan_id, NS_PLAN, "rules", from_json(rules)),
        SetRegister(plan_id, NS_PLAN, "phase", first_phase),
        *guard_writes(context, plan_id),
    ]


def _read_scope(text: str) -> ScopeView:
    name, sign, files = text.partition(":")
    if not sign or not name.strip():
        raise UsageError(
            f"the list of allowed files {text!r:.80} does not start with the name of the phase or "
            "agent that may change them",
            hint="write NAME: PATTERNS, such as 'build: src/**, tests/**'",
        )
    return {"name": name.strip(), "files": parse_patterns(files)}


async def show(context: Context, args: PlanShowArgs) -> list[PlanView]:
    """List the plans of an item and its ancestors, nearest first."""
    replica = context.node.replica
    target_id = context.subtree(args["on"])
    ancestors = (target_id, *ancestors_of(replica.store, target_id))
    return [
        _plan_view(context, subtree)
        for subtree in ancestors
        if plan_at(replica, subtree, is_any=True)
    ]


def _plan_view(context: Context, subtree: WorknodeId) -> PlanView:
    replica = context.node.replica
    plan = plan_at(replica, subtree, is_any=True)
    assert plan is not None, "it was looked up"
    return {
        "id": id_text(plan.id),
        "short": short_id(replica, plan.id),
        "title": title_of(replica, plan.id),
        "of": context.view(subtree)["path"],
        "phase": plan.phase or None,
        "phases": [{"name": scope.name, "files": list(scope.files)} for scope in plan.phases],
        "agents": [{"name": scope.name, "files": list(scope.files)} for scope in plan.agents],
        "files_max": plan.files_max,
        "auto": plan.is_auto,
        "keep": list(plan.keep),
    }


async def phase(context: Context, args: PlanPhaseArgs) -> PlanView:
    """Move a plan to another of its phases. The name `end` ends the plan."""
    replica = context.node.replica
    subtree = context.subtree(args["on"])
    plan = plan_at(replica, subtree, is_any=True)
    if plan is None:
        raise NotFound(
            "there is no plan on this item",
            hint="create one with `mesh plan add`, or name the item that has it: --on ITEM",
        )
    names = [scope.name for scope in plan.phases]
    wanted = args["phase"]
    if wanted not in [*names, END]:
        known = ", ".join([*names, END])
        raise UsageError(
            f"the plan has no phase {wanted!r:.60}",
            hint=f"choose one of {known}",
        )
    is_end = wanted == END
    writes: list[Write] = [
        SetRegister(plan.id, NS_PLAN, "phase", None if is_end else wanted),
        SetRegister(plan.id, NS_WORK, "status", "completed" if is_end else "active"),
    ]
    await context.submit(writes)
    return _plan_view(context, subtree)


async def check(context: Context, args: PlanCheckArgs) -> list[CheckedPath]:
    """Check that the plans of the caller's tasks allow them to change these files."""
    task = resolve(context.node.replica, args["on"]) if args["on"] else None
    folder = args["folder"] or "/"
    files = {path: in_repository(folder, path) for path in args["paths"]}
    deleted = set(filter(None, (in_repository(folder, path) for path in args["deleted"])))
    paths = dict.fromkeys(filter(None, (*files.values(), *sorted(deleted))))
    await check_paths(context, list(paths), task, deleted=deleted)
    return [{"path": path, "file": file} for path, file in files.items()]
