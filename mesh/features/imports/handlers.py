"""Operations that bring in other trackers' exports."""

from __future__ import annotations

import base64
import binascii
from typing import Final

import trio

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from mesh.core.errors import Unavailable, UsageError
from mesh.features.imports.beads import (
    BEADS,
    ImportPlan,
    Issue,
    Remark,
    Source,
    plan_import,
    read_lines,
)
from mesh.features.imports.items import unpack
from mesh.features.imports.report import ImportResult
from mesh.operations.args import ImportBeadsArgs, ImportItemsArgs, ImportKnownArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.compose import shared_key
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import title_of
from mesh.worknode.resolve import resolve

#: Ends the title of the folder into which a source is imported.
_IMPORT: Final = " import"


async def import_beads(context: Context, args: ImportBeadsArgs) -> ImportResult:
    """
    Import the lines in `content`; each batch is durable before the next is planned.

    When it ends early, what was done stays, and the same import again does the rest.
    """
    if args["under"]:
        resolve(context.node.replica, args["under"])
    # Megabytes of lines would hold up the links' heart-beats.
    data = await trio.to_thread.run_sync(_decode, args["content"])
    issues, skipped = await trio.to_thread.run_sync(read_lines, data)
    if skipped and not issues:
        raise UsageError(
            f"no issue in this file: line {skipped[0].line} is {skipped[0].reason}",
            hint="give an export as JSON lines or a JSON array, such as .beads/issues.jsonl",
        )
    plan = await _planned(context, args["under"], issues, skipped)
    await _carry_out(context, plan, len(issues))
    if not data.strip():
        plan.report.warnings.append(Remark(1, "the file is empty"))
    return plan.report.to_json()


async def import_items(context: Context, args: ImportItemsArgs) -> ImportResult:
    """Import packed items of any source, or say what would be done."""
    data = await trio.to_thread.run_sync(_decode, args["content"])
    issues = await trio.to_thread.run_sync(unpack, data)
    name = args["name"]
    source = Source(_key(name), f"{name}{_IMPORT}")
    plan = await _planned(context, args["under"], issues, [], source=source)
    if args["dry_run"]:
        for _ in plan.preview():
            await trio.lowlevel.checkpoint()
    else:
        await _carry_out(context, plan, len(issues))
    return plan.report.to_json()


async def import_known(context: Context, args: ImportKnownArgs) -> list[str]:
    """
    The other names by which most of these items came in, if nothing came in by this one.

    A source is known by its name, so what was only renamed would come in twice.
    """
    issues = unpack(await trio.to_thread.run_sync(_decode, args["content"]))
    replica = context.node.replica
    under = resolve(replica, args["under"]) if args["under"] else replica.store.root
    found: list[tuple[int, str]] = []
    if not replica.store.exists(worknode_id(under, CLASS_SHARED, _key(args["name"]))):
        for folder in replica.store.siblings(under):
            name = title_of(replica, folder).removesuffix(_IMPORT)
            if folder == worknode_id(under, CLASS_SHARED, _key(name)):
                same = sum(_has(replica, folder, issue) for issue in issues)
                if 2 * same > len(issues):
                    found.append((-same, name))
    return [name for _, name in sorted(found)]


def _key(name: str) -> bytes:
    """The birth key of the folder into which a source of this *name* is imported."""
    return shared_key(f"items {name}")


def _has(replica: Replica, folder: WorknodeId, issue: Issue) -> bool:
    """Whether an issue came into *folder*, by its id and its title: numbers alone say little."""
    item_id = worknode_id(folder, CLASS_SHARED, shared_key(issue.id))
    return replica.store.exists(item_id) and title_of(replica, item_id) == issue.registers["title"]


async def _planned(
    context: Context,
    under: str | None,
    issues: list[Issue],
    skipped: list[Remark],
    source: Source = BEADS,
) -> ImportPlan:
    # What is there is left as it is and reported so: it must be on disk.
    await context.node.settled()
    replica = context.node.replica
    parent = resolve(replica, under) if under else replica.store.root
    registry = KindRegistry.from_store(replica.store)
    return plan_import(replica, registry, issues, under=parent, skipped=skipped, source=source)


async def _carry_out(context: Context, plan: ImportPlan, issues: int) -> None:
    writes, replica = 0, context.node.replica
    for batch in plan.steps():
        if batch:
            await context.submit(batch)
            writes += len(batch)
            percent = 50 * plan.looked_at // max(1, issues)
            await context.emit({"writes": writes, "issues": issues, "percent": percent})
        else:
            await trio.lowlevel.checkpoint()
        await context.node.settled()
        if context.node.replica is not replica:
            raise Unavailable(
                "the node has read its state anew meanwhile", hint="import again: nothing doubles"
            )


def _decode(content: str) -> bytes:
    try:
        return base64.b64decode(content, validate=True)
    except (binascii.Error, ValueError):
        raise UsageError("content is not base64") from None
