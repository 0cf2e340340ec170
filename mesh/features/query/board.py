"""The board: tasks by what is to become of them, the first of each column, for people who look."""

from __future__ import annotations

from collections.abc import Callable
from heapq import nlargest, nsmallest
from typing import Any, Final

import trio

from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET, dot_entry
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import (
    account_in,
    in_words,
    is_silent,
    last_failure,
    who_holds,
)
from mesh.operations.context import Context
from mesh.worknode.backlog import Backlog
from mesh.worknode.names import short_id, title_of
from mesh.worknode.reading import look
from mesh.worknode.resolve import resolve
from mesh.worknode.task import Waits
from mesh.worknode.task_state import FREE
from mesh.worknode.text import id_text, iso, to_json

#: Tasks that a card names of those for which it waits.
_NAMED_MAX: Final = 3
#: After so many cards others get their turn.
_TURN_CARDS: Final = 50
#: A task with the number by which it is sorted.
_Placed = tuple[int, bytes]


async def board(context: Context, given: dict[str, Any]) -> dict[str, Any]:
    """Count all columns, and show the first cards of each, or of the one that is asked for."""
    replica = context.node.replica
    under = resolve(replica, given["under"]) if given["under"] else replica.store.root
    columns = _sorted_in(context.node.tasks, context.node.now().wall_ms, under)
    found, cards = {}, 0
    for name, placed in columns.items():
        shown = []
        if given["state"] in {None, name}:
            # What happened last comes first; what is to be done, in its order.
            first = nsmallest if name in {"ready", "waiting"} else nlargest
            for _, node in first(given["limit"], placed):
                shown.append(_card(context, node, under))
                cards += 1
                if cards % _TURN_CARDS == 0:
                    await trio.lowlevel.checkpoint()
                    await context.node.settled()
        found[name] = {"count": len(placed), "tasks": shown}
    return {"under": context.view(under), "columns": found}


def _sorted_in(backlog: Backlog, now_ms: int, under: bytes) -> dict[str, list[_Placed]]:
    """All tasks below *under*, as `backlog` counts them. Cost: O(Worknodes), some µs each."""
    columns: dict[str, list[_Placed]] = {
        name: [] for name in ("stuck", "waiting", "ready", "claimed", "ended")
    }
    ready = set(backlog.ready(now_ms))
    is_below = _below(backlog, under)
    for node, row in backlog.rows.items():
        if not row.is_task or not is_below(row.parent):
            continue
        if not row.is_open:
            columns["ended"].append((row.ended_ms, node))
        elif row.holder is not None:
            columns["claimed"].append((milliseconds(row.holder.hlc), node))
        elif node in ready:
            columns["ready"].append((backlog.urgency(node), node))
        elif row.status in FREE and not row.has_expired(now_ms):
            columns["waiting"].append((backlog.urgency(node), node))
        else:
            waits = backlog.waits(node, now_ms)
            is_stuck = waits is None or not (waits.on or waits.may_claim)
            name = "stuck" if is_stuck else "waiting"
            # Who has only said so works on it all the same, and calls for nobody.
            name = "claimed" if waits is not None and waits.is_marked else name
            columns[name].append((row.ended_ms, node))
    return columns


def _below(backlog: Backlog, under: bytes) -> Callable[[bytes | None], bool]:
    """Whether a parent is *under* or stands below it; each is looked up once."""
    known: dict[bytes | None, bool] = {None: False, under: True}

    def is_below(parent: bytes | None) -> bool:
        way = []
        while parent not in known:
            way.append(parent)
            row = backlog.rows.get(parent) if parent is not None else None
            parent = None if row is None else row.parent
        for each in way:
            known[each] = known[parent]
        return known[parent]

    return is_below


def _card(context: Context, node: bytes, under: bytes) -> dict[str, Any]:
    """What is seen of a task at one glance."""
    replica, backlog = context.node.replica, context.node.tasks
    row, course = backlog.rows[node], replica.store.course(node)
    holder, result = course.holder, course.result
    claim = holder
    if result is not None:
        claim = course.claims[replica.table.authors[dot_entry(result.at)], result.attempt]
    sight = look(replica, node)
    waits = None if holder or not row.is_open else backlog.waits(node, context.node.now().wall_ms)
    return {
        "id": id_text(node),
        "short": short_id(replica, node),
        "title": title_of(replica, node, sight),
        "status": row.status or "pending",
        "priority": row.priority,
        "parent": title_of(replica, row.parent) if row.parent and row.parent != under else None,
        "progress": sight.register(NS_WORK, "progress"),
        "at": iso(milliseconds(holder.hlc) if holder else row.ended_ms or row.since_ms),
        "who": None if claim is None else who_holds(context, claim),
        "is_silent": holder is not None and is_silent(context, node),
        "due": to_json(sight.register(NS_PLAIN, "due")),
        "assignees": [to_json(one) for one in sight.members(NS_PLAIN, "assignees", SET)],
        "result": None if result is None else account_in(replica, result),
        **_reason(context, node, waits),
    }


def _reason(context: Context, node: bytes, waits: Waits | None) -> dict[str, Any]:
    """Why it cannot be started, the last error, and the first of those for which it waits."""
    replica = context.node.replica
    on = () if waits is None else waits.on
    named = [{"id": id_text(one), "title": title_of(replica, one)} for one in on[:_NAMED_MAX]]
    return {
        "why": None if waits is None else in_words(replica, waits),
        "waits_for": named,
        "waits_count": len(on),
        "failures": replica.store.course(node).failures,
        "error": last_failure(replica, node),
    }
