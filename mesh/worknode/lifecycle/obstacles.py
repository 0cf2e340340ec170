"""
Why a task cannot be started: typed reasons, and the rules that replica and solo mode share.

The backlog adds what follows from other items, and `mesh.features.tasks.claiming.eligibility` what
depends on the caller.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final, Literal, Protocol

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.core.durations import rounded_span
from mesh.worknode.state.task_state import ENDED, FREE, STARTED

#: Items that a search of the dependency graph visits. A guess: more than people link by hand.
SEARCH_MAX: Final = 4_096
Column = Literal["ready", "claimed", "later", "waiting", "stuck"]


class WaitReason(Enum):
    """Why a task is not offered."""

    NOT_A_TASK = auto()
    ENDED = auto()
    ARCHIVED = auto()
    #: It depends, directly or indirectly, on itself.
    CYCLE = auto()
    DEPENDENCIES = auto()
    #: A dependency was pruned with its result.
    PRUNED = auto()
    SUBTASKS = auto()
    CLAIMED = auto()
    #: Its status says that work has started, but there is no claim.
    MARKED = auto()
    #: Any other status that keeps a task out of the queue.
    STATUS = auto()
    EXPIRED = auto()
    #: Its retry or snooze time, or that of an ancestor, is still in the future.
    DEFERRED = auto()
    #: Its handler waits for a time, or for a message with a timeout.
    SLEEPING = auto()
    #: Its handler waits for a message, without a timeout.
    RECEIVING = auto()
    #: A swarm above it is at its limit of concurrent claims.
    SWARM_FULL = auto()
    #: Another task has its lock.
    LOCKED = auto()
    #: It is a task of `on_failure`, and something else is left of the task that has ended.
    ENDING = auto()
    #: It is delivered, and awaits approval or landing.
    DELIVERED = auto()
    NEEDS_ANSWER = auto()
    #: It or an ancestor is paused.
    PAUSED = auto()
    #: An ancestor waits for a dependency or is cancelled.
    ANCESTOR = auto()
    #: Its schedule forbids overlaps, and another task of that schedule has the turn.
    OVERLAP = auto()

    # These depend on the caller.
    NO_PERMISSION = auto()
    ASSIGNED = auto()
    #: It is a check and the caller is not a validator, or the reverse.
    ROLE = auto()
    OWN_DELIVERY = auto()
    #: Its project is linked to another git repository than the caller's.
    REPOSITORY = auto()
    #: A budget that covers it is used up.
    BUDGET = auto()
    #: Running tasks have reserved what is left of a hard budget.
    ROOM = auto()
    #: A rate that covers it allows no further start yet.
    RATE = auto()
    #: It belongs to a later phase of a plan that advances by itself.
    PHASE = auto()
    #: It conflicted on the same file as another task, which lands first.
    TURN = auto()
    #: Someone whom the caller does not trust wrote some of its instructions.
    UNTRUSTED = auto()
    #: Concurrent edits of its instructions conflict, and the caller is an unattended agent.
    CONFLICTING_EDITS = auto()
    #: Under `when_apart=share`, it is left to a member that is out of reach.
    APART = auto()
    #: Another node's claim or result is parked here, since that node's clock is ahead of this one.
    CLOCK = auto()
    #: Its `once` step would wait here: for the hosts, or for a person after tickets were lost.
    ONCE = auto()
    #: Under `share_by=region`, one of its attached files is out of reach.
    FILE_AWAY = auto()
    #: This node is a restricted member, and lacks a full reader's yes for the task.
    REFERRAL = auto()


#: These only keep a task from being offered; it can still be claimed by id.
_ADVISORY: Final = frozenset(
    {
        WaitReason.DEFERRED,
        WaitReason.SLEEPING,
        WaitReason.RECEIVING,
        WaitReason.PAUSED,
        WaitReason.ANCESTOR,
        WaitReason.OVERLAP,
        WaitReason.MARKED,
        WaitReason.ASSIGNED,
        WaitReason.ROLE,
        WaitReason.OWN_DELIVERY,
        WaitReason.TURN,
        WaitReason.ONCE,
    }
)


@frozen
class Obstacle:
    """
    Why a task is not offered, and the items that block it.

    Attributes:
        reason: The cause, for code to branch on.
        why: The cause as a phrase, printed between the task's name and the items in *on*.
        on: The items that block the task, if any.
    """

    reason: WaitReason
    why: str
    on: tuple[WorknodeId, ...] = ()

    @property
    def may_claim(self) -> bool:
        """Whether the task can still be claimed by id."""
        return self.reason in _ADVISORY

    @property
    def is_marked(self) -> bool:
        return self.reason is WaitReason.MARKED


def own_obstacle(
    status: str, *, is_claimed: bool, expires_ms: int | None, retry_ms: int, now_ms: int
) -> Obstacle | None:
    """Return why a task's own status, claim, expiry or retry delay blocks it; None if none does."""
    if status in ENDED:
        return Obstacle(WaitReason.ENDED, f"is {status}")
    if is_claimed:
        return Obstacle(WaitReason.CLAIMED, "is claimed")
    if status not in FREE:
        return Obstacle(
            WaitReason.MARKED if status in STARTED else WaitReason.STATUS, f"is {status}"
        )
    if expires_ms is not None and expires_ms <= now_ms:
        return Obstacle(WaitReason.EXPIRED, "has expired")
    if retry_ms > now_ms:
        return Obstacle(
            WaitReason.DEFERRED, f"is deferred for {rounded_span((retry_ms - now_ms) / 1000)}"
        )
    return None


