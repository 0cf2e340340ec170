"""An app's open tasks by their handlers, for `mesh report`."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.state.task_state import ENDED

#: A guess: more kinds of task than real applications have.
ROWS_MAX: Final = 200


class HandlerRow(TypedDict):
    """The `open` tasks of one handler, of which some are `running` or have `failed` permanently."""

    handler: str
    open: int
    running: int
    failed: int


async def handler_rows(context: Context, root: WorknodeId) -> list[HandlerRow]:
    """
    Return the handlers with open tasks below *root*, those with the most failed tasks first.

    Cost: O(open tasks below *root*).
    """
    node = context.node
    slices = query_slices(node)
    await refresh_backlog(node, slices)
    now_ms = node.now().wall_ms
    rows: dict[str, HandlerRow] = {}
    for task in list(node.tasks.links.open_below(root)):
        own = node.tasks.row(task)
        current = node.tasks.row(node.tasks.current(task)) if own and own.handler else None
        if own is None or current is None:
            continue
        row = rows.setdefault(
            own.handler, HandlerRow(handler=own.handler, open=0, running=0, failed=0)
        )
        row["open"] += 1
        has_ended = current.status in ENDED or node.tasks.has_expired(task, now_ms)
        if current.holder is not None:
            row["running"] += 1
        elif has_ended and current.parked is None:
            row["failed"] += 1
        await slices.next()
    ordered = sorted(rows.values(), key=lambda it: (-it["failed"], -it["open"], it["handler"]))
    return ordered[:ROWS_MAX]
