"""The board: tasks grouped into columns, with a card for the first ones in each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from heapq import nlargest, nsmallest
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import (
    claim_for_result,
    describe_obstacle,
    holder_name,
    is_lease_expired,
    last_failure,
    result_summary,
)
from mesh.features.index.items import FINISHED_STAGES, storable, tag
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import (
    FINISHED,
    NOT_INTERNAL,
    Where,
    latest_ended,
    latest_with_displaced,
)
from mesh.features.query.subtree_tasks import open_tasks_under
from mesh.operations.args import BoardArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.backlog.task import Row
from mesh.worknode.decisions import stops
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lifecycle.obstacles import Obstacle, column_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.task_state import FREE
from mesh.worknode.swarms.batches import batch_of, first_with_displaced
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import Json, id_text, iso, to_json

#: Prerequisites that a card names.
_BLOCKERS_MAX: Final = 3
#: Cards that are built before other calls get a turn.
_CHECKPOINT_CARDS: Final = 50
_TITLE_CONTAINS: Final = """
    SELECT instr(coalesce(title, substr(text, 1, instr(text || char(10), char(10)) - 1)), ?)
    FROM text WHERE text.key = item.key
"""
#: A task with its sort key.
_SortableTask = tuple[int, WorknodeId]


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
    """One task as shown on the kanban board."""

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
    labels: list[str]
    question: Json
    result: str | None


class Column(TypedDict):
    """One column of the kanban board: its number of tasks, and the first few of them."""

    count: int
    tasks: list[Card]


class Board(TypedDict):
    """A kanban board of the tasks below an item, and whether work under that item is paused."""

    under: WorknodeSummary
    paused: bool
    columns: dict[str, Column]


async def board(context: Context, args: BoardArgs) -> Board:
    """
    Build a kanban board: the number of tasks in each column, and the first few of them.

    If `state` names a column, tasks are listed only for that column.
    """
    under = context.subtree(args["under"])
    slices = TimeSlices(context.node)
    index = await current_index(context.node)
    ended_count, ended = await _finished(index, under, args)
    rows = await open_tasks_under(context, under)
    for matches in _filters(context, args):
        for task_id, row in list(rows.items()):
            if not matches(task_id, row):
                del rows[task_id]
            await slices.next()
    await context.node.settled()
    has_review = args["review"] or args["state"] == "review"
    columns = _columns(context.node.tasks, context.node.now().wall_ms, rows, has_review=has_review)
    counts = {name: len(tasks) for name, tasks in columns.items()} | {"ended": ended_count}
    columns["ended"] = ended
    result: dict[str, Column] = {}
    cards = 0
    for name, tasks in columns.items():
        column_cards = []
        if args["state"] in {None, name}:
            for _, task_id in _first(context, name, tasks, args):
                column_cards.append(_card(context, task_id, under))
                cards += 1
                if cards % _CHECKPOINT_CARDS == 0:
                    await trio.lowlevel.checkpoint()
                    await context.node.settled()
        result[name] = {"count": counts[name], "tasks": column_cards}
    own = context.node.tasks.row(under)
    is_paused = own is not None and own.is_paused
    return {"under": context.response(under), "paused": is_paused, "columns": result}


def _first(
    context: Context, column: str, tasks: list[_SortableTask], args: BoardArgs
) -> list[_SortableTask]:
    """Return those of a column's *tasks* that get a card."""
    select = nsmallest if column in {"ready", "waiting"} else nlargest
    if not (args["displaced"] and args["limit"]):
        return select(args["limit"], tasks)
    replica = context.node.replica
    ordered = select(len(tasks), tasks)
    return first_with_displaced(ordered, args["limit"], lambda task: batch_of(replica, task[1]))


async def _finished(
    index: Index, under: WorknodeId, args: BoardArgs
) -> tuple[int, list[_SortableTask]]:
    """Count the finished tasks that pass the filters, and return the latest of them."""
    where = FINISHED & NOT_INTERNAL
    if args["priority"] is not None:
        where &= Where("priority = ?", (args["priority"],))
    for name, value in (("labels", args["label"]), ("assignees", args["assignee"])):
        if value:
            where &= Where("instr(tags, ?)", (tag(name, value),))
    if text := searchable(args["text"] or ""):
        where &= Where(_TITLE_CONTAINS, (storable(text),))
    if args["stage"]:
        states = (state for state, stage in FINISHED_STAGES.items() if stage == args["stage"])
        where &= Where("state = ?", (int(next(states, -1)),))
    if args["displaced"]:
        ended = await latest_with_displaced(index, under, where, args["limit"])
        return ended.total, ended.latest + ended.displaced
    return await latest_ended(index, under, where, args["limit"])


