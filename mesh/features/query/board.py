"""The board: tasks by what is to become of them, the first of each column, for people who look."""

from __future__ import annotations

from collections.abc import Callable
from heapq import nlargest, nsmallest
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import (
    account_in,
    claim_behind,
    in_words,
    is_silent,
    last_failure,
    who_holds,
)
from mesh.operations.args import BoardArgs
from mesh.operations.context import Context
from mesh.worknode.backlog import Backlog
from mesh.worknode.names import short_id, title_of
from mesh.worknode.obstacles import Waits, column_of
from mesh.worknode.reading import look
from mesh.worknode.resolve import resolve
from mesh.worknode.stage import Stage
from mesh.worknode.task_state import FREE
from mesh.worknode.text import Json, id_text, iso, to_json
from mesh.worknode.view import WorknodeSummary

#: Tasks that a card names of those for which it waits.
_NAMED_MAX: Final = 3
#: After so many cards others get their turn.
_TURN_CARDS: Final = 50
#: A task with the number by which it is sorted.
_Placed = tuple[int, WorknodeId]


class Blocker(TypedDict):
    """A task that another task waits for."""

    id: str
    title: str


class WaitDetails(TypedDict):
    """The reason that a task cannot start, and its failures so far."""

    why: str | None
    waits_for: list[Blocker]
    waits_count: int
    failures: int
    error: str | None


class Card(WaitDetails):
    """One task on the board."""

    id: str
    short: str
    title: str
    status: str
    stage: Stage | None
    priority: int
    parent: str | None
    progress: Json
    at: str
    who: str | None
    is_silent: bool
    due: Json
    assignees: list[Json]
    result: str | None


class Column(TypedDict):
    """The number of tasks in one state, and the first of them."""

    count: int
    tasks: list[Card]


class Board(TypedDict):
    """The tasks below a Worknode, by state."""

    under: WorknodeSummary
    columns: dict[str, Column]


async def board(context: Context, args: BoardArgs) -> Board:
    """Count all columns, and show the first cards of each, or of the one that is asked for."""
    replica = context.node.replica
    under = resolve(replica, args["under"]) if args["under"] else replica.store.root
    columns = _sorted_in(context.node.tasks, context.node.now().wall_ms, under)
    found: dict[str, Column] = {}
    cards = 0
    for name, placed in columns.items():
        shown = []
        if args["state"] in {None, name}:
            # What happened last comes first; what is to be done, in its order.
            first = nsmallest if name in {"ready", "waiting"} else nlargest
            for _, task_id in first(args["limit"], placed):
                shown.append(_card(context, task_id, under))
                cards += 1
                if cards % _TURN_CARDS == 0:
                    await trio.lowlevel.checkpoint()
                    await context.node.settled()
        found[name] = {"count": len(placed), "tasks": shown}
    return {"under": context.response(under), "columns": found}


def _sorted_in(backlog: Backlog, now_ms: int, under: WorknodeId) -> dict[str, list[_Placed]]:
    """All tasks below *under*, as `backlog` counts them. Cost: O(Worknodes), some µs each."""
    columns: dict[str, list[_Placed]] = {
        name: [] for name in ("stuck", "waiting", "ready", "claimed", "ended")
    }
    ready = set(backlog.ready(now_ms))
    is_below = _below(backlog, under)
    for task_id, row in backlog.rows.items():
        if not row.is_task or not is_below(row.parent):
            continue
        if not row.is_open:
            columns["ended"].append((row.ended_ms, task_id))
        elif row.holder is not None:
            columns["claimed"].append((milliseconds(row.holder.hlc), task_id))
        elif task_id in ready:
            columns["ready"].append((backlog.urgency(task_id), task_id))
        elif row.status in FREE and not backlog.has_expired(task_id, now_ms):
            columns["waiting"].append((backlog.urgency(task_id), task_id))
        else:
            waits = backlog.waits(task_id, now_ms)
            name = "stuck" if column_of(waits) == "stuck" else "waiting"
            # A task marked as started by hand is being worked on, and needs no attention.
            name = "claimed" if waits is not None and waits.is_marked else name
            columns[name].append((row.ended_ms, task_id))
    return columns


def _below(backlog: Backlog, under: WorknodeId) -> Callable[[WorknodeId | None], bool]:
    """Whether a parent is *under* or stands below it; each is looked up once."""
    known: dict[WorknodeId | None, bool] = {None: False, under: True}

    def is_below(parent: WorknodeId | None) -> bool:
        way = []
        while parent not in known:
            way.append(parent)
            row = backlog.rows.get(parent) if parent is not None else None
            parent = None if row is None else row.parent
        for each in way:
            known[each] = known[parent]
        return known[parent]

    return is_below


def _card(context: Context, task_id: WorknodeId, under: WorknodeId) -> Card:
    """What is seen of a task at one glance."""
    replica, backlog = context.node.replica, context.node.tasks
    row, course = backlog.rows[task_id], replica.store.course(task_id)
    holder, result = course.holder, course.result
    claim = holder
    if result is not None:
        claim = claim_behind(replica, task_id, result)
    sight = look(replica, task_id)
    waits = (
        None if holder or not row.is_open else backlog.waits(task_id, context.node.now().wall_ms)
    )
    return {
        "id": id_text(task_id),
        "short": short_id(replica, task_id),
        "title": title_of(replica, task_id, sight),
        "status": row.status or "pending",
        "stage": backlog.stage(task_id, context.node.now().wall_ms),
        "priority": row.priority,
        "parent": title_of(replica, row.parent) if row.parent and row.parent != under else None,
        "progress": sight.register(NS_WORK, "progress"),
        "at": iso(milliseconds(holder.hlc) if holder else row.ended_ms or row.since_ms),
        "who": None if claim is None else who_holds(context, claim),
        "is_silent": holder is not None and is_silent(context, task_id),
        "due": to_json(sight.register(NS_PLAIN, "due")),
        "assignees": [to_json(one) for one in sight.members(NS_PLAIN, "assignees", SET)],
        "result": None if result is None else account_in(replica, result),
        **_reason(context, task_id, waits),
    }


def _reason(context: Context, task_id: WorknodeId, waits: Waits | None) -> WaitDetails:
    """Why it cannot be started, the last error, and the first of those for which it waits."""
    replica = context.node.replica
    on = () if waits is None else waits.on
    named: list[Blocker] = [
        {"id": id_text(one), "title": title_of(replica, one)} for one in on[:_NAMED_MAX]
    ]
    return {
        "why": None if waits is None else in_words(replica, waits),
        "waits_for": named,
        "waits_count": len(on),
        "failures": replica.store.course(task_id).failures,
        "error": last_failure(replica, task_id),
    }
