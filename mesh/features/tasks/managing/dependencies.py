"""Dependencies between tasks, and the artifacts that a task and its prerequisites produced."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Precondition
from mesh.core.writes import AddToSet, RemoveFromSet
from mesh.features.agents.claim_views import TaskRef, task_ref, work_view
from mesh.features.files.retention import is_live
from mesh.features.files.save import local_path, save_all
from mesh.features.files.views import FileView, file_view
from mesh.features.index.subtrees import TASKS, descendants
from mesh.features.tasks.outcomes.results import BODY
from mesh.features.tree.handlers import show, update_sets
from mesh.operations.args import ArtifactsArgs, DepAddArgs, DepRemoveArgs, DepTreeArgs, DepWaiveArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.backlog.step_order import is_step
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary, kind_of
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.outputs.files import (
    INTERNAL_ROLES,
    FileRecord,
    file_record,
    files_of,
    is_internal,
)
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.resumption.pruned import pruned_error
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import Json, id_text, node_value

#: Kinds that count as artifacts.
_DOCUMENTS: Final = frozenset({"artefact", "document", "report", "result"})
#: Items in one response. A person does not read more; the rest are omitted.
TREE_MAX: Final = 1_000
#: Characters of one artifact, about as much as an agent reads. `mesh show` has the full text.
TEXT_CHARACTERS_MAX: Final = 65_536


class DependencyView(WorknodeSummary):
    """One item in the output of `mesh dep tree`; a `waived` dependency no longer blocks."""

    depth: int
    is_open: bool
    waived: bool


class _ArtifactSource(TypedDict):
    """The task that produced a result, document or file, and that task's git branch."""

    task: TaskRef
    branch: Json


class Artifact(_ArtifactSource):
    """A result, document or file that a task produced. `path` is where the file was saved."""

    title: str
    kind: str
    document: str | None
    by: str | None
    at: str | None
    text: str
    file: FileView | None
    path: str | None


async def add(context: Context, args: DepAddArgs) -> WorknodeSummary:
    """Make one task depend on another, or re-enable a dependency that was waived."""
    task_id, other = _resolve_pair(context, args["node"], args["on"])
    row = context.node.tasks.row(task_id)
    if row is not None and other in row.waived:
        await context.submit([RemoveFromSet(task_id, NS_PLAIN, "waived", node_value(other))])
    if other not in context.node.tasks.links.needs(task_id):
        await update_sets(context, task_id, add=(("depends_on", id_text(other)),))
    return await show(context, {"node": args["node"], "work_log": False})


async def remove(context: Context, args: DepRemoveArgs) -> WorknodeSummary:
    task_id, other = _resolve_pair(context, args["node"], args["on"])
    _require_dependency(context, task_id, other)
    if (row := context.node.tasks.row(task_id)) and other in row.needs:
        await update_sets(context, task_id, remove=(("depends_on", id_text(other)),))
    if (row := context.node.tasks.row(other)) and task_id in row.blocks:
        await update_sets(context, other, remove=(("blocks", id_text(task_id)),))
    if is_step(context.node.replica.store, task_id) and other in context.node.tasks.links.needs(
        task_id
    ):
        # The dependency is inherited from a skipped step of an imported plan. No stored link can be
        # removed, so waive the dependency.
        await _add_waiver(context, task_id, other)
    return await show(context, {"node": args["node"], "work_log": False})


async def waive(context: Context, args: DepWaiveArgs) -> WorknodeSummary:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    for need in context.node.tasks.links.needs(task_id) if replica.store.manifest else ():
        if not replica.store.exists(need) and args["on"] in {
            id_text(need),
            short_id(replica, need),
        }:
            await _add_waiver(context, task_id, need)
            return await show(context, {"node": args["node"], "work_log": False})
    other = resolve(replica, args["on"])
    _require_dependency(context, task_id, other)
    await _add_waiver(context, task_id, other)
    return await show(context, {"node": args["node"], "work_log": False})


async def _add_waiver(context: Context, item: WorknodeId, need: WorknodeId) -> None:
    # Only tasks declare the field, so on a project `update` would store the id as text.
    row = context.node.tasks.row(item)
    if row is None or need not in row.waived:
        await context.submit([AddToSet(item, NS_PLAIN, "waived", node_value(need))])


def _resolve_pair(context: Context, task: str, dependency: str) -> tuple[WorknodeId, WorknodeId]:
    context.node.tasks.refresh()
    replica = context.node.replica
    return resolve(replica, task), resolve(replica, dependency)


