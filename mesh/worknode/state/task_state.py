"""
Task state: who holds a task and what its result is, derived by replaying its operations.

Claims, releases, results and manual status changes are *steps*. `TaskState.apply` applies them in
the total order (hlc, author, seq, entry id, index), so every replica reaches the same state
whatever the order of arrival. This is where concurrent claims are decided. No clock or other field
has any effect.

Reopening is decided by that order, not by the attempt number. A late claim from a disconnected node
raises the number, and could otherwise reopen a task that was finished again.

Source: docs/development/formats/log.md §Task state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey
from capability.ops import OP_CLAIM, OP_REGISTER, OP_RELEASE, OP_RESULT
from crdt.cells import Dot, dot_entry, dot_index
from crdt.classes import define, field
from crdt.codec import Value

#: Statuses in which a task can be claimed; the empty one means unset.
FREE: Final = frozenset({"", "pending", "ready"})
ENDED: Final = frozenset({"completed", "failed", "cancelled", "expired"})
#: Statuses that mean work has started. Setting one by hand does not claim the task.
STARTED: Final = frozenset({"claimed", "in_progress"})
#: How many attempt numbers a claim may skip. Gaps arise when claims are revoked, but nobody may
#: exhaust the numbers.
ATTEMPTS_SKIPPED_MAX: Final = 1_000

#: The outcomes of a step. For a claim, the outcome is reported to its agent.
HOLDS: Final = "holds"
COUNTS: Final = "counts"
LOST: Final = "lost"
TAKEN_OVER: Final = "taken over"
RELEASED: Final = "released"
FREED: Final = "freed"
FAILED: Final = "failed"
COMPLETED: Final = "completed"
CANCELLED: Final = "cancelled"
REFUSED: Final = "refused"
ALTERNATE: Final = "alternate"
REOPENED: Final = "reopened"
COMPLETED_MEANWHILE: Final = "completed meanwhile"
CLAIMED_MEANWHILE: Final = "claimed meanwhile"

#: Maps a local entry number to (author, seq, entry id): `crdt.cells.Order` with a typed author.
EntryOrder = Callable[[int], tuple[NodeKey, int, bytes]]


class Step(NamedTuple):
    """
    One operation on a task's state: a claim, release, result or manual status change.

    `code` is the operation code; a status change is a register write. `attempt` is set for claims
    and results. `cites` are the operations that this one undoes, by local dot or, if their entry
    has not arrived, by global id. `value` is a claim's lease in ms, whether a release may end
    another node's claim, a result's (ok, value), or the new status.
    """

    hlc: int
    at: Dot
    code: int
    session: bytes
    attempt: int
    value: Value
    cites: tuple[Dot | bytes, ...]


@define
class TaskState:
    """A task's status, current claim and result, derived by replaying its operations in order."""

    order: EntryOrder
    skipped_max: int = ATTEMPTS_SKIPPED_MAX
    status: str = "pending"
    holder: Step | None = None
    #: The winning result, and the duplicate or superseded ones.
    result: Step | None = None
    alternates: list[Step] = field(factory=list)
    #: The highest attempt number claimed.
    highest_attempt: int = 0
    #: The position of the status change that last reopened the task. Work claimed before it cannot
    #: complete the task. An attempt number would not do, since a late claim can raise it.
    reopened: tuple[object, ...] = ()
    failures: int = 0
    failed_hlc: int = 0
    #: Takeovers since the task was last requeued by hand. Each doubles the next lease.
    takeovers: int = 0
    claims: dict[tuple[NodeKey, int], Step] = field(factory=dict)
    outcomes: dict[Dot, str] = field(factory=dict)
    #: Claims that arrived after the task had ended, and so never held it.
    late: list[Dot] = field(factory=list)
    #: The latest step, and the latest that is a status change, whether or not they had an effect.
    latest: Step | None = None
    latest_status_change: Step | None = None
    last: tuple[object, ...] = ()

    @classmethod
    def replay(
        cls, steps: Iterable[Step], order: EntryOrder, *, skipped_max: int = ATTEMPTS_SKIPPED_MAX
    ) -> TaskState:
        """Return the task state after applying the operations *steps*, given in any order."""
        state = cls(order, skipped_max)
        steps = list(steps)
        if len(steps) > 1:
            steps.sort(key=lambda step: sort_key(step, order))
        for step in steps:
            state.apply(step)
        return state

    @property
    def is_ended(self) -> bool:
        return self.status in ENDED

    def follows(self, step: Step) -> bool:
        """Return whether *step* sorts after all applied steps, so that no replay is needed."""
        return sort_key(step, self.order) > self.last

    def apply(self, step: Step) -> None:
        """Apply the next claim, release, result or status change, in timestamp order."""
        self.last = sort_key(step, self.order)
        self.latest = step
        self.outcomes[step.at] = COUNTS
        if step.code == OP_CLAIM:
            self.outcomes[step.at] = self._claim(step)
        elif step.code == OP_RELEASE:
            self._release(step)
        elif step.code == OP_RESULT:
            self._result(step)
        else:
            self.latest_status_change = step
            self._set_status(step, step.value if isinstance(step.value, str) else "")

    def _author(self, step: Step) -> NodeKey:
        return self.order(dot_entry(step.at))[0]

    def _end_claim(self, outcome: str) -> None:
        """End the task's current claim, if any, and record *outcome* as the reason."""
        if self.holder is not None:
            self.outcomes[self.holder.at] = outcome
            self.holder = None

    def _free(self, outcome: str) -> None:
        self._end_claim(outcome)
        if self.status != "blocked":
            self.status = "pending"

    def _claim(self, step: Step) -> str:
        if step.attempt > self.highest_attempt + self.skipped_max:
            return REFUSED
        self.claims[self._author(step), step.attempt] = step
        is_next = step.attempt > self.highest_attempt
        self.highest_attempt = max(step.attempt, self.highest_attempt)
        if self.is_ended:
            self.late.append(step.at)
            return self.status
        if not is_next:
            return LOST
        if self.holder is not None:
            self.takeovers += 1
            self._end_claim(TAKEN_OVER)
        self.holder = step
        self.status = "claimed"
        return HOLDS

    def _release(self, step: Step) -> None:
        holder = self.holder
        if holder is None or not self._cites(step, (holder,)):
            return
        if step.value or self._author(holder) == self._author(step):
            self._free(RELEASED)

    def _result(self, step: Step) -> None:
        claim = self.claims.get((self._author(step), step.attempt))
        if not is_ok(step):
            if claim is not None and claim is self.holder:
                self.failures, self.failed_hlc = self.failures + 1, step.hlc
                self._free(FAILED)
        elif claim is None:
            self.outcomes[step.at] = REFUSED
        elif self.result is not None or not self._is_new(step):
            self.alternates.append(step)
            self.outcomes[step.at] = ALTERNATE
        else:
            self._end_claim(COMPLETED)
            self.result = step
            self.status = "completed"

    def _set_status(self, step: Step, status: str) -> None:
        if self.result is not None:
            known = [self.result, *filter(self._is_new, self.alternates)]
            if status == "completed" or not self._cites(step, known):
                self.outcomes[step.at] = COMPLETED_MEANWHILE
                return
            self.alternates.append(self.result)
            self.result, self.reopened = None, self.last
            self.outcomes[step.at] = REOPENED
        if status in FREE:
            if self.holder is not None and not self._cites(step, (self.holder,)):
                self.outcomes[step.at] = CLAIMED_MEANWHILE
                return
            self._end_claim(FREED)
            self.failures = 0
            self.takeovers = 0
        elif status in ENDED:
            self._end_claim(status)
        self.status = status or "pending"

    def _is_new(self, result: Step) -> bool:
        """Return whether the claim behind *result* was made after the task was last reopened."""
        return self.follows_reopening(self.claims[self._author(result), result.attempt])

    def follows_reopening(self, claim: Step) -> bool:
        """Return whether *claim* was made after the task was last reopened, if it ever was."""
        return sort_key(claim, self.order) > self.reopened

    def _cites(self, step: Step, targets: Sequence[Step]) -> bool:
        """Return whether *step* cites one of *targets*."""
        return any(
            target.at in step.cites or ((name := self._name(target)) in step.cites and name != b"")
            for target in targets
        )

    def _name(self, step: Step) -> bytes:
        entry_id = self.order(dot_entry(step.at))[2]
        return entry_id + dot_index(step.at).to_bytes(2, "big") if entry_id else b""


def sort_key(step: Step, order: EntryOrder) -> tuple[object, ...]:
    """Return a step's position in the total order."""
    return step.hlc, *order(dot_entry(step.at)), dot_index(step.at)


def is_ok(step: Step) -> bool:
    """Return whether a result reports success."""
    return isinstance(step.value, tuple) and step.value[0] is True


def is_status_change(step: Step) -> bool:
    """Return whether a step in a task's history is a direct write to its `status` field."""
    return step.code == OP_REGISTER


def token_of(claim: Step, order: EntryOrder, part: int = 0) -> str:
    """
    Return the fencing token of a claim on a task: 40 hex digits that can be compared as text.

    The winning claim has the greatest token, so an external system can reject former holders. A
    higher attempt number wins, then the earlier timestamp, then the lower author key. Attempts
    begin again in each *part* of a restarted task, so the part's number ranks above the attempt's.
    """
    author = int.from_bytes(order(dot_entry(claim.at))[0][:4], "big")
    attempt = (part << 32) + claim.attempt
    return f"{attempt:016x}{2**64 - 1 - claim.hlc:016x}{2**32 - 1 - author:08x}"
