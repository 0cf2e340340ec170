"""The operation behind `m.stream`, `GET /v1/stream/TASK` and `mesh logs --emitted`."""

from __future__ import annotations

import math
from contextlib import closing
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Precondition
from mesh.features.streams.reader import Item, Reader
from mesh.features.tasks.batches.item_watch import ItemWatch
from mesh.operations.args import TaskOutputArgs
from mesh.operations.context import Context
from mesh.operations.token_scope import outside_subtree_error
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.pruned import is_stub

#: A follower gets an empty batch this often, so that no proxy closes its connection.
KEEPALIVE_S: Final = 15.0


class OutputBatch(TypedDict):
    """Some items, the cursor after them, and whether none will follow."""

    items: list[Item]
    cursor: str
    over: bool


async def task_output(context: Context, args: TaskOutputArgs) -> OutputBatch:
    """Return the next items. With `follow`, pass batches to the caller until the task has ended."""
    node = context.node
    task = _task(context, args["node"])
    with (
        closing(ItemWatch(node)) as watch,
        closing(Reader(node, task, args["after"], watch)) as reader,
    ):
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_pass_changes, watch, reader)
                batch = await _read(context, args, task, reader)
                nursery.cancel_scope.cancel()
        except ExceptionGroup as group:
            error = group.exceptions[0]
            raise error from error.__cause__
    return batch


def _task(context: Context, name: str) -> WorknodeId:
    node = context.node
    store = node.replica.store
    task = resolve(node.replica, name)
    if not is_stub(store, task) and node.tasks.stage(task, node.now().wall_ms) is None:
        raise Precondition(
            f"{short_id(node.replica, task)} is a {kind_of(store, task)}, and only a task has a "
            "stream",
            hint="name the task whose handler calls task.emit",
        )
    return task


async def _pass_changes(watch: ItemWatch, reader: Reader) -> None:
    while True:
        await watch.changes(math.inf)
        reader.note_change()


async def _read(
    context: Context, args: TaskOutputArgs, task: WorknodeId, reader: Reader
) -> OutputBatch:
    follows = args["follow"] and context.has_listener
    while True:
        items = await reader.next(trio.current_time() + (KEEPALIVE_S if follows else args["wait"]))
        # The task may have been moved meanwhile.
        if context.token is not None and not context.can_see(task):
            raise outside_subtree_error(context.token, args["node"])
        batch = OutputBatch(items=items, cursor=reader.cursor.text(), over=reader.is_over)
        if reader.is_over or not follows:
            return batch
        await context.emit(batch)