def _require_dependency(context: Context, task_id: WorknodeId, other: WorknodeId) -> None:
    if other not in context.node.tasks.links.needs(task_id):
        replica = context.node.replica
        raise Precondition(
            f"{short_id(replica, task_id)} does not depend on {short_id(replica, other)}",
            hint=f"list its dependencies: mesh dep tree {short_id(replica, task_id)}",
        )


async def tree(context: Context, args: DepTreeArgs) -> list[DependencyView]:
    """List a task's dependencies depth first. One that appears twice is expanded only once."""
    replica = context.node.replica
    backlog = context.node.tasks
    backlog.refresh()
    stack = [(0, resolve(replica, args["node"]), False)]
    seen: set[WorknodeId] = set()
    views: list[DependencyView] = []
    while stack and len(views) < TREE_MAX:
        depth, task_id, is_waived = stack.pop()
        row = backlog.row(task_id)
        if row is None:
            continue
        view: DependencyView = {
            **context.response(task_id),
            "depth": depth,
            "is_open": row.is_open,
            "waived": is_waived,
        }
        views.append(view)
        if task_id not in seen:
            seen.add(task_id)
            needs = sorted(backlog.links.needs(task_id), key=backlog.order.urgency, reverse=True)
            stack += [(depth + 1, other, other in row.waived) for other in needs]
    return views


async def artifacts(context: Context, args: ArtifactsArgs) -> list[Artifact]:
    """
    List the results, documents and files of a task's dependencies, and then its own.

    Saving a project, or any other container, also saves and lists those of all its tasks.
    """
    folder = None if args["save"] is None else local_path(context, args["save"])
    task_id = resolve(context.node.replica, args["node"])
    needs = sorted(context.node.tasks.links.needs(task_id), key=context.node.tasks.order.urgency)
    for need in context.node.tasks.links.prerequisites(task_id):
        if context.node.tasks.links.is_pruned(need):
            raise pruned_error(context.node.replica.store, need)
    is_task = kind_of(context.node.replica.store, task_id) in CLAIMABLE
    below = () if is_task or folder is None else await descendants(context.node, task_id, TASKS)
    slices = query_slices(context.node)
    listed: list[Artifact] = []
    records: list[FileRecord] = []
    for item in dict.fromkeys(chain(needs, (task for _, task in below), [task_id])):
        found = _artifacts_of(context, item)
        if not is_task and part_of(context.node.replica.store, item) is not None:
            # A restarted task has the result of its last part.
            found = (it for it in found if it["kind"] != "result")
        listed += islice(found, TREE_MAX + 1 - len(listed))
        if folder is not None:
            files = files_of(context.node.replica.store, item)
            attached = (it for it in files if it.role not in INTERNAL_ROLES)
            records += (it for it in attached if is_live(context.node, it))
        await slices.next()
    if len(listed) > TREE_MAX:
        del listed[TREE_MAX:]
        context.warn(f"only the first {TREE_MAX:,} are listed; --save saves all files")
    if folder is not None:
        saved = await save_all(context, task_id, records, folder, force=args["force"])
        paths: dict[str | None, str] = {id_text(file): str(path) for file, path in saved.items()}
        for artifact in listed:
            artifact["path"] = paths.get(artifact["document"])
    return listed


def _artifacts_of(context: Context, task: WorknodeId) -> Iterator[Artifact]:
    replica = context.node.replica
    if not replica.store.exists(task):
        return
    view = work_view(context, task)
    source: _ArtifactSource = {
        "task": task_ref(view),
        "branch": context.view(task)["fields"].get("branch"),
    }
    result = view["result"]
    if result is not None and result["text"]:
        yield {
            **source,
            "title": result["text"],
            "kind": "result",
            "document": None,
            "by": result["by"],
            "at": result["at"],
            "text": result["text"],
            "file": None,
            "path": None,
        }
    for other in replica.store.siblings(task):
        if kind_of(replica.store, other) in _DOCUMENTS and not is_internal(replica.store, other):
            record = file_record(replica.store, other)
            document = context.view(other)
            yield {
                **source,
                "title": title_of(replica, other),
                "kind": document["kind"],
                "document": document["id"],
                "by": document["created"]["by"],
                "at": document["created"]["at"],
                "text": _text(document["fields"]),
                "file": None if record is None else file_view(context, record),
                "path": None,
            }


def _text(fields: dict[str, Json]) -> str:
    """Join a long document's text from its fields `body`, `body_2`, …, truncated to a limit."""
    names = [BODY, *(f"{BODY}_{number}" for number in range(2, 6))]
    parts = [fields[name] for name in names if isinstance(fields.get(name), str)]
    return "".join(parts)[:TEXT_CHARACTERS_MAX]
