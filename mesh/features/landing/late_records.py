"""
Reopening a task that was completed again by a late record of the landing before its reopening.

A lander on the other side of a partition knows neither that the landing is recorded nor that a
person has reopened the task since. It finds the landing on the target, and records it as new.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from capability.data_body import parse_op
from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, Register
from crdt.cells import dot_entry
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.landing.records import commit_in
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.timeslice import TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.delivery import LANDED, reopened_hlc
from mesh.worknode.store import STATUS, Store
from mesh.worknode.task_state import COMPLETED, Step, is_status_change
from mesh.worknode.text import to_json

#: How often late records are sought. Only a partition leaves any.
LOOK_S: Final = 10.0


async def watch_late_records(node: Node) -> None:
    """Run until cancelled. Cost of a look: O(changed items)."""
    store: Store | None = None
    changed: set[WorknodeId] = set()

    async def step() -> None:
        nonlocal store, changed
        await node.settled()
        if store is not node.replica.store:
            store, changed = node.replica.store, node.replica.store.follow_rarely()
        slices = TimeSlices(node, is_background=True)
        while changed:
            if status := overridden_status(node.replica, task := changed.pop()):
                with suppress(Denied):  # Another member's node may do it.
                    await node.submit([SetRegister(task, *STATUS, status)])
            await slices.next()

    await poll(node, "late records", step, LOOK_S, starts_now=True)


def overridden_status(replica: Replica, task: WorknodeId) -> str | None:
    """Return the status to restore if a task's result repeats a landing that was reopened."""
    if task not in replica.store.worknodes:
        return None
    state = replica.store.task_state(task)
    if state.result is None or not (since := reopened_hlc(state)):
        return None
    author = replica.author_of(state.result.at)
    own = [step for step in state.alternates if replica.author_of(step.at) == author]
    others = [step for step in state.alternates if step not in own]
    # A node knows its own records, so one that repeats them has found the landing on purpose.
    late = set(_landings(replica, task, [state.result])) - set(_landings(replica, task, own))
    is_done_again = any(step.hlc > since for step in others)
    if is_done_again or late.isdisjoint(_landings(replica, task, others)):
        return None
    changes = filter(is_status_change, replica.store.worknodes[task].steps)
    theirs = (step for step in changes if replica.author_of(step.at) != author)
    last = max(theirs, key=lambda step: step.hlc, default=None)
    status = last and last.value
    return None if status == COMPLETED else "cancelled" if status == "cancelled" else "pending"


def _landings(replica: Replica, task: WorknodeId, results: list[Step]) -> Iterator[str]:
    """Yield the commits that the entries of *results* record as having merged the task's work."""
    for data in filter(None, (replica.entry_store.data_at(dot_entry(it.at)) for it in results)):
        for op in filter(None, (parse_op(data, index) for index in range(len(data.ops)))):
            write = op.payload
            if op.node == task and isinstance(write, Register):
                value = to_json(write.value) if (write.ns, write.name) == (NS_PLAIN, LANDED) else {}
                if isinstance(value, dict) and value.get("merged"):
                    yield from filter(None, [commit_in(value.get("commit"))])
