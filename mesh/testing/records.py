"""The records in a verdict. Times are seconds since the cluster's block began."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from crdt.classes import frozen

#: The name under which a handler that has no steps is listed as a step.
HANDLER: Final = "(handler)"


class Cause(StrEnum):
    """Why a step was called again."""

    PARTITION = "partition"
    PARTITION_WITH_SHARE = "partition_with_share"
    PARTITION_WITH_SHARE_BY_REGION = "partition_with_share_by_region"
    PARTITION_WITH_MAJORITY = "partition_with_majority"
    KILL = "kill"
    INTERRUPTION = "interruption"
    OTHER = "other"


@frozen
class Call:
    """
    One call of a step's function, or of a handler that has no steps.

    Attributes:
        cause: Why it repeats an earlier call; None if it does not. The retry of an error does not.
    """

    task: str
    step: str
    node: str
    at_s: float
    cause: Cause | None = None


@frozen
class HandlerRun:
    """One run of a handler. *ending* is `returned`, `raised`, `stopped`, `killed` or `running`."""

    task: str
    node: str
    began_s: float
    ended_s: float
    ending: str


@frozen
class Wait:
    """A time in which a task neither ran nor slept, with the reason that a node has given last."""

    began_s: float
    seconds: float
    reason: str


@frozen
class Fault:
    """A `cut` between nodes, the time for which a node was `down`, or a `change` of a setting."""

    kind: str
    text: str
    nodes: tuple[str, ...]
    began_s: float
    ended_s: float
