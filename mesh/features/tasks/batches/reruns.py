"""
A `map` beside the earlier calls of its batch.

Its start checks `by_input`, and finds unfinished tasks. Its end records the tasks that it left out.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import Final, TypedDict

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.id_alphabet import ID_ALPHABET
from mesh.core.sessions import read_process
from mesh.features.tasks.batches.batches import rows_by_parent
from mesh.observe.processes import is_running
from mesh.operations.args import ValuesBeginArgs, ValuesEndArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.items.compose import shared_key
from mesh.worknode.lifecycle.stage import END_STAGES
from mesh.worknode.lookup.names import WorknodeRef, is_archived, reference
from mesh.worknode.resumption.pruned import is_spent
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.batches import (
    batch_of,
    by_input_writes,
    is_by_input,
    left_out_writes,
    stored_key,
)
from mesh.worknode.syntax.text import id_text

#: The most batches whose waiting process is remembered. A forgotten batch counts as abandoned.
_AWAITED_MAX: Final = 10_000
_OTHERS_MAX: Final = 100


class OtherBatch(TypedDict):
    """A batch, and how many of its tasks may still run."""

    key: str
    unfinished: int


class Beginning(TypedDict):
    """What a `map` finds below its parent."""

    under: WorknodeRef
    is_archived: bool
    #: Whether the batch has had an earlier call.
    has_begun: bool
    unfinished: list[str]
    others: list[OtherBatch]


@define
class _Awaited:
    """The process of the latest `map` on this node, by the parent and key of its batch."""

    owners: dict[tuple[WorknodeId, str], str] = field(factory=dict)

    def is_awaited(self, parent: WorknodeId, key: str, *, besides: str | None) -> bool:
        owner = self.owners.get((parent, key))
        if owner is None or owner == besides:
            return False
        process = read_process(owner)
        return process is not None and is_running(process)


async def begin(context: Context, args: ValuesBeginArgs) -> Beginning | None:
    if (key := args["batch"]) is None:
        return None
    store = context.node.replica.store
    parent = context.subtree(args["under"])
    has_begun = _check_way(store, parent, key, by_input=args["by_input"])
    awaited = context.services.get(_Awaited)
    put_newest(awaited.owners, (parent, stored_key(key)), args["owner"] or "", _AWAITED_MAX)
    found = Beginning(
        under=reference(context.node.replica, parent),
        is_archived=is_archived(store, parent),
        has_begun=has_begun,
        unfinished=[],
        others=[],
    )
    if args["by_input"] and (writes := by_input_writes(store, parent, key, args["size"])):
        # The tasks need only CREATE, so a batch also runs without this record.
        with suppress(Denied, Precondition):
            await context.submit(writes)
    if args["skip_others"] and not has_begun:
        return found
    others = Counter[str]()
    for task, batch in await _unfinished(context, parent):
        if batch == stored_key(key):
            found["unfinished"].append(id_text(task))
        else:
            others[batch] += 1
    for other, count in others.most_common(_OTHERS_MAX):
        # The caller knows better which batches its own process still awaits.
        if not awaited.is_awaited(parent, other, besides=args["owner"]):
            found["others"].append({"key": other, "unfinished": count})
    return found


async def end(context: Context, args: ValuesEndArgs) -> None:
    parent = context.subtree(args["under"])
    key = args["batch"]
    initials = args["initial"] or ID_ALPHABET
    members = set(args["tasks"].split())
    rows = (await rows_by_parent(context, parent, key)).get(parent, [])
    gone = [task for _, task, _ in rows if id_text(task) not in members]
    store = context.node.replica.store
    writes = left_out_writes(store, parent, key, size=args["size"], tasks=gone, initials=initials)
    # As at its start, a batch also runs without this record.
    with suppress(Denied, Precondition):
        async with context.node.one_entry():
            for write in writes:
                await context.submit([write])


def _check_way(store: Store, parent: WorknodeId, key: str, *, by_input: bool) -> bool:
    """Return whether the batch has begun. Raises Conflict if its *by_input* was the opposite."""
    first = worknode_id(parent, CLASS_SHARED, shared_key(f"map:{key}:0"))
    began_by_position = store.exists(first) or is_spent(store, first)
    began_by_input = is_by_input(store, parent, key)
    if by_input and began_by_position and not began_by_input:
        raise Conflict(
            f"the batch {key!r:.60} began without by_input, so its tasks are known by position",
            hint="leave out by_input=True, or use a new key, under which every input runs again",
        )
    if not by_input and began_by_input and not began_by_position:
        raise Conflict(
            f"the batch {key!r:.60} began with by_input=True, so its tasks are known by input",
            hint="pass by_input=True, or use a new key, under which every input runs again",
        )
    return began_by_position or began_by_input


async def _unfinished(context: Context, parent: WorknodeId) -> list[tuple[WorknodeId, str]]:
    """Return the children that may still run and belong to a batch, each with its key."""
    node = context.node
    slices = query_slices(node)
    await refresh_backlog(node, slices)
    found = []
    for task in node.tasks.open_children(parent):
        batch = batch_of(node.replica, task)
        if batch and node.tasks.stage(task, node.now().wall_ms) not in END_STAGES.values():
            found.append((task, batch.key))
        await slices.next()
    return found
