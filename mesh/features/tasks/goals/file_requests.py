"""
Requests for more files: a question with a line `FILES: PATTERN, …`, on a task that has a plan.

Granting one widens the task's own plan and answers the question, in one write. The plans above the
task stay as they are. A request is stored as an ordinary question.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAN
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.agents.questions import questions_of
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json, to_json
lazy from mesh.features.policy.file_scopes import PATTERNS_MAX, parse_patterns
lazy from mesh.features.policy.plans import first_violation, plan_at, plans_over
lazy from mesh.features.tasks.goals.approvals import (
    PLAN_TITLE,
    files_write,
    is_unattended,
    may_decide,
    needs_approval,
    proposed_files,
    require_planner,
)
lazy from mesh.features.tasks.steering.answers import is_waiting, record_answer

#: Requests of one task that are granted without a person, where approval is off.
ROUTINE_MAX: Final = 2
#: The limit in an unattended project. A request that is sent back to the agent counts too.
UNATTENDED_MAX: Final = 10
#: Matches a pattern that names no single file: a wildcard, a folder, or several words without a dot
#: or a slash.
_UNNAMED: Final = re.compile(r"[*?]|/$|^[^./]* [^./]*$")
HOW_TO_ASK: Final = (
    "If you need a file that is not listed, leave it unchanged and ask: end with `QUESTION:`, the "
    "reason, and a last line `FILES: PATH, PATH`. Your work is kept, and no attempt is used"
)
_LINE: Final = re.compile(
    r"^(?:[^\n]*[.?!] )?[ \t*_`-]{0,8}FILES(?:\*\*)?:(?:\*\* )?([^\n]+)", re.MULTILINE
)


def files_in(question: str) -> list[str]:
    """Return the patterns that a question asks for; none if it is no valid request."""
    lines = ",".join(line.strip().removesuffix(".") for line in _LINE.findall(question))
    try:
        return list(dict.fromkeys(parse_patterns(lines.replace("`", ""))))
    except UsageError:
        return []


def requested(context: Context, task: WorknodeId) -> list[str]:
    """Return the files for which a task waits; none if it waits for anything else."""
    replica = context.node.replica
    if not is_waiting(context, task) or (plan := plan_at(replica, task)) is None or not plan.phases:
        return []
    return files_in(stops.last_question(context.node.tasks.stops(task)) or "")


def _obstacle(replica: Replica, task: WorknodeId, files: list[str]) -> str | None:
    own, *above = plans_over(replica, task)
    if any(len({*scope.files, *files}) > PATTERNS_MAX for scope in own.phases):
        return f"a plan takes at most {PATTERNS_MAX} patterns"
    violations = (
        first_violation(above, path, frozenset(), is_committed=True, is_deleted=False)
        for path in files
    )
    return next((f"a plan above it says that {why}" for _, why in filter(None, violations)), None)


def is_routine(context: Context, task: WorknodeId) -> bool:
    """Return whether a task waits for files that a node with PLAN decides on without a person."""
    replica = context.node.replica
    files = requested(context, task)
    if not files or proposed_files(replica, task) is None or needs_approval(replica, task):
        return False
    questions = questions_of(context, task)
    if sum(one["answer"] is None for one in questions) != 1:
        return False
    requests = sum(bool(files_in(one["text"])) for one in questions)
    if is_unattended(replica, task):
        plan = plan_at(replica, task)
        is_planners = plan is not None and title_of(replica, plan.id) == PLAN_TITLE
        is_decided = bool(_unnamed(context, task)) or _obstacle(replica, task, files) is None
        return requests <= UNATTENDED_MAX and is_planners and is_decided
    return (
        requests <= ROUTINE_MAX
        # A wildcard could give the agent every file, and text with a space is probably not a path.
        and not any(set(path) & set("*? ") for path in files)
        and _obstacle(replica, task, files) is None
    )


def _unnamed(context: Context, task: WorknodeId) -> list[str]:
    """
    Return the requested patterns that name no single file; none outside an unattended project.

    If there are any, the agent is told to ask for each file by its path.
    """
    files = requested(context, task) if is_unattended(context.node.replica, task) else ()
    return list(filter(_UNNAMED.search, files))


async def decide(context: Context, task: WorknodeId, rejection: str | None) -> None:
    """Grant the requested files, or refuse them with a text. Either way the task resumes."""
    short = short_id(context.node.replica, task)
    require_planner(context, task, f"decide on the files of {short}")
    if rejection is not None:
        await record_answer(context, task, f"The files are not granted: {rejection}")
    elif why := _obstacle(context.node.replica, task, requested(context, task)):
        raise Precondition(
            f"the files cannot be granted to {short}: {why}",
            hint=f"see `mesh plan show --on {short}` and change that plan first, or use --reject",
        )
    elif (planned := proposed_files(context.node.replica, task)) is None:
        await _grant(context, task)
    else:
        # What a person grants is part of the approved plan, and no deviation from it.
        await _grant(context, task, files_write(task, [*planned, *requested(context, task)]))


async def _grant(context: Context, task: WorknodeId, *more: SetRegister) -> None:
    replica = context.node.replica
    files = requested(context, task)
    plan = plan_at(replica, task)
    assert plan is not None, "only a task with a plan requests files"
    rules = to_json(read_fields(replica, plan.id).register(NS_PLAN, "rules"))
    rules["phases"] = []
    for scope in plan.phases:
        added = files if scope.name == plan.phase else ()
        names = list(dict.fromkeys((*scope.files, *added)))
        rules["phases"].append({"name": scope.name, "files": names})
    widened = SetRegister(plan.id, NS_PLAN, "rules", from_json(rules))
    await record_answer(context, task, "The files are granted.", widened, *more)


async def settle(node: Node) -> None:
    """Answer the requests that need no person, if this node may."""
    context = Context(node, is_running=True)
    for task in node.tasks.parked(Stage.NEEDS_ANSWER):
        if is_routine(context, task) and may_decide(context, task):
            with suppress(Denied):
                if patterns := ", ".join(_unnamed(context, task)):
                    answer = (
                        f"Nothing is granted for {patterns:.300}. Ask for each file by its path."
                    )
                    await record_answer(context, task, answer)
                else:
                    await _grant(context, task)
