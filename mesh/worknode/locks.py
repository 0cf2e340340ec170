"""
Locks: sibling tasks with the same lock go on one at a time, each from its first claim to its end.

A lock is only a name in a hidden field of its tasks, since an item for each locked document or
order would be too costly. Every node derives the same line of tasks for each lock, and the first
task in that line holds the lock. Tasks that have begun come first, by their first claims, and the
others follow in the order of their creation. Like `agents_max`, a lock is advice: machines that are
apart each have a holder.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.core.writes import SetRegister, Write
from mesh.worknode.duplicates import was_given_back
from mesh.worknode.overlaps import revived_hlc
from mesh.worknode.store import Store

LOCK: Final = "_lock"


class Lock(NamedTuple):
    """A lock. Only tasks with the same *parent* and the same *name* share it."""

    parent: WorknodeId
    name: str


class Place(NamedTuple):
    """A task's place in the line for a lock. *since* orders first claims, or else creations."""

    is_new: bool
    since: int
    task: WorknodeId


def check_name(name: str) -> None:
    if not name.strip():
        raise UsageError(
            "the name of the lock is empty, so all such tasks would wait for each other",
            hint="name what the task works on, such as a document's id",
        )


def lock_writes(task: WorknodeId, name: str | None) -> list[Write]:
    return [] if name is None else [SetRegister(task, NS_PLAIN, LOCK, name)]


def begun_hlc(store: Store, parts: Collection[WorknodeId]) -> int | None:
    """
    Return the timestamp of a task's first claim since it last ended.

    *parts* has the task and its current part.
    """
    claims = [hlc for part in parts for hlc in _started_hlcs(store, part)]
    if not claims:
        return None
    revived = max(revived_hlc(store, part) for part in parts)
    # A new limit on retries or on the lifetime counts as a revival, but ends no claim. So a claim
    # that is still held counts even if it is older than the revival.
    holders = (store.task_state(part).holder for part in parts)
    held = [holder.hlc for holder in holders if holder is not None]
    return min((hlc for hlc in claims if hlc > revived or hlc in held), default=None)


def _started_hlcs(store: Store, task: WorknodeId) -> list[int]:
    """Leave out a claim that a split has overtaken, since the other side may have the lock now."""
    state = store.task_state(task)
    claims = state.claims.values()
    return [it.hlc for it in claims if not was_given_back(store.worknodes[task], state, it)]


@define
class Locks:
    """The tasks that hold or await each lock."""

    _places: dict[WorknodeId, tuple[Lock, Place]] = field(factory=dict)
    _lines: dict[Lock, list[Place]] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self._places)

    def __contains__(self, task: WorknodeId) -> bool:
        return task in self._places

    def holder(self, lock: Lock) -> WorknodeId | None:
        line = self._lines.get(lock)
        return line[0].task if line else None

    def waits(self, task: WorknodeId) -> bool:
        """Whether *task* is in a line, and not the first."""
        return task in self._places and self.holder(self._places[task][0]) != task

    def place(self, task: WorknodeId, after: tuple[Lock, Place] | None) -> set[WorknodeId]:
        """Move a task into, within or out of a line. Return those whose `waits` may change."""
        before = self._places.get(task)
        if before == after:
            return set()
        locks = {entry[0] for entry in (before, after) if entry is not None}
        holders = {self.holder(lock) for lock in locks}
        if before is not None:
            lock, place = self._places.pop(task)
            line = self._lines[lock]
            del line[bisect_left(line, place)]
            if not line:
                del self._lines[lock]
        if after is not None:
            lock, place = self._places[task] = after
            insort(self._lines.setdefault(lock, []), place)
        holders ^= {self.holder(lock) for lock in locks}
        return {task, *filter(None, holders)}
