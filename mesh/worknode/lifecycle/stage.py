"""
The stage of a task: where it is in its lifecycle, for people and for dependants.

    waiting → ready → running → review → landing → done

A stage is derived on read from replicated state and the time; nothing stores it. It is finer than
the `status` field, whose values are fixed by the stored logs.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason


class Stage(StrEnum):
    """The lifecycle stages of a task, as shown under the JSON key `stage`."""

    WAITING = "waiting"
    READY = "ready"
    RUNNING = "running"
    REVIEW = "review"
    LANDING = "landing"
    DONE = "done"
    NEEDS_ANSWER = "needs_answer"
    PAUSED = "paused"
    FAILED = "failed"
    CANCELLED = "cancelled"


OPEN_STAGES: Final = frozenset(Stage) - {Stage.DONE, Stage.CANCELLED}
#: The words that select stages: their names, and those that other output prints.
STAGE_WORDS: Final[Mapping[str, frozenset[Stage]]] = {
    **{stage.value: frozenset({stage}) for stage in Stage},
    "open": OPEN_STAGES,
    **dict.fromkeys(("claimed", "in_progress"), frozenset({Stage.RUNNING})),
    **dict.fromkeys(("completed", "landed"), frozenset({Stage.DONE})),
    "pending": frozenset({Stage.READY, Stage.WAITING}),
    "delivered": frozenset({Stage.REVIEW, Stage.LANDING}),
    "in_review": frozenset({Stage.REVIEW}),
    "canceled": frozenset({Stage.CANCELLED}),
}
#: The stage that follows from each status that ends a task.
END_STAGES: Final = {
    "completed": Stage.DONE,
    "cancelled": Stage.CANCELLED,
    "failed": Stage.FAILED,
    "expired": Stage.FAILED,
}
_BY_REASON: Final = {
    WaitReason.PAUSED: Stage.PAUSED,
    WaitReason.EXPIRED: Stage.FAILED,
    WaitReason.MARKED: Stage.RUNNING,
}


def stage_by_obstacle(obstacle: Obstacle | None) -> Stage:
    """Return the lifecycle stage of an open task that has no claim and no submitted result."""
    return Stage.READY if obstacle is None else _BY_REASON.get(obstacle.reason, Stage.WAITING)
