"""A batch, or a handler's tasks, as a table: whole for the export, in pages for the web UI."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncGenerator
from contextlib import aclosing
from itertools import chain
from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.errors import NotFound, UsageError
from mesh.core.json_values import value_or_text
from mesh.features.agents.claim_views import failure_reason
from mesh.features.agents.usage import MICROS_PER_USD
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import TASKS, descendants
from mesh.features.index.tallies import cost_micros
from mesh.features.query import export as tree_export
from mesh.features.tasks.batches import batches, table_formats
from mesh.features.tasks.outcomes.results import whole_result
from mesh.operations.args import BatchPageArgs, ExportArgs
from mesh.operations.context import Context
from mesh.operations.specs.tree import WORKNODES_MAX
from mesh.operations.timeslice import query_slices
from mesh.worknode.items.task_families import members_below, parts_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.swarms.inputs import input_of, input_preview
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import id_text

#: How much of a value a page shows.
_PREVIEW_CHARACTERS_MAX: Final = 300
#: Rows are sent once they have this many characters.
_BUFFERED_CHARACTERS: Final = 100_000
_ROWS_PER_PROGRESS: Final = 1_000


class PageRow(TypedDict):
    """A task, with the start of its input, result and reason of failure as text."""

    id: str
    short: str
    stage: Stage | None
    input: str | None
    result: str | None
    reason: str | None
    cost_usd: float | None


class Page(TypedDict):
    """Some rows of a batch. `size` is the number of inputs of its latest `map`."""

    key: str
    under: WorknodeRef
    tasks: int
    size: int | None
    stages: dict[str, int]
    count: int
    offset: int
    rows: list[PageRow]


async def page(context: Context, args: BatchPageArgs) -> Page:
    batch = await batches.find_latest_run(context, context.subtree(args["under"]), args["batch"])
    stages = await batch.stages(context)
    listed = [pair for pair in stages if args["stage"] in {None, pair[1]}]
    limit = args["limit"]
    offset = args["offset"]
    if offset >= len(listed):
        last_page = max(0, len(listed) - 1) // limit
        offset = last_page * limit
    index = await current_index(context.node)
    slices = query_slices(context.node)
    rows = []
    for task, stage in listed[offset : offset + limit]:
        rows.append(_page_row(context, index, task, stage))
        await slices.next()
        await context.node.settled()
    return {
        "key": batch.key,
        "under": reference(context.node.replica, batch.parent),
        "tasks": len(stages),
        "size": batch.size,
        "stages": Counter(str(stage) for _, stage in stages),
        "count": len(listed),
        "offset": offset,
        "rows": rows,
    }


def _page_row(context: Context, index: Index, task: WorknodeId, stage: Stage | None) -> PageRow:
    replica = context.node.replica

    def preview(text: str | None) -> str | None:
        # Redact before shortening, since a secret that is cut in two would not be recognized.
        text = redacted(replica, text)
        if text is None or len(text) <= _PREVIEW_CHARACTERS_MAX:
            return text
        return text[:_PREVIEW_CHARACTERS_MAX] + "…"

    return {
        "id": id_text(task),
        "short": short_id(replica, task),
        "stage": stage,
        "input": preview(input_preview(replica, task)),
        "result": preview(whole_result(replica, task)[0] if stage is Stage.DONE else None),
        "reason": preview(_reason(context, task, stage)),
        "cost_usd": _cost_usd(context, index, task),
    }


def _reason(context: Context, task: WorknodeId, stage: Stage | None) -> str | None:
    return failure_reason(context, task) if stage is Stage.FAILED else None


def _cost_usd(context: Context, index: Index, task: WorknodeId) -> float | None:
    """Return what all runs of the task and of its children have cost, as the report counts it."""
    store = context.node.replica.store
    members = members_below(store, [task, *parts_of(store, task)])
    # The index gives the runs of a task's parts with those of the task.
    tasks = [task, *(it for it in members if part_of(store, it) is None and context.can_see(it))]
    micros = cost_micros(run for it in tasks for run in index.runs(it))
    return None if micros is None else micros / MICROS_PER_USD


async def export(context: Context, args: ExportArgs) -> tree_export.Export:
    if args["batch"] is None and args["handler"] is None:
        return await tree_export.export(context, args)
    tasks = await _tasks_of_table(context, args)
    if args["stage"] is not None:
        tasks = await _in_stage(context, tasks, args["stage"])
    count = len(tasks)
    if not context.has_listener and count > WORKNODES_MAX:
        raise UsageError(
            f"{count} rows are too many for one response",
            hint="stream them: by mesh export without --json, or with Accept: application/x-ndjson",
        )
    async with aclosing(_rows(context, tasks)) as rows:
        is_csv = args["format"] == "csv"
        lines = table_formats.csv_lines(context, rows) if is_csv else table_formats.json_lines(rows)
        async with aclosing(lines):
            text = ""
            async for line in lines:
                text += line
                if context.has_listener and len(text) >= _BUFFERED_CHARACTERS:
                    await tree_export.emit_text(context, text)
                    text = ""
    if not context.has_listener:
        return {"count": count, "text": text}
    await tree_export.emit_text(context, text)
    return {"count": count, "text": None}


async def _tasks_of_table(context: Context, args: ExportArgs) -> list[WorknodeId]:
    if args["batch"] is not None and args["handler"] is not None:
        raise UsageError("--batch and --handler name different tables", hint="use one of them")
    if args["format"] == "md":
        what = "a batch is" if args["handler"] is None else "a handler's tasks are"
        raise UsageError(f"{what} a table, not an outline", hint="use --format csv, or jsonl")
    top = context.subtree(args["node"])
    if args["batch"] is None:
        return await _tasks_of_handler(context, top, args["handler"] or "")
    batch = await batches.find_latest_run(context, top, args["batch"])
    batch.warn_of_earlier_inputs(context)
    return batch.tasks


async def _in_stage(context: Context, tasks: list[WorknodeId], stage: str) -> list[WorknodeId]:
    node = context.node
    slices = query_slices(node)
    found = []
    for task in tasks:
        if node.tasks.stage(task, node.now().wall_ms) == stage:
            found.append(task)
        await slices.next()
    return found


async def _tasks_of_handler(context: Context, top: WorknodeId, name: str) -> list[WorknodeId]:
    """Return a handler's tasks at and below *top*, the oldest first. A part is no row."""
    node = context.node
    slices = query_slices(node)
    found = []
    for _, task in chain([(0, top)], await descendants(node, top, TASKS)):
        row = node.tasks.row(task)
        if row is not None and row.named_handler == name and name and row.part is None:
            found.append((row.creation, task))
        await slices.next()
    if not found:
        raise NotFound(
            f"there is no task of a handler {name!r:.60}",
            hint="`mesh report` lists the handlers of each app",
        )
    return [task for _, task in sorted(found)]


async def _rows(context: Context, tasks: list[WorknodeId]) -> AsyncGenerator[table_formats.Row]:
    node = context.node
    slices = query_slices(node)
    for number, task in enumerate(tasks):
        if number % _ROWS_PER_PROGRESS == 0:
            await context.emit({"text": "", "read": number, "count": len(tasks)})
            index = await current_index(node)
        await node.settled()
        yield _row(context, index, task)
        await slices.next()


def _row(context: Context, index: Index, task: WorknodeId) -> table_formats.Row:
    replica = context.node.replica
    stage = context.node.tasks.stage(task, context.node.now().wall_ms)
    text, is_json = whole_result(replica, task)[:2] if stage is Stage.DONE else (None, False)
    row = table_formats.Row(
        id=id_text(task),
        stage=stage,
        input=value_or_text(input_of(replica, task)),
        result=value_or_text(text) if is_json else text,
        reason=_reason(context, task, stage),
        cost_usd=_cost_usd(context, index, task),
    )
    # Redact before the row is formatted, since an escaped secret would not be recognized.
    return redacted(replica, row)
