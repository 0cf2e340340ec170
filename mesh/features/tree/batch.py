"""`mesh batch`: a plan of tasks, subtasks and dependencies, validated whole and written at once."""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from attrs import evolve

from capability.ids import NONCE_BYTES, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import frozen
from mesh.core.errors import Mistake, NotFound, Precondition, UsageError
from mesh.core.writes import AddToSet, Write
from mesh.features.policy.quotas import check_quota
from mesh.features.query.listing import parse_context
from mesh.features.tree import plan_keys
from mesh.features.tree.handlers import reject_dependency_cycles
from mesh.features.voting.voters import exclusive_task_writes, why_exclusive
from mesh.operations.args import BatchArgs
from mesh.operations.context import Context
from mesh.operations.specs.tasks import BATCH_MAX
from mesh.worknode.items.compose import create_writes
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.resumption.pruned import not_found
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import Json, node_value
from mesh.worknode.system.voters import nearest_voters

_EXAMPLE: Final = 'write [{"title": "A"}, {"title": "B", "after": ["A"], "subtasks": […]}]'
_FOR_INPUTS: Final = (
    "this command creates a plan; for a task for each input, see `mesh help --page run-a-batch`"
)
_STRUCTURE: Final = frozenset(
    {"title", "kind", "ref", "after", "depends_on", "subtasks", "parent", "under"}
)


class Planned(WorknodeRef):
    """A task that `mesh batch` created, with its `ref` label and nesting depth from the input."""

    ref: str | None
    depth: int


@frozen
class Step:
    """
    One task parsed from the input of `mesh batch`.

    *parent* is the index of its parent task, and *under* names a parent outside the batch.
    """

    title: str
    kind: str
    ref: str | None
    after: tuple[str, ...]
    fields: dict[str, Json]
    parent: int | None
    depth: int
    under: str | None = None


def parse_plan(text: str) -> list[Step]:
    """Parse the JSON input of `mesh batch` into tasks, parents first. Raises UsageError."""
    try:
        document = json.loads(text.removeprefix("\ufeff"), object_pairs_hook=_without_repeats)
    except (ValueError, RecursionError) as error:
        raise UsageError(
            f"the batch is not valid JSON: {error}", hint=f"{_EXAMPLE}; {_FOR_INPUTS}"
        ) from None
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
    return _with_named_parents(steps)


def _without_repeats(pairs: list[tuple[str, Json]]) -> dict[str, Json]:
    """Refuse a repeated key, of which JSON readers keep only the last."""
    for key, count in Counter(key for key, _ in pairs).items():
        if count > 1:
            raise UsageError(
                f"a task of the batch has the key {key!r:.60} {count} times",
                hint="write it once, with a list of its values",
            )
    return dict(pairs)


def _with_named_parents(steps: Sequence[Step]) -> list[Step]:
    """Nest the tasks whose `parent` is in the batch, and order all of them depth first."""
    children: defaultdict[int | None, list[int]] = defaultdict(list)
    inside: set[int] = set()
    for index, step in enumerate(steps):
        named = None if step.under is None else _index_of(steps, step.under, "parent")
        if step.under is not None and step.parent is not None and named != step.parent:
            raise UsageError(
                f"{step.title!r:.80} is in `subtasks`, but names another parent",
                hint="use either `subtasks` or `parent` for a task",
            )
        children[step.parent if named is None else named].append(index)
        inside |= set() if named is None else {index}
    ordered: list[Step] = []
    stack: list[tuple[int, int | None]] = [(index, None) for index in reversed(children[None])]
    while stack:
        index, parent = stack.pop()
        stack += [(child, len(ordered)) for child in reversed(children[index])]
        depth = 0 if parent is None else ordered[parent].depth + 1
        under = None if index in inside else steps[index].under
        ordered.append(evolve(steps[index], parent=parent, depth=depth, under=under))
    if len(ordered) < len(steps):
        raise Precondition(
            "the batch's parents form a cycle", hint="remove `parent` from one of its tasks"
        )
    return ordered


def _index_of(steps: Sequence[Step], name: str, key: str) -> int | None:
    """Return the task of the batch with this ref or else title, which the field *key* names."""
    by_ref = [index for index, step in enumerate(steps) if step.ref == name]
    matches = by_ref or [index for index, step in enumerate(steps) if step.title == name]
    if len(matches) > 1:
        raise UsageError(
            f"{name!r:.80} matches {len(matches)} tasks of the batch",
            hint=f"give each task a unique `ref`, and use that in `{key}`",
        )
    return next(iter(matches), None)


def _as_list(value: Json) -> list[Json]:
    return [] if value is None else value if isinstance(value, list) else [value]


