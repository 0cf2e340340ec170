"""Recent activity: the end of the signed log, summarized as one row for each change to an item."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from capability import ops
from capability.data_body import parse_op
from capability.ids import TRASH, WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.registry import session_label
from mesh.features.query.reports import parse_period_start
from mesh.operations.args import LogArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import HIDDEN, kind_of
from mesh.worknode.lifecycle.delivery import DELIVERED, LANDED
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.syntax.text import iso

#: Entries that one call reads for a large subtree, from the newest back.
ENTRIES_MAX: Final = 20_000
#: The entries of a subtree of at most this many items are looked up, rather than searched for.
LOOKED_UP_MAX: Final = 2_000
#: Kinds that the mesh maintains for itself.
_BOOKKEEPING: Final = frozenset({"", "agent", "artefact", "process", "folder", "result"})


class Activity(WorknodeRef):
    """One change to one item; `fields` are the names that were written."""

    at: str
    by: str
    action: str
    fields: list[str]


async def log(context: Context, args: LogArgs) -> list[Activity]:
    """List the latest changes to tasks and other items, newest first."""
    node = context.node
    limit = args["limit"]
    replica = node.replica
    slices = TimeSlices(node)
    root = resolve(replica, args["node"]) if args["node"] else None
    since_ms = (
        parse_period_start(args["since"], node.now().wall_ms, LocalZone()) if args["since"] else 0
    )
    last = len(replica.table.hlcs) - 1
    own = None if root is None else _entries_of(replica, root)
    numbers = range(last, max(last - ENTRIES_MAX, 0), -1) if own is None else own
    # Entries are numbered by arrival, which differs from their order in time after a partition.
    by_time = sorted(((replica.table.hlcs[n], n) for n in numbers), reverse=True)
    rows: list[Activity] = []
    entry_store = replica.entry_store
    for hlc, n in by_time:
        entry_store.require_current()
        if milliseconds(hlc) < since_ms or node.replica is not replica:
            return rows
        if len(rows) >= limit:
            if args["since"]:
                context.warn(f"only the latest {limit} are shown: raise --limit for more")
            return rows[:limit]
        rows += _rows(context, n, root)
        await slices.next()
    if own is None and last > ENTRIES_MAX:
        context.warn(f"only the last {ENTRIES_MAX} entries were read; `mesh history` has the rest")
    return rows[:limit]


def _entries_of(replica: Replica, root: WorknodeId) -> set[int] | None:
    """Return the numbers of the entries that affect a subtree; None if it is large."""
    if replica.entry_store.is_behind:
        return None
    items = [root]
    for item in items:
        children = replica.store.tree.family(item)
        if len(items) + len(children) > LOOKED_UP_MAX:
            return None
        items += children
    return {n for item in items for n in replica.entry_store.touching(item)}


def _rows(context: Context, n: int, root: WorknodeId | None) -> Iterator[Activity]:
    replica = context.node.replica
    store = replica.store
    table = replica.table
    data = replica.entry_store.data_at(n) if table.should_apply(n) else None
    by_item: defaultdict[WorknodeId, list[object]] = defaultdict(list)
    for index in range(len(data.ops)) if data else ():
        if op := data and parse_op(data, index):
            by_item[op.node].append(op.payload)
    author = table.authors[n]
    by = context.labels()(author) or author.hex()[:8]
    if data and (session := session_label(replica, author, data.session)):
        by = f"{session} at {by}"
    for item, payloads in reversed(by_item.items()):
        is_below = root is None or root == item or root in ancestors_of(store, item)
        if not is_below or kind_of(store, item) in _BOOKKEEPING or not context.can_see(item):
            continue
        names = [
            name for payload in payloads if (name := getattr(payload, "name", HIDDEN))[0] != HIDDEN
        ]
        if action := _action(payloads, names):
            yield {
                "at": iso(milliseconds(table.hlcs[n])),
                "by": by,
                "action": action,
                "fields": list(dict.fromkeys(names)) if action == "updated" else [],
                **reference(replica, item),
            }


def _action(payloads: Sequence[object], names: Sequence[str]) -> str | None:
    """Summarize the operations that one log entry made on an item as a verb, such as "moved"."""
    by_type = {type(payload): payload for payload in payloads}
    result = by_type.get(ops.Result)
    move = by_type.get(ops.Move)
    if ops.Create in by_type:
        return "created"
    if isinstance(result, ops.Result):
        has_landed = any(getattr(payload, "name", "") == LANDED for payload in payloads)
        return "failed" if not result.ok else "landed" if has_landed else "completed"
    if ops.Release in by_type:
        return "delivered" if DELIVERED in names else "released"
    if ops.Claim in by_type:
        return "claimed"
    if isinstance(move, ops.Move):
        return "archived" if move.parent == TRASH else "moved"
    for payload in payloads:
        if isinstance(payload, ops.Register) and payload.name == "status":
            return f"set to {payload.value or 'pending'!s}"
    return None if not names else "commented" if set(names) == {"comments"} else "updated"
