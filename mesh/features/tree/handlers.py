"""Operations on Worknodes: create, show, list, tree, search, update, move, archive."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, Final

from capability.ids import NONCE_BYTES, TRASH
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import AddToSet, Move, Write
from mesh.features.agents.claim_views import in_words, work_view
from mesh.features.memory.handlers import comment_on
from mesh.features.policy.quotas import refuse_full
from mesh.features.query.durations import expected_s, took_s
from mesh.features.query.listing import door_of
from mesh.features.voting import field_writes
from mesh.features.voting.levels import levels_of
from mesh.features.voting.voters import deciders, exclusive, why_exclusive
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.compose import create_writes, shared_key, update_writes
from mesh.worknode.names import above, short_id
from mesh.worknode.reading import look
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text, node_of
from mesh.worknode.view import kind_of

#: After so many views others get their turn.
_TURN_VIEWS: Final = 50


async def _submit(context: Context, given: dict[str, Any], writes: Sequence[Write]) -> None:
    if writes:
        await context.node.submit(writes, session=given["session"] or "")


async def create(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    fields = dict(given["set"])
    for name in ("priority", "due"):
        if given[name] is not None:
            fields[name] = given[name]
    key = None if given["key"] is None else shared_key(given["key"])
    parent = resolve(replica, given["under"]) if given["under"] else replica.store.root
    composed = create_writes(
        door_of(context),
        author=replica.author,
        parent=parent,
        kind=given["kind"],
        title=given["title"],
        fields=fields,
        key=key,
        nonce=os.urandom(NONCE_BYTES) if key is None else None,
        after=[resolve(replica, other) for other in given["after"]],
    )
    writes: Sequence[Write] = composed.writes
    if why := await why_exclusive(context, parent, given):
        writes = exclusive(replica, composed, parent, given, why)
    # The same parent and key name the same Worknode: it is found, and left as it is.
    if existed := replica.store.exists(composed.node):
        # Perhaps only since a moment ago, and not on disk yet.
        await context.node.settled()
        existed = context.node.replica.store.exists(composed.node)
    if not existed:
        refuse_full(context, parent, given["kind"])
        _refuse_circles(context, composed.writes, parent)
        await _submit(context, given, writes)
    return {**context.view(composed.node), "existed": existed}


def _refuse_circles(context: Context, writes: Sequence[Write], parent: bytes | None = None) -> None:
    """What waits for itself would never be ready; *parent* is that of a Worknode to be made."""
    backlog, replica = context.node.tasks, context.node.replica
    for write in writes:
        if not isinstance(write, AddToSet) or write.name not in {"depends_on", "blocks"}:
            continue
        other = node_of(write.value)
        if other is None:
            continue
        waits, needed = (write.node, other) if write.name == "depends_on" else (other, write.node)
        # A task waits for those below it, also for one that is just being made.
        end = waits if parent is None else parent
        is_one = needed == end and kind_of(replica.store, end) in CLAIMABLE
        way = (needed,) if is_one else backlog.way(needed, end)
        if way:
            names = " → ".join(short_id(replica, node) for node in way)
            raise Precondition(
                f"it would wait for itself: {names} waits for it",
                hint="take one of these dependencies out first: mesh dep remove",
            )


async def show(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    node = resolve(replica, given["node"])
    levels = levels_of(context, node)
    if kind_of(replica.store, node) not in CLAIMABLE:
        return {**context.view(node), **levels}
    waits = context.node.tasks.waits(node, context.node.now().wall_ms)
    why = None if waits is None else in_words(replica, waits)
    found = [] if waits is None else [id_text(other) for other in waits.on]
    times = {"took_s": took_s(replica, node), "expected_s": None}
    if times["took_s"] is None:
        times["expected_s"] = expected_s(replica, node)
    needed_by = [id_text(other) for other in context.node.tasks.needed_by(node)]
    waiting = {"why": why, "waits_for": found, "needed_by": needed_by}
    waiting["decided_by"] = deciders(context, node)
    return {**work_view(context, node, given), **waiting, **times, **levels}


async def update(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    node = resolve(replica, given["node"])
    writes = update_writes(
        door_of(context),
        kind_of(replica.store, node),
        node,
        set=dict(given["set"]),
        add=given["add"],
        remove=given["remove"],
        sight=look(replica, node),
    )
    if not writes:
        raise UsageError("nothing to update", hint="give --set, --add or --remove")
    _refuse_circles(context, writes)
    await field_writes.submit(context, given, writes)
    return context.view(node)


async def update_sets(
    context: Context, given: dict[str, Any], node: bytes, **changes: tuple[tuple[str, str], ...]
) -> None:
    """Update *node* by `add` and `remove`, for the session that has asked for something else."""
    asked = {"set": (), "add": (), "remove": (), "local": False, "expect": ()}
    session = {"session": given["session"]}
    await update(context, {**asked, **session, "node": id_text(node), **changes})


async def comment(context: Context, given: dict[str, Any]) -> Any:
    node, text = resolve(context.node.replica, given["node"]), given["text"] or ""
    if not text.strip():
        raise UsageError("no comment was given", hint="as an argument, or by --file PATH or -")
    await _submit(context, given, [comment_on(context, given, node, text)])
    return context.view(node)


async def move(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    node, parent = resolve(replica, given["node"]), resolve(replica, given["under"])
    _refuse_root(replica, node, "moved")
    if node == parent or node in above(replica.store, parent):
        raise Precondition(
            f"{short_id(replica, parent)} stands below {short_id(replica, node)}: "
            "the move would make a circle",
            hint="choose a place outside of what is moved",
        )
    if replica.store.parent(node) != parent:
        await _submit(context, given, [Move(node, parent)])
    return context.view(node)


async def archive(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    node = resolve(replica, given["node"])
    _refuse_root(replica, node, "archived")
    if replica.store.parent(node) != TRASH:
        await _submit(context, given, [Move(node, TRASH)])
    return context.view(node)


def _refuse_root(replica: Replica, node: bytes, what: str) -> None:
    if node == replica.store.root:
        raise Precondition(f"the root cannot be {what}", hint="name a Worknode below it")
