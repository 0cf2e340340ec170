"""Handlers of the import operations."""

from __future__ import annotations

import base64
import binascii
from typing import Final, cast

import trio
from attrs import evolve

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.values import TAG_PAIRS, Value
from mesh.core.errors import Conflict, Precondition, Unavailable, UsageError
from mesh.core.writes import Append, Create, SetRegister, Write
from mesh.features.imports.batches import Batch
from mesh.features.imports.identity import (
    is_keyed_by_title,
    stored_fingerprints,
    title_id,
    with_stored_keys,
)
from mesh.features.imports.items import list_key, unpack
from mesh.features.imports.plan import BEADS, ISSUES_PER_STEP, ImportPlan, Source, plan_import
from mesh.features.imports.records import Issue, Remark, read_lines
from mesh.features.imports.report import ImportResult
from mesh.features.voting.keyed_tasks import refuse_keyed_tasks
from mesh.operations.args import ImportBeadsArgs, ImportItemsArgs, ImportKnownArgs, ImportPlaceArgs
from mesh.operations.context import Context
from mesh.operations.specs.imports import CLAUDE_FLOW
from mesh.replica.replica import Replica
from mesh.worknode.items.compose import shared_key
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.lookup.names import title_of
from mesh.worknode.swarms.inputs import changes_input
from mesh.worknode.syntax.text import id_text, instant_value, to_json

_FOLDER_SUFFIX: Final = " import"


async def import_beads(context: Context, args: ImportBeadsArgs) -> ImportResult:
    """Import an export of the beads issue tracker; if interrupted, it can safely be run again."""
    under = context.subtree(args["under"])
    refuse_keyed_tasks(context.node.replica, under, "an imported task")
    # Parsing megabytes on the event loop would delay heartbeats.
    data = await trio.to_thread.run_sync(_decode, args["content"])
    issues, skipped = await trio.to_thread.run_sync(read_lines, data)
    if skipped and not issues:
        raise UsageError(
            f"no issue in this file: line {skipped[0].line} is {skipped[0].reason}",
            hint="use an export in JSON lines or a JSON array, such as .beads/issues.jsonl",
        )
    plan = await _plan(context, under, issues, skipped, BEADS)
    await _apply(context, plan, len(issues))
    if not data.strip():
        plan.report.warnings.append(Remark(1, "the file is empty"))
    return plan.report.to_json()


async def import_items(context: Context, args: ImportItemsArgs) -> ImportResult:
    """Import the items that a client parsed from a file; with `dry_run`, only report changes."""
    under = context.subtree(args["under"])
    refuse_keyed_tasks(context.node.replica, under, "an imported task")
    source = _source(args["name"])
    data = await trio.to_thread.run_sync(_decode, args["content"])
    issues = await trio.to_thread.run_sync(unpack, data)
    issues = await _match(context, issues, worknode_id(under, CLASS_SHARED, source.key))
    plan = await _plan(context, under, issues, [], source)
    if args["dry_run"]:
        for _ in plan.preview():
            await trio.lowlevel.checkpoint()
    else:
        await _apply(context, plan, len(issues))
    return plan.report.to_json()


async def import_known(context: Context, args: ImportKnownArgs) -> list[str]:
    """
    Return the names of earlier imports that contain most of these items, best match first.

    An import is identified by its source's name, so a renamed file would otherwise be imported
    twice.
    """
    issues = unpack(await trio.to_thread.run_sync(_decode, args["content"]))
    replica = context.node.replica
    under = context.subtree(args["under"])
    if replica.store.exists(worknode_id(under, CLASS_SHARED, _source(args["name"]).key)):
        return []
    matches: list[tuple[int, str]] = []
    for folder in replica.store.siblings(under):
        name = title_of(replica, folder).removesuffix(_FOLDER_SUFFIX)
        if folder == worknode_id(under, CLASS_SHARED, _source(name).key):
            count = sum(_contains(replica, folder, issue) for issue in issues)
            if 2 * count > len(issues):
                matches.append((-count, name))
    return [name for _, name in sorted(matches)]


async def import_place(context: Context, args: ImportPlaceArgs) -> list[str]:
    """
    Return each `under` of an earlier import of this name that has one of these tasks.

    The name alone proves nothing, since every repository has a `tasks.md` or beads of its own.
    """
    issues = unpack(await trio.to_thread.run_sync(_decode, args["content"]))
    replica = context.node.replica
    source = _source(args["name"]) if args["name"] else BEADS
    parents = replica.store.origins.parents()
    folders = {under: worknode_id(under, CLASS_SHARED, source.key) for under in sorted(parents)}
    return [
        id_text(under)
        for under, folder in folders.items()
        if replica.store.exists(folder)
        and context.can_see(folder)
        and any(_contains(replica, folder, issue) for issue in issues)
    ]


