"""The operation `logs`: the output of a supervised process, or of a task."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.core.errors import NotFound
from mesh.features.files.log_reader import LogChunk, LogSource, read_log
from mesh.features.processes.handlers import is_process, output_of
from mesh.operations.args import LogsArgs
from mesh.operations.context import Context
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.view import kind_of


async def logs(context: Context, args: LogsArgs) -> LogChunk:
    """Read the last lines of a process's or task's output, or continue from byte `after`."""
    name = args["name"]
    if not is_process(context, name) and (task := _task_named(context, name)) is not None:
        return await read_log(context, task, args)
    path, is_over = output_of(context, name)
    source = LogSource.of_file(path, is_over=is_over)
    read = source.transcript if args["transcript"] else source.chunk
    return await read(args["after"], args["lines"])


def _task_named(context: Context, name: str) -> WorknodeId | None:
    replica = context.node.replica
    try:
        item = resolve(replica, name)
    except NotFound:
        return None
    return item if kind_of(replica.store, item) in CLAIMABLE else None
