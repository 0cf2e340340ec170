"""The links from a task's children to it, for their limits and for their `once` calls."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import batched
from typing import Any, Final

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.core.step_keys import is_derived_key
from mesh.core.writes import Write
from mesh.features.policy import runaways
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.items import descent
from mesh.worknode.items.task_families import caller_writes, project_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.resumption.made_tasks import known_maker, link_write, linked_maker, maker_write
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.tickets import once
from mesh.worknode.tickets.counterparts import Counterparts, derived_tasks
from mesh.worknode.tickets.lost_tickets import loss_for

#: The questions of this many tasks fit into one batch of writes.
_ASKING_MAX: Final = 100


async def name_maker(context: Context, maker: WorknodeId, children: Iterable[WorknodeId]) -> None:
    """Another machine may start *maker* afresh meanwhile, and could not link these *children*."""
    store = context.node.replica.store
    unnamed = (it for it in children if store.exists(it) and known_maker(store, it) is None)
    if writes := [maker_write(child, maker) for child in unnamed]:
        await context.submit(writes)


async def name_caller(
    context: Context, caller: WorknodeId | None, keyed: Iterable[tuple[Any, str | None]]
) -> None:
    """
    Name the *caller* on each created or found task with a key of the program's own.

    Raises:
        Denied: It could otherwise escape the caller's budget, or be cancelled while awaited.
    """
    store = context.node.replica.store
    writes = [
        write
        for task, key in keyed
        if (caller or task["existed"]) and key and not is_derived_key(key)
        if (child := id_bytes(task["id"])) is not None and child != caller
        for write in caller_writes(store, child, caller, is_new=not task["existed"])
    ]
    if writes:
        await context.submit(writes)


async def name_project(
    context: Context, maker: WorknodeId, submitted: Iterable[tuple[Any, str | None]]
) -> None:
    """Keep the tasks that *maker* has submitted to no place of its own under its project."""
    store = context.node.replica.store
    project = project_of(store, maker)
    writes: list[Write] = []
    for task, _ in submitted:
        if (item := id_bytes(task["id"])) is None or not store.exists(item):
            continue
        is_covered = project is None or project in lineage(store, item)
        is_new = not task["existed"]
        writes += caller_writes(store, item, None if is_covered else project, is_new=is_new)
    if writes:
        await context.submit(writes)


async def limit_children(context: Context, caller: WorknodeId, found: Iterable[Any]) -> None:
    """
    Count the new ones among the children that *caller* has created or found.

    Call it in their `one_entry` block, so that none beyond a limit starts before it has asked.
    """
    if not (new := [task["id"] for task in found if not task["existed"]]):
        return
    store = context.node.replica.store
    of_new = descent.of_child(store, caller)
    if question := await runaways.admit(context, of_new, len(new), runaways.CHILDREN):
        tasks = [(it, lineage(store, it)[1]) for it in filter(None, map(id_bytes, new))]
        for some in batched(tasks, _ASKING_MAX, strict=False):
            await context.submit(runaways.asking_writes(context, of_new.head, question, some))


async def link_children(context: Context, maker: WorknodeId, made: Iterable[WorknodeId]) -> None:
    """
    Write the links that counterparts and lost tickets need; usually none.

    Call it in the `one_entry` block in which *maker* has *made* these tasks and noted them.
    """
    replica = context.node.replica
    links = context.services.get(Counterparts).missing_links(replica, maker)
    if replica.recovery.unnoted_loss_ms or loss_for(replica, address_of(replica.store, maker)):
        links |= {task: maker for task in made if linked_maker(replica.store, task) is None}
    slices = TimeSlices(context.node)
    for child, its_maker in links.items():
        # An earlier child may lie outside this caller's rights. The new ones still find it.
        with suppress(Denied):
            await context.submit([link_write(child, its_maker)])
        await slices.next()


async def warn_of_calls(context: Context, tasks: Iterable[WorknodeId]) -> None:
    """Say about how many `once` calls a fresh start of *tasks* may ask."""
    slices = TimeSlices(context.node)
    count = 0
    seen = set(tasks)
    unread = list(seen)
    while unread:
        store = context.node.replica.store
        task = unread.pop()
        if (record := store.worknodes.get(task)) is not None:
            count += len(once.live_tickets(record))
            new = set(derived_tasks(store, task)) - seen
            seen |= new
            unread += new
        await slices.next()
    await context.node.settled()
    if count:
        context.warn(
            f"`once` calls that have been made: {count:,}. A person is asked about each that the "
            "fresh start reaches again; see: mesh questions"
        )
