"""
Locks: tasks with the same lock go on one at a time, each from its first claim to its end.

A lock is only a name in a hidden field of its tasks, since an item for each locked document or
order would be too costly. Every node derives the same line of tasks for each lock, and the first
task in that line holds the lock. Tasks that have begun come first, by their first claims, and the
others follow in the order of their creation. The holder is as urgent as any task behind it. Like
`agents_max`, a lock is advice: machines that are apart each have a holder.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.core.writes import SetRegister, Write
from mesh.worknode.items.overlaps import revived_hlc
from mesh.worknode.lifecycle.duplicates import was_given_back
from mesh.worknode.state.store import Store

LOCK: Final = "_lock"


class Lock(NamedTuple):
    """A lock. Its *scope* is the parent of its tasks, or the tenant or app of declared ones."""

    scope: WorknodeId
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


def has_lock(store: Store, task: WorknodeId, name: str) -> bool:
    return store.value(task, NS_PLAIN, LOCK) == name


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


class Member(NamedTuple):
    """A task's lock, its place in that line, and its urgency."""

    lock: Lock
    place: Place
    urgency: int


@define
class Locks:
    """The tasks that hold or await each lock."""

    _members: dict[WorknodeId, Member] = field(factory=dict)
    _lines: dict[Lock, list[Place]] = field(factory=dict)
    #: The tasks of each line again, the most urgent first.
    _by_urgency: dict[Lock, list[tuple[int, WorknodeId]]] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self._members)

    def __contains__(self, task: WorknodeId) -> bool:
        return task in self._members

    def holder(self, lock: Lock) -> WorknodeId | None:
        line = self._lines.get(lock)
        return line[0].task if line else None

    def first_in_line(self, task: WorknodeId) -> WorknodeId | None:
        """Return the holder of the lock in whose line *task* is; None if it is in no line."""
        return self.holder(self._members[task].lock) if task in self._members else None

    def waits(self, task: WorknodeId) -> bool:
        """Whether *task* is in a line, and not the first."""
        return task in self._members and self.first_in_line(task) != task

    def most_urgent_behind(self, task: WorknodeId) -> WorknodeId | None:
        """Return the most urgent task that waits for the lock which *task* holds."""
        if self.first_in_line(task) != task:
            return None
        ranked = self._by_urgency[self._members[task].lock]
        return next((other for _, other in ranked if other != task), None)

    def place(self, task: WorknodeId, after: Member | None) -> set[WorknodeId]:
        """Move a task into, within or out of a line. Return those whose `waits` may change."""
        before = self._members.get(task)
        if before == after:
            return set()
        locks = {member.lock for member in (before, after) if member is not None}
        holders = {self.holder(lock) for lock in locks}
        if before is not None:
            del self._members[task]
            _remove(self._lines, before.lock, before.place)
            _remove(self._by_urgency, before.lock, (before.urgency, task))
        if after is not None:
            self._members[task] = after
            insort(self._lines.setdefault(after.lock, []), after.place)
            insort(self._by_urgency.setdefault(after.lock, []), (after.urgency, task))
        holders ^= {self.holder(lock) for lock in locks}
        return {task, *filter(None, holders)}


def _remove(lines: dict[Lock, list[Any]], lock: Lock, entry: tuple[Any, ...]) -> None:
    line = lines[lock]
    del line[bisect_left(line, entry)]
    if not line:
        del lines[lock]
