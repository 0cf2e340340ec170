"""
What the executive is told about a goal, and what its verdict does.

The agent only answers. Its worker passes the verdict on, so a confined agent needs no further
permission. `mesh.worknode.decisions.oversight` describes what is stored.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from mesh.core.errors import Precondition
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.attempt_notes import cut, summary_of
from mesh.features.agents.claim_views import Caller, last_failure, writer_for
from mesh.features.agents.usage import Usage, counted_runs, total_usage
from mesh.features.memory.handlers import comment_on
from mesh.features.tasks.goals.approvals import proposed_files
from mesh.features.tasks.goals.deviation import deviation_of
from mesh.features.tasks.steering.trust import Trust
from mesh.features.tree.task_history import Costs, costs_of
from mesh.operations.args import ExecutiveVerdictArgs
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.decisions.oversight import (
    VERDICT,
    folder_of,
    latest_of,
    overseen_goal,
    tasks_below,
)
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import from_json, to_json

#: Guesses: what a prompt can carry, and the open tasks that one entry tells.
LISTED_MAX: Final = 60
_FILES_MAX: Final = 20
_EARLIER_MAX: Final = 5
_TEXT_CHARACTERS_MAX: Final = 400


class OverseenTask(WorknodeRef):
    """A task below a goal. `last_word` is its summary, its question or its last failure."""

    stage: Stage | None
    is_planned: bool
    planned_files: list[str]
    changed_files: list[str]
    usage: Usage
    last_word: str | None


class Oversight(Costs):
    """
    The state of a goal, for its executive.

    Attributes:
        is_open: False if the goal has ended since the check was created.
        deviation: How far it has moved from its approved plan, if it has one.
        task_count: How many tasks it has, of which `tasks` may list only some.
        earlier: The last checks before this one.
    """

    goal: WorknodeRef
    is_open: bool
    deviation: str | None
    tasks: list[OverseenTask]
    task_count: int
    earlier: list[OverseenTask]


async def oversight_of(
    context: Context, check: WorknodeId, trust: tuple[str, ...]
) -> Oversight | None:
    """Return None unless *check* is an executive's. With *trust*, untrusted tasks are left out."""
    goal = overseen_goal(context.node.replica.store, check)
    if goal is None or not context.can_see(goal):
        return None
    costs = await costs_of(context, goal)
    replica = context.node.replica
    accepts = Trust.filter(context, trust)
    deviation = deviation_of(context, goal)
    planned = deviation.planned if deviation else ()
    tasks = tasks_below(replica.store, goal)
    checks = [it for it in replica.store.siblings(folder_of(goal)) if it != check]
    earlier = [it for it in checks[-2 * _EARLIER_MAX :] if overseen_goal(replica.store, it)]

    def views(items: list[WorknodeId]) -> list[OverseenTask]:
        return [_view(context, it, is_planned=it in planned) for it in items if accepts(it)]

    return {
        **costs,
        "goal": reference(replica, goal),
        "is_open": context.node.tasks.is_open(goal),
        "deviation": None if deviation is None else str(deviation),
        "tasks": views(tasks[:LISTED_MAX]),
        "task_count": len(tasks),
        "earlier": views(earlier[-_EARLIER_MAX:]),
    }


def _view(context: Context, task: WorknodeId, *, is_planned: bool) -> OverseenTask:
    node = context.node
    replica = node.replica
    delivery = history_of(replica.store, task).latest
    changed = delivery.document.get("files") if delivery else None
    question = stops.last_question(node.tasks.stops(task))
    word = question or summary_of(replica, task) or last_failure(replica, task)
    return {
        **reference(replica, task),
        "stage": node.tasks.stage(task, node.now().wall_ms),
        "is_planned": is_planned,
        "planned_files": (proposed_files(replica, task) or [])[:_FILES_MAX],
        "changed_files": list(map(str, changed[:_FILES_MAX])) if isinstance(changed, list) else [],
        "usage": total_usage(counted_runs(replica, task)),
        "last_word": word and cut(word, _TEXT_CHARACTERS_MAX),
    }


async def verdict(context: Context, args: ExecutiveVerdictArgs) -> None:
    """
    Pause a goal, or tell its agents something.

    A check acts once, and only while its caller holds it. So a verdict that is sent again, or late,
    cannot undo a person's resume.
    """
    replica = context.node.replica
    store = replica.store
    check = resolve(replica, args["node"])
    if (goal := overseen_goal(store, check)) is None:
        raise Precondition(
            f"{short_id(replica, check)} is not an executive's check of a goal",
            hint="to pause a task yourself: mesh pause TASK",
        )
    holder = store.task_state(check).holder
    is_held = holder is not None and Caller.of(context).has_made(replica, holder)
    if not is_held or store.value(check, NS_WORK, VERDICT) or not context.node.tasks.is_open(goal):
        return
    record = SetRegister(check, NS_WORK, VERDICT, from_json([args["action"], args["text"]]))
    act = _pausing if args["action"] == "pause" else _telling
    await context.submit([record, *act(context, goal, args["text"])])


def _pausing(context: Context, goal: WorknodeId, reason: str) -> Iterator[Write]:
    yield comment_on(context, goal, f"The executive has paused this goal: {reason}")
    yield from stops.put(writer_for(context, goal), stops.Paused())


def _telling(context: Context, goal: WorknodeId, text: str) -> Iterator[Write]:
    """Only a person's words on a goal reach the tasks below it, so each gets a comment."""
    below = tasks_below(context.node.replica.store, goal)
    for task in (goal, *list(filter(context.node.tasks.is_open, below))[:LISTED_MAX]):
        yield comment_on(context, task, f"From the goal's executive: {text}")


def pause_reason(store: Store, goal: WorknodeId) -> str | None:
    """Return why the executive has paused a goal; None if it has not, or was overruled since."""
    latest = latest_of(store, goal)
    cell = None if latest is None else store.register(latest.check, NS_WORK, VERDICT)
    if cell is None or stops.Paused() not in stops.standing(store, goal):
        return None
    match to_json(cell.value):
        case ["pause", str(reason)] if stops.pause_written_hlc(store.worknodes[goal]) <= cell.hlc:
            return reason
    return None