def _source(name: str) -> Source:
    source = Source(list_key(name), f"{name}{_FOLDER_SUFFIX}")
    if name == CLAUDE_FLOW:
        return evolve(source, project_of=lambda key: key.partition("/")[0])
    return source


def _contains(replica: Replica, folder: WorknodeId, issue: Issue) -> bool:
    """
    Whether *issue* was already imported into *folder*, with the same id and title.

    The title must match too, because ids may be mere row numbers.
    """
    item_id = worknode_id(folder, CLASS_SHARED, shared_key(issue.id))
    if item_id in replica.store.pruned_keys:
        return title_id(folder, str(issue.registers["title"])) in replica.store.pruned_keys
    return replica.store.exists(item_id) and title_of(replica, item_id) == issue.registers["title"]


async def _match(context: Context, issues: list[Issue], folder: WorknodeId) -> list[Issue]:
    """
    Recognize which records that have no id in their file were already imported into *folder*.

    They are matched by title and field values. Each match gets the key that the earlier import gave
    it, so that the item is updated rather than duplicated.
    """
    await context.node.settled()
    replica = context.node.replica
    if not replica.store.exists(folder) or not any(map(is_keyed_by_title, issues)):
        return issues
    stored = []
    for fingerprint in stored_fingerprints(replica, folder):
        stored.append(fingerprint)
        if len(stored) % ISSUES_PER_STEP == 0:
            await trio.lowlevel.checkpoint()
    return await trio.to_thread.run_sync(with_stored_keys, issues, stored)


async def _plan(
    context: Context, under: WorknodeId, issues: list[Issue], skipped: list[Remark], source: Source
) -> ImportPlan:
    # Items that the report calls unchanged must be on disk.
    await context.node.settled()
    replica = context.node.replica
    registry = KindRegistry.from_store(replica.store)
    return plan_import(replica, registry, issues, under=under, skipped=skipped, source=source)


async def _apply(context: Context, plan: ImportPlan, issues: int) -> None:
    writes = 0
    replica = context.node.replica
    for batch in plan.steps():
        if batch:
            await _submit(context, plan, batch)
            writes += len(batch)
            percent = 50 * plan.visited // max(1, issues)
            await context.emit({"writes": writes, "issues": issues, "percent": percent})
        else:
            await trio.lowlevel.checkpoint()
        await context.node.settled()
        if context.node.replica is not replica:
            raise Unavailable(
                "the node reloaded its state during the import",
                hint="run the import again; it creates no duplicates",
            )


async def _submit(context: Context, plan: ImportPlan, batch: Batch) -> None:
    """
    Submit a batch of import writes; if it is rejected, submit each item's writes separately.

    A task's rules, such as a required approval, may reject an update. That item is left unchanged
    and reported, and the next import tries it again.
    """
    now_ms = context.node.now().wall_ms
    writes = [
        _dated(write, now_ms)
        for write in batch
        if isinstance(write, Create) or write.node not in plan.refused
    ]
    # Drop the writes that would change an input. The guard would refuse them, and with them the
    # task's other changes.
    replica = context.node.replica
    kept = [it for it in writes if not (isinstance(it, SetRegister) and changes_input(replica, it))]
    if len(kept) < len(writes):
        context.warn("tasks that were imported before keep their inputs, which cannot be changed")
        writes = kept
    try:
        if writes:
            await context.submit(writes)
    except Conflict, Precondition:
        store = context.node.replica.store
        updates: dict[WorknodeId, list[Write]] = {}
        creations = []
        for write in writes:
            if isinstance(write, Create) or not store.exists(write.node):
                creations.append(write)
            else:
                updates.setdefault(write.node, []).append(write)
        if creations:
            await context.submit(creations)
        for item_id, update in updates.items():
            try:
                await context.submit(update)
            except (Conflict, Precondition) as error:
                plan.refused[item_id] = "; ".join(filter(None, (error.message, error.hint)))


def _dated(write: Write, now_ms: int) -> Write:
    """Give a question or an answer a time. That marks it as imported, so that no run reads it."""
    if not isinstance(write, Append) or not isinstance(write.value, tuple):
        return write
    comment = to_json(write.value)
    if "at" in comment or comment.get("type") not in ("question", "answer"):
        return write
    pairs = cast("list[tuple[str, Value]]", [*write.value[1:], ("at", instant_value(now_ms))])
    return evolve(write, value=(TAG_PAIRS, *sorted(pairs)))


def _decode(content: str) -> bytes:
    try:
        return base64.b64decode(content, validate=True)
    except binascii.Error, ValueError:
        raise UsageError(
            "the argument `content` is not base64", hint="encode the data to import as base64"
        ) from None
