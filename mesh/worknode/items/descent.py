"""
Descent: which task's work has led to a task, and through how many generations.

A task is one *generation* after the task whose coding agent has created it, or whose handler has
created it as a child. Any other task is a *head*, of generation 0, so a handler's `submit` begins a
new count. A part counts as its address, and a hook as its task.

A child names its caller anyway. A coding agent's task stores its descent, since the tasks between
it and its head may have ended long ago, and been pruned.

A head has a log of how many descendants it has gained, since finding them would take a read of
each. The log is on the head's current part, so each restart begins a new count.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN, NS_WORK
from crdt.cells import LOG, DotCell
from mesh.core.writes import Append, SetRegister, Write
from mesh.worknode.items import declared
from mesh.worknode.items.task_families import callers_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.bookkeeping import DESCENDANTS, DESCENT
from mesh.worknode.syntax.text import id_bytes, id_text

GENERATIONS_MAX: Final = 10
#: Begins the question of a task that is beyond a limit. It is stored, so it must not be reworded.
LIMIT_QUESTION: Final = "This task is beyond a limit on tasks that create tasks."
#: The generations that a person has allowed at and below an item. On a head, the descendants are
#: counted from this write.
_ALLOWED: Final = (NS_PLAN, "_generations_allowed")


class Descent(NamedTuple):
    """
    Where a task comes from.

    If agents' tasks and children alternate, the generations add up, and the *head* is the task from
    which the last of those two sorts descends.
    """

    head: WorknodeId
    generation: int


def descent_of(store: Store, task: WorknodeId) -> Descent:
    """Return a task's descent. Cost: O(its callers)."""
    task = address_of(store, task)
    # Keys can make two tasks each other's child.
    callers: list[WorknodeId] = []
    while (stored := _stored(store, task)) is None:
        caller = _caller(store, task)
        if caller is None or caller in callers:
            return Descent(task, len(callers))
        callers.append(caller)
        task = caller
    return Descent(task, stored.generation + len(callers)) if callers else stored


def _caller(store: Store, task: WorknodeId) -> WorknodeId | None:
    callers = callers_of(store, declared.task_of_hook(store, task) or task)
    # A submitted task may name its project.
    return callers[0] if callers and callers[0] and _is_task(store, callers[0]) else None


def _is_task(store: Store, item: WorknodeId) -> bool:
    """Whether an item is a task, and has not been pruned."""
    creation = store.creation(item)
    return creation is not None and creation[1].kind in CLAIMABLE


def _stored(store: Store, task: WorknodeId) -> Descent | None:
    text = store.value(task, NS_PLAIN, DESCENT)
    if not isinstance(text, str):
        return None
    name, _, generation = text.partition(" ")
    head = id_bytes(name)
    if head is None or not _is_task(store, head) or not generation.isdecimal():
        return None
    return Descent(head, int(generation[:9]))


def of_agents_task(store: Store, maker: WorknodeId) -> Descent:
    """Return the descent of a task that the coding agent of *maker* creates."""
    head, generation = descent_of(store, maker)
    return Descent(head if _stored(store, maker) else maker, generation + 1)


def of_child(store: Store, caller: WorknodeId) -> Descent:
    """Return the descent of a new child of *caller*."""
    head, generation = descent_of(store, caller)
    return Descent(caller if generation and _stored(store, caller) else head, generation + 1)


def descent_write(task: WorknodeId, descent: Descent) -> Write:
    # As text, the head's id keeps nothing from a pruning.
    return SetRegister(task, NS_PLAIN, DESCENT, f"{id_text(descent.head)} {descent.generation}")


def generations_max(store: Store, head: WorknodeId) -> int:
    values = (store.value(item, *_ALLOWED) for item in lineage(store, head))
    return next((value for value in values if type(value) is int), GENERATIONS_MAX)


def allowance_write(item: WorknodeId, generations: int) -> Write:
    return SetRegister(item, *_ALLOWED, generations)


def descendants(store: Store, head: WorknodeId) -> int:
    """Return how many descendants a head has logged since its last restart or allowance."""
    allowed = store.register(head, *_ALLOWED)
    since_hlc = 0 if allowed is None else allowed.hlc
    cell = store.cell(current_part(store, head), (NS_WORK, DESCENDANTS, LOG))
    records = cell.dots.values() if isinstance(cell, DotCell) else ()
    return sum(count for hlc, count in records if hlc > since_hlc and type(count) is int)


def descendants_write(store: Store, head: WorknodeId, count: int) -> Write:
    return Append(current_part(store, head), NS_WORK, DESCENDANTS, count)
