"""Operations on the queue: whose a task is to be, what failed, and waiting for the rest."""

from __future__ import annotations

from contextlib import closing
from typing import Any, Final

import trio

from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.features.agents.assignment import name_of
from mesh.features.agents.claim_views import Caller, in_words, work_view
from mesh.features.memory.messages import tell
from mesh.features.tasks.lifecycle import release
from mesh.features.tree.handlers import update_sets
from mesh.operations.context import Context
from mesh.worknode.fuzzy_match import alternatives, choice_of, searchable
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import above, short_id
from mesh.worknode.resolve import resolve
from mesh.worknode.text import instant_value, to_json
from mesh.worknode.view import kind_of

#: Whom a task is handed to has it before others are offered it.
HANDOFF_TIME: Final = "10m"
_HANDOFF_MS: Final = 600_000
#: What only time changes, such as a retry that is due, is looked at so often.
_LOOK_S: Final = 2.0
_READY: Final = "ready"
#: Whoever says so means himself.
_ME: Final = frozenset({"me", "myself"})
#: From these nothing goes on by itself.
_ENDS: Final = frozenset({"completed", "failed", "cancelled", "expired"})


async def assign(context: Context, given: dict[str, Any]) -> Any:
    node = resolve(context.node.replica, given["node"])
    who = given["who"]
    if searchable(who) in _ME:
        who = name_of(context, given)
    if given["remove"]:
        known = context.view(node)["fields"].get("assignees") or ()
        same = [each for each in known if searchable(each) == searchable(who)]
        if not same:
            raise Precondition(f"it is not assigned to {who!r:.80}", hint="mesh show has the names")
        await update_sets(context, given, node, remove=tuple(("assignees", each) for each in same))
    else:
        await update_sets(context, given, node, add=(("assignees", who),))
    return context.view(node)


async def handoff(context: Context, given: dict[str, Any]) -> Any:
    """It is told first: whoever cannot be told is given nothing."""
    replica = context.node.replica
    node = resolve(replica, given["node"])
    holder = replica.store.course(node).holder
    if holder is not None and not Caller.of(context, given).has_made(replica, holder):
        raise Conflict(f"{short_id(replica, node)} is held by somebody else", hint="mesh agents")
    short, note = short_id(replica, node), given["note"] or ""
    text = f"{short} is yours to take: {context.view(node)['title']}\nmesh claim {short}\n{note}"
    await tell(context, {"to": given["to"], "text": text.strip(), "session": given["session"]})
    if holder is not None:
        await release(context, {**given, "later": HANDOFF_TIME, "force": False})
    else:
        until = to_json(instant_value(context.node.now().wall_ms + _HANDOFF_MS))
        await update_sets(context, given, node, set=(("not_before", until),))
    await update_sets(context, given, node, add=(("assignees", given["to"]),))
    return work_view(context, node, given)


async def redrive(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """The task that is named, or all that have failed below what is."""
    replica, backlog = context.node.replica, context.node.tasks
    root = resolve(replica, given["node"]) if given["node"] else replica.store.root
    now_ms = context.node.now().wall_ms
    found = []
    for node in backlog.open():
        row = backlog.rows[node]
        has_expired = row.has_expired(now_ms) and row.holder is None
        is_below = node == root or root in above(replica.store, node)
        if is_below and (has_expired or row.status in {"failed", "expired"}):
            found.append((node, has_expired))
    if not found and root in backlog.rows and backlog.rows[root].is_task:
        raise Precondition(
            f"{short_id(replica, root)} has neither failed nor expired", hint="mesh ready --explain"
        )
    for node, has_expired in found:
        life = (("expires_after", ""),) if has_expired else ()
        await update_sets(context, given, node, set=(("status", "pending"), *life))
    return [context.view(node) for node, _ in found]


async def wait(context: Context, given: dict[str, Any]) -> Any:
    """Look at once, and again whenever something happens, for as long as this call may last."""
    node = resolve(context.node.replica, given["node"])
    wanted = _meant(context, node, given["for"])
    reached = _has_reached(context, node, wanted)
    if not reached and not context.is_running:
        raise Precondition("the node is not running, so nothing happens", hint="mesh up")
    with trio.move_on_after(given["seconds"]), closing(context.node.subscribe(None)) as events:
        while not reached:
            with trio.move_on_after(_LOOK_S):
                await anext(events)
            await context.node.settled()
            reached = _has_reached(context, node, wanted)
    return {**context.view(node), "reached": reached}


def _meant(context: Context, node: bytes, word: str) -> str:
    store = context.node.replica.store
    known = KindRegistry.from_store(store).statuses(kind_of(store, node))
    found = choice_of(word, known) if known else word
    if found is None:
        raise UsageError(f"no status {word!r:.60}", hint=alternatives(word, known))
    return found


def _has_reached(context: Context, node: bytes, wanted: str) -> bool:
    """Raises Precondition if it never will by itself."""
    replica, backlog = context.node.replica, context.node.tasks
    status = context.view(node)["status"]
    if status == wanted:
        return True
    if wanted == _READY:
        waits = backlog.waits(node, context.node.now().wall_ms)
        if waits is None:
            return True
        if status not in _ENDS:
            return False
        status = in_words(replica, waits).removeprefix("is ")
    if status in _ENDS:
        raise Precondition(f"{short_id(replica, node)} is {status}", hint="mesh show tells more")
    return False