def inherited_obstacle(
    ancestor: WorknodeId, status: str, *, is_paused: bool, not_before_ms: int, now_ms: int
) -> Obstacle | None:
    """Return why a cancelled, paused or deferred ancestor blocks the tasks below it, or None."""
    if status == "cancelled":
        return Obstacle(WaitReason.ANCESTOR, "has a cancelled ancestor:", (ancestor,))
    if is_paused:
        return Obstacle(WaitReason.PAUSED, "has a paused ancestor:", (ancestor,))
    if not_before_ms > now_ms:
        why = f"is deferred for {rounded_span((not_before_ms - now_ms) / 1000)} by its ancestor"
        return Obstacle(WaitReason.DEFERRED, why, (ancestor,))
    return None


def column_of(obstacle: Obstacle | None) -> Column:
    """
    Return the listing column of an unfinished task, given why it cannot be started now.

    `claimed` is being worked on, `later` waits for a time, `waiting` is paused or depends on other
    work, a review or a message, and `stuck` needs a person.
    """
    if obstacle is None or obstacle.reason is WaitReason.CLAIMED:
        return "claimed"
    if obstacle.reason in {WaitReason.DEFERRED, WaitReason.SLEEPING}:
        return "later"
    if obstacle.reason in {WaitReason.RECEIVING, WaitReason.REFERRAL}:
        return "waiting"
    if obstacle.reason is WaitReason.PRUNED:
        return "stuck"
    is_waiting = obstacle.on or obstacle.reason in {WaitReason.DELIVERED, WaitReason.PAUSED}
    return "waiting" if is_waiting else "stuck"


class TaskGraph(Protocol):
    """The parent and dependency links of tasks, as a replica or a standalone database has them."""

    def parent(self, node: WorknodeId) -> WorknodeId | None: ...
    def needed_by(self, node: WorknodeId) -> Iterable[WorknodeId]: ...
    def subtree(self, node: WorknodeId) -> Iterable[WorknodeId]: ...


def inherited_dependencies(
    graph: TaskGraph, task: WorknodeId, ancestor: WorknodeId, needs: Iterable[WorknodeId]
) -> Obstacle | None:
    """
    Return why the unfinished dependencies *needs* of an ancestor block *task*, or None.

    Two kinds of dependency are ignored, because waiting for them would deadlock: those in the
    ancestor's own subtree, and those that wait for *task* themselves.
    """
    outside = [need for need in needs if not _is_below(graph, need, ancestor)]
    waiters: set[WorknodeId] = set()
    todo: list[WorknodeId | None] = [task] if outside else []
    while todo and len(waiters) < SEARCH_MAX:
        current = todo.pop()
        if current is not None and current != ancestor and current not in waiters:
            waiters.add(current)
            dependants = [
                dependant for dependant in graph.needed_by(current) if dependant != ancestor
            ]
            todo += [graph.parent(current), *dependants]
            todo += [
                descendant for dependant in dependants for descendant in graph.subtree(dependant)
            ]
    blocking = tuple(need for need in outside if need not in waiters)
    return (
        Obstacle(WaitReason.ANCESTOR, "has an ancestor that waits for", blocking)
        if blocking
        else None
    )


def _is_below(graph: TaskGraph, node: WorknodeId, ancestor: WorknodeId) -> bool:
    current = graph.parent(node)
    while current is not None and current != ancestor:
        current = graph.parent(current)
    return current is not None