def _step(item: dict[str, Json], parent: int | None, depth: int) -> Step:
    under = item.get("under") if item.get("parent") is None else item["parent"]
    return Step(
        title=item["title"],
        kind=str(item.get("kind") or "task"),
        ref=None if item.get("ref") is None else str(item["ref"]),
        after=tuple(map(str, [*_as_list(item.get("after")), *_as_list(item.get("depends_on"))])),
        fields={name: value for name, value in item.items() if name not in _STRUCTURE},
        parent=parent,
        depth=depth,
        under=None if under in (None, "") else str(under),
    )


async def batch(context: Context, args: BatchArgs) -> list[Planned]:
    if args["plan"] is None:
        raise UsageError(
            "no tasks were given",
            hint="pass a JSON array of tasks as the argument, or on standard input with --file -",
        )
    steps = parse_plan(args["plan"])
    if any("input" in step.fields for step in steps):
        raise Mistake(
            "the key `input` would become a custom field, which is not `task.input`",
            hint="use `mesh create --input JSON` or m.map; for your own field, write new:input",
        )
    _check_custom_keys(parse_context(context).registry, steps)
    replica = context.node.replica
    root = context.subtree(args["under"])
    ids, writes = await compose_batch(context, root, steps)
    await context.submit(writes)
    return [
        {**reference(replica, task), "ref": step.ref, "depth": step.depth}
        for task, step in zip(ids, steps, strict=True)
    ]


def _check_custom_keys(registry: KindRegistry, steps: Sequence[Step]) -> None:
    names = list(map(_names_of, steps))
    everyone = set[str]().union(*names)
    for step, own in zip(steps, names, strict=True):
        kind = registry.known(step.kind)
        others = everyone - own
        for key, value in step.fields.items():
            if kind.field(key) is None:
                plan_keys.check_custom_key(step.title, key, value, others)


def _names_of(step: Step) -> set[str]:
    ids = (it for key, it in step.fields.items() if plan_keys.word_of(key) in plan_keys.NAMING)
    return {plan_keys.name_of(it) for it in (step.title, step.ref, *ids) if it not in (None, "")}


async def compose_batch(
    context: Context, root: WorknodeId, steps: Sequence[Step]
) -> tuple[list[WorknodeId], list[Write]]:
    """Return the ids of *steps* as new items below *root*, and the writes that create them."""
    replica = context.node.replica
    # The existing item below which each task is created, directly or as a subtask.
    tops: list[WorknodeId] = []
    for step in steps:
        top = root if step.under is None else _existing(context, step, step.under, "parent")
        tops.append(top if step.parent is None else tops[step.parent])
    whys = {}
    for top in dict.fromkeys(tops):
        check_quota(context, top, "task")
        whys[top] = await why_exclusive(
            context, top, kind="task", has_key=False, is_requested=False
        )
    ids: list[WorknodeId] = []
    writes: list[Write] = []
    for step, top in zip(steps, tops, strict=True):
        composed = create_writes(
            parse_context(context),
            author=replica.author,
            parent=top if step.parent is None else ids[step.parent],
            kind=step.kind,
            title=step.title,
            fields=step.fields,
            nonce=os.urandom(NONCE_BYTES),
        )
        ids.append(composed.node)
        if (why := whys[top]) and step.kind in CLAIMABLE:
            writes += exclusive_task_writes(
                composed, nearest_voters(replica.store, top)[1], why, has_key=False
            )
        else:
            writes += composed.writes
    links = list(_links(context, steps, ids))
    _reject_cycles(steps, ids, links)
    top_of = dict(zip(ids, tops, strict=True))
    for top in whys:
        reject_dependency_cycles(context, [link for link in links if top_of[link.node] == top], top)
    return ids, [*writes, *links]


def _links(
    context: Context, steps: Sequence[Step], ids: Sequence[WorknodeId]
) -> Iterator[AddToSet]:
    for task, step in zip(ids, steps, strict=True):
        for name in step.after:
            index = _index_of(steps, name, "after")
            needed = _existing(context, step, name, "after") if index is None else ids[index]
            yield AddToSet(task, NS_PLAIN, "depends_on", node_value(needed))


def _existing(context: Context, step: Step, name: str, key: str) -> WorknodeId:
    try:
        return resolve(context.node.replica, name)
    except NotFound:
        relation = "depends on" if key == "after" else "has the parent"
        raise not_found(
            context.node.replica.store,
            f"{step.title!r:.80} {relation} {name!r:.80}, which does not exist",
            hint=f"in `{key}`, use a ref or title from the batch, or the id of an existing task",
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
