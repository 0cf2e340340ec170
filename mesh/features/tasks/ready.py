"""What can be started now, and why the rest cannot."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from random import SystemRandom
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.features.agents.claim_views import Caller, ClaimView, claim_view, in_words, is_silent
from mesh.features.query.listing import briefly, each_view
from mesh.operations.args import BacklogArgs
from mesh.operations.context import Context
from mesh.swarm.offers import Offers
from mesh.worknode.names import above
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text
from mesh.worknode.view import Views, WorknodeSummary

_TURN_VIEWS: Final = 50


@frozen(kw_only=True)
class TaskFilter:
    """
    The tasks that a caller wants to be offered.

    Attributes:
        under: A reference to the root of a subtree; None for the whole mesh.
        skills: The caller's skills, separated by commas; None to ignore required skills.
    """

    under: str | None = None
    skills: str | None = None


ALL_TASKS: Final = TaskFilter()


class ExplainedTask(WorknodeSummary):
    """An open task, with the reason if it is not ready."""

    claim: ClaimView | None
    ready: bool
    why: str | None
    waits_for: list[str]


class BacklogCounts(TypedDict):
    """The number of open tasks in each state; see `count`."""

    ready: int
    claimed: int
    later: int
    waiting: int
    stuck: int


def offers(context: Context, task_filter: TaskFilter) -> Offers:
    """What the caller may take at this moment."""
    node, wanted = context.node, filter_of(context, task_filter)
    random = SystemRandom()
    return Offers(node.beats, node.tasks, node.now(), random, wanted, node.distances())


def offered(context: Context, task_filter: TaskFilter = ALL_TASKS) -> Iterator[WorknodeId]:
    """Tasks that the caller may take, the most urgent first; see `Offers.everywhere`."""
    return offers(context, task_filter).everywhere()


def filter_of(context: Context, task_filter: TaskFilter) -> Callable[[WorknodeId], bool]:
    """Whether a task is below `under`, and asks for no skill but `skills`."""
    replica, backlog = context.node.replica, context.node.tasks
    under = resolve(replica, task_filter.under) if task_filter.under else None
    skills = None if task_filter.skills is None else frozenset(_words(task_filter.skills))

    def is_wanted(task_id: WorknodeId) -> bool:
        row = backlog.row(task_id) if skills is not None else None
        if skills is not None and row is not None and not row.skills <= skills:
            return False
        is_below = under is None or under in above(replica.store, task_id)
        return is_below and context.can_see(task_id)

    return is_wanted


def _words(text: str) -> Iterator[str]:
    return (word.strip() for word in text.split(",") if word.strip())


async def list_ready(
    context: Context, task_filter: TaskFilter, limit: int
) -> list[WorknodeSummary]:
    """Views of what is offered."""
    tasks = [(0, task_id) for task_id in islice(offered(context, task_filter), limit)]
    make = briefly(context) if context.is_short else Views.view
    return [view async for _, view in each_view(context, tasks, make=make)]


async def explain(context: Context, task_filter: TaskFilter, limit: int) -> list[ExplainedTask]:
    """What is offered first, then all other open tasks, each with what it waits for."""
    backlog, now_ms = context.node.tasks, context.node.now().wall_ms
    free = list(offered(context, task_filter))
    others = set(backlog.open()).difference(free)
    wanted = filter_of(context, task_filter)
    rest = sorted(filter(wanted, others), key=backlog.urgency)
    found: list[ExplainedTask] = []
    for task_id in [*free, *rest][:limit]:
        waits = None if len(found) < len(free) else backlog.waits(task_id, now_ms)
        found.append(
            {
                **context.response(task_id),
                "claim": claim_view(context, task_id, Caller.of(context)),
                "ready": waits is None,
                "why": None if waits is None else in_words(context.node.replica, waits),
                "waits_for": [] if waits is None else [id_text(other) for other in waits.on],
            }
        )
        await _give_way(context, len(found))
    return found


async def backlog_counts(context: Context, args: BacklogArgs) -> BacklogCounts:
    """Count the open tasks by state."""
    return count(context, TaskFilter(under=args["under"], skills=args["skills"]))


def count(context: Context, task_filter: TaskFilter = ALL_TASKS) -> BacklogCounts:
    """
    Tasks by what is to become of them.

    `later` are put off for a time, `waiting` for other tasks, `stuck` for a person.
    """
    backlog, now_ms = context.node.tasks, context.node.now().wall_ms
    found = BacklogCounts(ready=0, claimed=0, later=0, waiting=0, stuck=0)
    found["ready"] = sum(1 for _ in offered(context, task_filter))
    for task_id in filter(filter_of(context, task_filter), backlog.open()):
        row, waits = backlog.row(task_id), backlog.waits(task_id, now_ms)
        if row is not None and row.holder is not None:
            found["claimed"] += not is_silent(context, task_id)  # Else it is offered, and counted.
        elif waits is not None:
            found["later" if waits.may_claim else "waiting" if waits.on else "stuck"] += 1
    return found


async def _give_way(context: Context, count: int) -> None:
    if count % _TURN_VIEWS == 0:
        await trio.lowlevel.checkpoint()
        await context.node.settled()
