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
from mesh.worknode.items.declared import scope_of
from mesh.worknode.items.overlaps import revived_hlc
from mesh.worknode.lifecycle.duplicates import was_given_back
from mesh.worknode.state.store import Store

LOCK: Final = "_lock"


class Lock(NamedTuple):
    """A lock. Its *scope* is the parent of its tasks, or the tenant or app of declared ones."""

    scope: WorknodeId
    name: str


def locks_for(
    store: Store, parent: WorknodeId, name: str, *, is_declared: bool
) -> tuple[Lock, ...]:
    """
    Return the locks that a task below *parent* needs.

    A declared task needs that of its siblings too, which may be plain. It has the same place in
    both lines, so two tasks never wait for each other.
    """
    scope = scope_of(store, parent) if is_declared else parent
    return (Lock(parent, name),) if scope == parent else (Lock(scope, name), Lock(parent, name))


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
    """A task's locks, its place in each of their lines, and its urgency."""

    locks: tuple[Lock, ...]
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

    def firsts(self, task: WorknodeId) -> list[WorknodeId]:
        """Return the first task of each line in which *task* stands."""
        member = self._members.get(task)
        return [self._lines[lock][0].task for lock in member.locks] if member else []

    def waits(self, task: WorknodeId) -> bool:
        """Whether *task* is in a line, and not the first."""
        return any(first != task for first in self.firsts(task))

    def most_urgent_behind(self, task: WorknodeId) -> WorknodeId | None:
        """Return the most urgent task that waits for a lock which *task* holds."""
        member = self._members.get(task)
        held = [lock for lock in member.locks if self.holder(lock) == task] if member else []
        behind = (it for lock in held for it in self._by_urgency[lock][:2] if it[1] != task)
        return min(behind, default=(0, None))[1]

    def place(self, task: WorknodeId, after: Member | None) -> set[WorknodeId]:
        """Move a task into, within or out of its lines. Return those whose `waits` may change."""
        before = self._members.get(task)
        if before == after:
            return set()
        locks = {lock for member in (before, after) if member for lock in member.locks}
        holders = {(lock, self.holder(lock)) for lock in locks}
        if before is not None:
            del self._members[task]
            for lock in before.locks:
                _remove(self._lines, lock, before.place)
                _remove(self._by_urgency, lock, (before.urgency, task))
        if after is not None:
            self._members[task] = after
            for lock in after.locks:
                insort(self._lines.setdefault(lock, []), after.place)
                insort(self._by_urgency.setdefault(lock, []), (after.urgency, task))
        holders ^= {(lock, self.holder(lock)) for lock in locks}
        return {task, *(holder for _, holder in holders if holder)}


def _remove(lines: dict[Lock, list[Any]], lock: Lock, entry: tuple[Any, ...]) -> None:
    line = lines[lock]
    del line[bisect_left(line, entry)]
    if not line:
        del lines[lock]
