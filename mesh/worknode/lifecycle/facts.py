"""
The kinds of fact in a task's history.

A fact names its delivery by a digest. Author and attempt would not do: the author could append
another commit under the same name, and inherit the approvals.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.cells import Dot, dot_index
from crdt.classes import frozen
from mesh.worknode.syntax.text import Json

#: Of a node's key or a task's id. Only a few of either meet in one history.
PREFIX_BYTES: Final = 4


@frozen
class Fact:
    """
    What all facts have: who wrote it, when, and with what knowledge.

    Attributes:
        about: The key of the delivery that it names; empty if it names none.
        seen: By the prefix of each other author, the timestamp of their last write that this one
            had. None if `legacy` has derived the fact.
    """

    hlc: int
    author: NodeKey
    dot: Dot
    about: bytes
    seen: Mapping[bytes, int] | None

    @property
    def place(self) -> tuple[int, NodeKey, int]:
        """Its position by the clock. A fact comes after everything that it has seen."""
        return self.hlc, self.author, dot_index(self.dot)

    @property
    def is_legacy(self) -> bool:
        return self.seen is None

    def saw(self, other: Fact) -> bool:
        """Whether its author knew of *other*. For a legacy fact, only the clock can tell."""
        if other.place >= self.place:
            return False
        if self.seen is None or self.author == other.author:
            return True
        return other.hlc <= self.seen.get(other.author[:PREFIX_BYTES], 0)


# -- work -----------------------------------------------------------------------------------------


@frozen
class Delivered(Fact):
    """An agent submitted work, or a goal's breakdown. `round` is that of its target."""

    document: Mapping[str, Json]
    round: int


@frozen
class Approved(Fact):
    """
    A reviewer approved the delivery that this names.

    Attributes:
        name: A validator's `attested`, or a person's `reviewed` or `override`.
        tests_reason: Why the old tests may fail, if the reviewer was shown that they do.
    """

    name: str
    by: str | None
    tests_reason: str | None


@frozen
class Rejected(Fact):
    """A reviewer rejected the delivery that this names."""

    is_by_person: bool


@frozen
class Held(Fact):
    """A lander wants the verdicts in `needs` before it lands the delivery that this names."""

    needs: tuple[str, ...]
    keys: tuple[str, ...]
    reason: str
    files: tuple[str, ...]


@frozen
class Returned(Fact):
    """A delivery went back to an agent, as after a conflict, or a run failed."""


@frozen
class Accepted(Fact):
    """
    Work completed the task: it landed, got its last approval, or needed neither.

    Attributes:
        landing: The lander's record; empty if the task has no target.
        pull_request: The number of its pull request, or 0.
        carrier: The pull request that merged it, if that was another one.
    """

    landing: Mapping[str, Json]
    pull_request: int
    carrier: Json


# -- callers' decisions ---------------------------------------------------------------------------


@frozen
class Decided(Fact):
    """
    A caller set the status, in one of the four ways below.

    Attributes:
        reopens: The task's last attempt if the caller saw it done, and otherwise None.
    """

    reopens: int | None


@frozen
class Queued(Decided):
    """A caller gave the task to the agents again, as by `reopen`, `revert` or `answer`."""


@frozen
class Closed(Decided):
    """A caller declared the task completed, without a result."""


@frozen
class Cancelled(Decided):
    """
    A caller cancelled the task.

    Attributes:
        finished: The hexadecimal prefixes of the tasks below it that the caller saw done. None if
            they were not recorded.
    """

    reason: str | None
    finished: frozenset[str] | None


@frozen
class SetAside(Decided):
    """A caller set any other status, such as `blocked`."""

    status: str


# -- nodes' own rules -----------------------------------------------------------------------------


@frozen
class Dropped(Fact):
    """A node cancelled a subtask: to plan again, or as a *stray* whose breakdown does not run."""

    is_stray: bool


@frozen
class Undone(Fact):
    """A node took back a drop, or a landing that its target has lost."""


@frozen
class Mirrored(Fact):
    """The status and registers in this fact's entry decide nothing."""


# -- goals ----------------------------------------------------------------------------------------


@frozen
class Planned(Fact):
    """The decision on a breakdown, which is one of the two below."""

    subtasks: tuple[WorknodeId, ...]


@frozen
class PlanApproved(Planned):
    """The subtasks may run."""


@frozen
class PlanRejected(Planned):
    """A person sent the breakdown back to its planner."""

    reason: str


@frozen
class Judged(Fact):
    """
    A verdict on a goal, which is one of the three below.

    Attributes:
        basis: A digest of the goal's text and of the work that was judged.
        attempt: That of the judge's claim, or 0.
        round: How many times in a row the goal has now been judged, or 0.
    """

    is_by_person: bool
    by: str | None
    basis: str | None
    evidence: str | None
    commit: str | None
    attempt: int
    round: int


@frozen
class Met(Judged):
    """A judge or a person found the goal met."""


@frozen
class NotMet(Judged):
    """A judge found the goal not met."""


@frozen
class Objected(Judged):
    """A person found the goal not met."""


@frozen
class Settled(Fact):
    """A node completed a goal that has no judge, since its subtasks were done."""


#: The facts by which a task can be done.
Completion = Accepted | Closed | Met | Settled
