"""`mesh batch`: a plan of tasks, subtasks and dependencies, validated whole and written at once."""

from __future__ import annotations

import json
import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from capability.ids import NONCE_BYTES, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import frozen
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.writes import AddToSet, Write
from mesh.features.policy.quotas import check_quota
from mesh.features.query.listing import WorknodeRef, parse_context, reference
from mesh.features.tree.handlers import reject_dependency_cycles
from mesh.features.voting.voters import exclusive_task_writes, why_exclusive
from mesh.operations.args import BatchArgs
from mesh.operations.context import Context
from mesh.operations.specs.shortcuts import BATCH_MAX
from mesh.worknode.compose import create_writes
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, node_value
from mesh.worknode.voters import nearest_voters

_EXAMPLE: Final = 'write [{"title": "A"}, {"title": "B", "after": ["A"], "subtasks": […]}]'
_STRUCTURE: Final = frozenset({"title", "kind", "ref", "after", "depends_on", "subtasks"})


class Planned(WorknodeRef):
    """A task that `mesh batch` created, with its `ref` label and nesting depth from the input."""

    ref: str | None
    depth: int


@frozen
class Step:
    """One task parsed from the input of `mesh batch`; *parent* is the index of its parent task."""

    title: str
    kind: str
    ref: str | None
    after: tuple[str, ...]
    fields: dict[str, Json]
    parent: int | None
    depth: int


def parse_plan(text: str) -> list[Step]:
    """Parse the JSON input of `mesh batch` into tasks, parents first. Raises UsageError."""
    try:
        document = json.loads(text.removeprefix("\ufeff"))
    except (ValueError, RecursionError) as error:
        raise UsageError(f"the batch is not valid JSON: {error}", hint=_EXAMPLE) from None
    steps: list[Step] = []
    stack: list[tuple[Json, int | None]] = [(child, None) for child in reversed(_as_list(document))]
    while stack:
        item, parent = stack.pop()
        item = {"title": item} if isinstance(item, str) else item
        if not isinstance(item, dict) or not isinstance(item.get("title"), str):
            raise UsageError(f"task {len(steps) + 1} of the batch has no title", hint=_EXAMPLE)
        if len(steps) == BATCH_MAX:
            raise UsageError(
                f"the batch has over {BATCH_MAX} tasks", hint="split it, or use `mesh import`"
            )
        stack += [(child, len(steps)) for child in reversed(_as_list(item.get("subtasks")))]
        steps.append(_step(item, parent, 0 if parent is None else steps[parent].depth + 1))
    if not steps:
        raise UsageError("the batch is empty", hint=_EXAMPLE)
    return steps


def _as_list(value: Json) -> list[Json]:
    return [] if value is None else value if isinstance(value, list) else [value]


def _step(item: dict[str, Json], parent: int | None, depth: int) -> Step:
    return Step(
        title=item["title"],
        kind=str(item.get("kind") or "task"),
        ref=None if item.get("ref") is None else str(item["ref"]),
        after=tuple(map(str, [*_as_list(item.get("after")), *_as_list(item.get("depends_on"))])),
        fields={name: value for name, value in item.items() if name not in _STRUCTURE},
        parent=parent,
        depth=depth,
    )


async def batch(context: Context, args: BatchArgs) -> list[Planned]:
    if args["plan"] is None:
        raise UsageError(
            "no tasks were given",
            hint="pass a JSON array of tasks as the argument, or on standard input with --file -",
        )
    steps, replica = parse_plan(args["plan"]), context.node.replica
    root = resolve(replica, args["under"]) if args["under"] else replica.store.root
    check_quota(context, root, "task")
    why = await why_exclusive(context, root, kind="task", has_key=False, is_requested=False)
    ids: list[WorknodeId] = []
    writes: list[Write] = []
    for step in steps:
        composed = create_writes(
            parse_context(context),
            author=replica.author,
            parent=root if step.parent is None else ids[step.parent],
            kind=step.kind,
            title=step.title,
            fields=step.fields,
            nonce=os.urandom(NONCE_BYTES),
        )
        ids.append(composed.node)
        if why and step.kind == "task":
            writes += exclusive_task_writes(
                composed, nearest_voters(replica.store, root)[1], why, has_key=False
            )
        else:
            writes += composed.writes
    links = list(_links(context, steps, ids))
    _reject_cycles(steps, ids, links)
    reject_dependency_cycles(context, links, root)
    await context.submit([*writes, *links])
    return [
        {**reference(replica, task), "ref": step.ref, "depth": step.depth}
        for task, step in zip(ids, steps, strict=True)
    ]


def _links(
    context: Context, steps: Sequence[Step], ids: Sequence[WorknodeId]
) -> Iterator[AddToSet]:
    for task, step in zip(ids, steps, strict=True):
        for name in step.after:
            by_ref = [
                step_id for step_id, other in zip(ids, steps, strict=True) if other.ref == name
            ]
            by_title = [
                step_id for step_id, other in zip(ids, steps, strict=True) if other.title == name
            ]
            matches = by_ref or by_title or [_existing(context, step, name)]
            if len(matches) > 1:
                raise UsageError(
                    f"{name!r:.80} matches {len(matches)} tasks of the batch",
                    hint="give each task a unique `ref`, and use that in `after`",
                )
            yield AddToSet(task, NS_PLAIN, "depends_on", node_value(matches[0]))


def _existing(context: Context, step: Step, name: str) -> WorknodeId:
    try:
        return resolve(context.node.replica, name)
    except NotFound:
        raise NotFound(
            f"{step.title!r:.80} depends on {name!r:.80}, which does not exist",
            hint="in `after`, use a ref or title from the batch, or the id of an existing task",
        ) from None


def _reject_cycles(
    steps: Sequence[Step], ids: Sequence[WorknodeId], links: Sequence[AddToSet]
) -> None:
    titles = {node_value(task): step.title for task, step in zip(ids, steps, strict=True)}
    needs: defaultdict[object, list[object]] = defaultdict(list)
    for link in links:
        needs[node_value(link.node)].append(link.value)
    for task, step in zip(ids, steps, strict=True):
        if step.parent is not None:
            needs[node_value(ids[step.parent])].append(node_value(task))
    try:
        TopologicalSorter(needs).prepare()
    except CycleError as error:
        cycle = " → ".join(titles[member] for member in error.args[1])
        raise Precondition(
            f"the batch's dependencies form a cycle: {cycle}",
            hint="remove one of them; a task already waits for its subtasks",
        ) from None
