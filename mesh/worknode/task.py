"""What the backlog knows of one Worknode, read from its cells and its course."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from enum import Enum, auto
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_INSTANT
from crdt.cells import REGISTER, SET, Cell, CellKey, DotCell, RegisterCell
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.worknode.record import CLAIMABLE, CLOSED, Worknode
from mesh.worknode.store import STATUS, Store
from mesh.worknode.task_state import FREE, Course, Step
from mesh.worknode.text import node_of

DAY_MS: Final = 86_400_000
PRIORITY_DEFAULT: Final = 2
#: Failures after which a task is given up, unless its `max_retries` says otherwise.
RETRIES_DEFAULT: Final = 3
RETRY_MS_MAX: Final = 3_600_000
#: Who gives a claim back may know more than is here yet: a result, or another's claim. So long, in
#: ms, nobody is offered the task. A guess: one comparison of logs.
UNDER_WAY_MS: Final = 5_000
#: What settles a dependency on something that is no task.
SETTLED: Final = frozenset(
    [
        "completed",
        "cancelled",
        "closed",
        "inactive",
        "final",
        "obsolete",
        "resolved",
        "wont_fix",
        "accepted",
        "rejected",
        "superseded",
        "read",
        "won",
        "lost",
        "disabled",
    ]
)
#: What nearly all rows have, once for all of them.
_NO_NODES: Final[frozenset[WorknodeId]] = frozenset()
_NO_TEXTS: Final[frozenset[str]] = frozenset()


def _nobody(_n: int) -> tuple[NodeKey, int, bytes]:
    """Without a step nobody has said anything."""
    raise AssertionError("a course without steps names no entry")


#: The course of whatever nobody has said anything of; never changed.
_UNSAID: Final = Course(_nobody)


@frozen
class Row:
    """What the backlog knows of one Worknode."""

    is_task: bool
    status: str
    parent: WorknodeId | None
    since_ms: int
    priority: int
    due_ms: int | None
    needs: frozenset[WorknodeId]
    blocks: frozenset[WorknodeId]
    #: What it need not wait for, whoever says that it does.
    waived: frozenset[WorknodeId]
    skills: frozenset[str]
    #: Its own; without one it is where the next above it is that has one.
    region: str
    holder: Step | None
    lapses: int
    #: Nobody is offered it before, and after; 0 and None: no such bound.
    retry_ms: int
    expires_ms: int | None
    ended_ms: int
    #: Of a swarm: how many tasks below it may be held at once.
    held_max: int | None

    @property
    def is_open(self) -> bool:
        """Whether what waits for it has to go on waiting."""
        if self.is_task:
            return self.status not in CLOSED
        return bool(self.status) and self.status not in SETTLED

    def has_expired(self, now_ms: int) -> bool:
        return self.expires_ms is not None and self.expires_ms <= now_ms

    @property
    def key(self) -> int:
        """Its own urgency."""
        return urgency_of(self.since_ms, self.priority, self.due_ms)


class WaitReason(Enum):
    """Why a task is not ready."""

    NOT_A_TASK = auto()
    ENDED = auto()
    ARCHIVED = auto()
    #: It depends, directly or indirectly, on itself.
    CYCLE = auto()
    DEPENDENCIES = auto()
    SUBTASKS = auto()
    CLAIMED = auto()
    #: Its status says that work has started, but there is no claim.
    MARKED = auto()
    #: Any other status that keeps a task out of the queue.
    STATUS = auto()
    EXPIRED = auto()
    #: Its retry or snooze time is still in the future.
    DEFERRED = auto()
    #: A swarm above it is at its limit of concurrent claims.
    SWARM_FULL = auto()


@frozen
class Waits:
    """
    The obstacle that keeps a task from being offered.

    Attributes:
        reason: The cause, for code to branch on.
        why: The cause as a phrase for messages.
        on: The Worknodes that block the task, if any.
    """

    reason: WaitReason
    why: str
    on: tuple[WorknodeId, ...] = ()

    @property
    def may_claim(self) -> bool:
        """Whether the task can still be claimed by id."""
        return self.reason is WaitReason.DEFERRED

    @property
    def is_full(self) -> bool:
        return self.reason is WaitReason.SWARM_FULL

    @property
    def is_marked(self) -> bool:
        return self.reason is WaitReason.MARKED


def urgency_of(since_ms: int, priority: int, due_ms: int | None) -> int:
    """
    What tasks are sorted by; less is more urgent.

    A step of priority weighs as much as a day of waiting. A day before its date a task counts as a
    critical one that is made then, and never as more: dates of long ago would hold up all else.
    """
    turn_ms = since_ms + priority * DAY_MS
    return turn_ms if due_ms is None else min(turn_ms, max(since_ms, due_ms - DAY_MS))


def row_of(store: Store, node: WorknodeId) -> Row | None:
    """What the backlog knows of *node*; None while it does not exist."""
    record, creation = store.worknodes.get(node), store.creation(node)
    if record is None or creation is None:
        return None
    cells = record.cells
    course = record.course(store.order) if record.steps else _UNSAID
    created_ms = _instant(cells, "created_at") or milliseconds(creation[1].hlc)
    status = cells.get((*STATUS, REGISTER))
    ended_ms = milliseconds(status.hlc) if isinstance(status, RegisterCell) else 0
    life_ms = _number(cells, "expires_after")
    return Row(
        is_task=creation[1].kind in CLAIMABLE,
        status=status_of(record, course),
        parent=store.parent(node),
        since_ms=created_ms,
        priority=_priority(cells),
        due_ms=_instant(cells, "due"),
        needs=_others(_nodes(cells, "depends_on"), node),
        waived=_nodes(cells, "waived"),
        blocks=_others(_nodes(cells, "blocks"), node),
        skills=_texts(cells, "skills"),
        region=_region(cells),
        holder=course.holder,
        lapses=course.lapses,
        retry_ms=max(
            retry_ms(course), _under_way_ms(status, course), _instant(cells, "not_before") or 0
        ),
        expires_ms=None if life_ms is None else created_ms + 1000 * life_ms,
        ended_ms=ended_ms,
        held_max=_number(cells, "agents_max"),
    )


def retry_ms(course: Course) -> int:
    """When a task that has failed may be tried again; 0 if it has not."""
    if not course.failures:
        return 0
    return milliseconds(course.failed_hlc) + min(1000 * course.failures**4, RETRY_MS_MAX)


def _under_way_ms(status: Cell | None, course: Course) -> int:
    """Until when something is awaited that the writer of the *status* knew; 0 if nothing is."""
    is_free = course.top > 0 and course.holder is None and course.status in FREE
    if not is_free or not isinstance(status, RegisterCell) or not isinstance(status.value, str):
        return 0
    return 0 if status.value in FREE else milliseconds(status.hlc) + UNDER_WAY_MS


def status_of(record: Worknode, course: Course) -> str:
    """The status of a task, also of one that was given up; empty while none is written."""
    if not course.top:
        status = record.cells.get((*STATUS, REGISTER))
        value = status.value if isinstance(status, RegisterCell) else None
        return value if isinstance(value, str) else ""
    if course.failures and course.status in FREE and course.holder is None:
        tries = _number(record.cells, "max_retries")
        if course.failures > (RETRIES_DEFAULT if tries is None else tries):
            return "failed"
    return course.status


def _register(cells: dict[CellKey, Cell], name: str) -> object:
    cell = cells.get((NS_PLAIN, name, REGISTER))
    return cell.value if isinstance(cell, RegisterCell) else None


def _number(cells: dict[CellKey, Cell], name: str) -> int | None:
    value = _register(cells, name)
    return value if type(value) is int else None


def _region(cells: dict[CellKey, Cell]) -> str:
    # As `mesh.core.regions` has it, but what others have written is taken as it comes.
    value = _register(cells, "region")
    # One object for all equal names: there are few, and a hundred thousand tasks that have one.
    return sys.intern(value.strip().casefold()) if isinstance(value, str) else ""


def _priority(cells: dict[CellKey, Cell]) -> int:
    value = _number(cells, "priority")
    return PRIORITY_DEFAULT if value is None else value


def _instant(cells: dict[CellKey, Cell], name: str) -> int | None:
    value = _register(cells, name)
    return (
        value[1]
        if isinstance(value, tuple) and len(value) == 2 and value[0] == TAG_INSTANT
        else None
    )


def _members(cells: dict[CellKey, Cell], name: str) -> Iterable[object]:
    cell = cells.get((NS_PLAIN, name, SET))
    return [value for _, value in cell.dots.values()] if isinstance(cell, DotCell) else ()


def _texts(cells: dict[CellKey, Cell], name: str) -> frozenset[str]:
    members = _members(cells, name)
    return frozenset(v for v in members if isinstance(v, str)) if members else _NO_TEXTS


def _nodes(cells: dict[CellKey, Cell], name: str) -> frozenset[WorknodeId]:
    members = _members(cells, name)
    return frozenset(filter(None, map(node_of, members))) if members else _NO_NODES


def _others(nodes: frozenset[WorknodeId], node: WorknodeId) -> frozenset[WorknodeId]:
    # Without the question each of a hundred thousand tasks would have two empty sets of its own.
    return nodes - {node} if node in nodes else nodes