def _filters(context: Context, args: BoardArgs) -> Iterator[Callable[[WorknodeId, Row], bool]]:
    """Yield a predicate on tasks for each filter option in *args*, the cheapest first."""
    node = context.node
    now_ms = context.node.now().wall_ms

    def has_member(name: str, wanted: str, task_id: WorknodeId, _: Row) -> bool:
        members = read_fields(node.replica, task_id).members(NS_PLAIN, name, SET)
        return any(searchable(str(member)) == wanted for member in members)

    if args["priority"] is not None:
        yield lambda _, row: row.priority == args["priority"]
    for name, value in (("labels", args["label"]), ("assignees", args["assignee"])):
        if value:
            yield partial(has_member, name, searchable(value))
    if text := searchable(args["text"] or ""):
        yield lambda task_id, _: text in searchable(title_of(node.replica, task_id))
    if args["stage"]:
        yield lambda task_id, _: node.tasks.stage(task_id, now_ms) == args["stage"]


def _columns(
    backlog: Backlog, now_ms: int, rows: Mapping[WorknodeId, Row], *, has_review: bool
) -> dict[str, list[_SortableTask]]:
    """Group open tasks into kanban columns, each task with its sort key. Cost: µs per task."""
    names = ("stuck", "waiting", "ready", "claimed", *(["review"] if has_review else []))
    columns: dict[str, list[_SortableTask]] = {name: [] for name in names}
    ready = set(backlog.search.ready(now_ms))
    for task_id, own_row in rows.items():
        current = backlog.current(task_id)
        row = backlog.row(current) or own_row
        if current in ready:
            columns["ready"].append((backlog.order.urgency(task_id), task_id))
        elif has_review and row.parked in {Stage.REVIEW, Stage.LANDING}:
            columns["review"].append((row.ended_ms, task_id))
        elif row.holder is not None:
            columns["claimed"].append((milliseconds(row.holder.hlc), task_id))
        elif row.status in FREE and not backlog.has_expired(task_id, now_ms):
            columns["waiting"].append((backlog.order.urgency(task_id), task_id))
        else:
            obstacle = backlog.waits.obstacle(current, now_ms)
            name = "stuck" if column_of(obstacle) == "stuck" else "waiting"
            # A task marked as started by hand is being worked on, and needs no attention.
            name = "claimed" if obstacle is not None and obstacle.is_marked else name
            columns[name].append((row.ended_ms, task_id))
    return columns


def _card(context: Context, task_id: WorknodeId, under: WorknodeId) -> Card:
    replica = context.node.replica
    backlog = context.node.tasks
    current = backlog.current(task_id)
    row = backlog.row(current)
    state = replica.store.task_state(current)
    parent = backlog.links.parent(task_id)
    assert row is not None, "a task is never removed"
    holder = state.holder
    result = state.result
    claim = holder
    if result is not None:
        claim = claim_for_result(replica, current, result)
    reader = read_fields(replica, task_id)
    obstacle = (
        None
        if holder or not row.is_open
        else backlog.waits.obstacle(current, context.node.now().wall_ms)
    )
    return {
        "id": id_text(task_id),
        "short": short_id(replica, task_id),
        "title": title_of(replica, task_id, reader),
        "status": row.status or "pending",
        "stage": backlog.stage(task_id, context.node.now().wall_ms),
        "priority": row.priority,
        "parent": title_of(replica, parent) if parent and parent != under else None,
        "progress": reader.register(NS_WORK, "progress"),
        "at": iso(milliseconds(holder.hlc) if holder else row.ended_ms or row.since_ms),
        "who": None if claim is None else holder_name(context, claim),
        "is_silent": holder is not None and is_lease_expired(context, current),
        "due": to_json(reader.register(NS_PLAIN, "due")),
        "assignees": [to_json(assignee) for assignee in reader.members(NS_PLAIN, "assignees", SET)],
        "labels": sorted(map(str, reader.members(NS_PLAIN, "labels", SET))),
        "question": stops.last_question(row.stops),
        "result": None if result is None else result_summary(replica, result),
        **_wait_details(context, current, obstacle),
    }


def _wait_details(context: Context, task_id: WorknodeId, obstacle: Obstacle | None) -> WaitDetails:
    """Return why a task cannot start, its last error, and its first open prerequisites."""
    replica = context.node.replica
    prerequisites = () if obstacle is None else obstacle.on
    blockers: list[Blocker] = [
        {"id": id_text(blocker), "title": title_of(replica, blocker)}
        for blocker in prerequisites[:_BLOCKERS_MAX]
    ]
    return {
        "why": None if obstacle is None else describe_obstacle(replica, obstacle),
        "waits_for": blockers,
        "waits_count": len(prerequisites),
        "failures": replica.store.task_state(task_id).failures,
        "error": last_failure(replica, task_id),
    }
