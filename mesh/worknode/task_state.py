"""
The course of a task: who holds it, what became of it, by replay of what was said of it.

Claims, releases, results and statuses that were set by hand are steps. Replayed in the total order
(hlc, author, seq, entry id, index) through `Course.take`, they give the same course on every
replica, whatever order they came in. No clock, creation or other field plays a part.

Source: docs/internals/formats/log.md §Task state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey
from capability.ops import OP_CLAIM, OP_REGISTER, OP_RELEASE, OP_RESULT
from crdt.cells import Dot, dot_entry, dot_index
from crdt.classes import define, field
from crdt.codec import Value

#: A task is free again with these, also when the status is unset.
FREE: Final = frozenset({"", "pending", "ready"})
ENDED: Final = frozenset({"completed", "failed", "cancelled", "expired"})
#: Somebody is at it; set by hand, nobody holds the task by that.
MARKS: Final = frozenset({"claimed", "in_progress"})
#: A claim may skip so many numbers: claims can be voided, but nobody may use up all numbers.
ATTEMPTS_SKIPPED_MAX: Final = 1_000

#: What becomes of a step; of a claim it is what its agent is told.
HOLDS: Final = "holds"
COUNTS: Final = "counts"
LOST: Final = "lost"
TAKEN_OVER: Final = "taken over"
RELEASED: Final = "released"
FREED: Final = "freed"
FAILED: Final = "failed"
COMPLETED: Final = "completed"
REFUSED: Final = "refused"
ALTERNATE: Final = "alternate"
REOPENED: Final = "reopened"
COMPLETED_MEANWHILE: Final = "completed meanwhile"
CLAIMED_MEANWHILE: Final = "claimed meanwhile"

#: Maps a local entry number to (author, seq, entry id): `crdt.cells.Order` with a typed author.
EntryOrder = Callable[[int], tuple[NodeKey, int, bytes]]


class Step(NamedTuple):
    """
    One operation on the course of a task.

    `code` is the operation's; a status set by hand is a register write. `attempt` is that of claims
    and results. `cites` are the steps that it takes back, by dot or, where their entry is not held,
    by their name everywhere. `value` is a claim's lease in ms, whether a release may take back what
    others hold, a result's (ok, account), the status of a word.
    """

    hlc: int
    at: Dot
    code: int
    session: bytes
    attempt: int
    value: Value
    cites: tuple[Dot | bytes, ...]


@define
class Course:
    """What a task has come to; `take` is the table of transitions."""

    order: EntryOrder
    skipped_max: int = ATTEMPTS_SKIPPED_MAX
    status: str = "pending"
    holder: Step | None = None
    #: The result that stands, and those that do not.
    result: Step | None = None
    alternates: list[Step] = field(factory=list)
    #: The greatest attempt claimed.
    top: int = 0
    #: Where the word stands that last took a result back: work claimed before it completes nothing.
    #: Not a number of attempts, which a claim that comes late could raise.
    reopened: tuple[object, ...] = ()
    failures: int = 0
    failed_hlc: int = 0
    #: Takeovers since somebody last set the task free; each doubles the silence before the next.
    lapses: int = 0
    claims: dict[tuple[NodeKey, int], Step] = field(factory=dict)
    fates: dict[Dot, str] = field(factory=dict)
    #: Claims that came when the task had ended, and held it at no time.
    late: list[Dot] = field(factory=list)
    last: tuple[object, ...] = ()

    @classmethod
    def replay(
        cls, steps: Iterable[Step], order: EntryOrder, *, skipped_max: int = ATTEMPTS_SKIPPED_MAX
    ) -> Course:
        """The course that *steps* amount to, in whatever order they are given."""
        course, steps = cls(order, skipped_max), list(steps)
        if len(steps) > 1:
            steps.sort(key=lambda step: place(step, order))
        for step in steps:
            course.take(step)
        return course

    @property
    def is_ended(self) -> bool:
        return self.status in ENDED

    def follows(self, step: Step) -> bool:
        """Whether *step* comes after all that was taken, so that nothing need be replayed."""
        return place(step, self.order) > self.last

    def take(self, step: Step) -> None:
        """The next step in order."""
        self.last = place(step, self.order)
        self.fates[step.at] = COUNTS
        if step.code == OP_CLAIM:
            self.fates[step.at] = self._claim(step)
        elif step.code == OP_RELEASE:
            self._release(step)
        elif step.code == OP_RESULT:
            self._result(step)
        else:
            self._word(step, step.value if isinstance(step.value, str) else "")

    def _author(self, step: Step) -> NodeKey:
        return self.order(dot_entry(step.at))[0]

    def _let_go(self, why: str) -> None:
        """Nobody holds the task now; who did is told *why*."""
        if self.holder is not None:
            self.fates[self.holder.at] = why
            self.holder = None

    def _free(self, why: str) -> None:
        self._let_go(why)
        if self.status != "blocked":
            self.status = "pending"

    def _claim(self, step: Step) -> str:
        if step.attempt > self.top + self.skipped_max:
            return REFUSED
        self.claims[self._author(step), step.attempt] = step
        is_next, self.top = step.attempt > self.top, max(step.attempt, self.top)
        if self.is_ended:
            self.late.append(step.at)
            return self.status
        if not is_next:
            return LOST
        if self.holder is not None:
            self.lapses += 1
            self._let_go(TAKEN_OVER)
        self.holder, self.status = step, "claimed"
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
            self.fates[step.at] = REFUSED
        elif self.result is not None or not self._is_new(step):
            self.alternates.append(step)
            self.fates[step.at] = ALTERNATE
        else:
            self._let_go(COMPLETED)
            self.result, self.status = step, "completed"

    def _word(self, step: Step, status: str) -> None:
        if self.result is not None:
            known = [self.result, *filter(self._is_new, self.alternates)]
            if status == "completed" or not self._cites(step, known):
                self.fates[step.at] = COMPLETED_MEANWHILE
                return
            self.alternates.append(self.result)
            self.result, self.reopened = None, self.last
            self.fates[step.at] = REOPENED
        if status in FREE:
            if self.holder is not None and not self._cites(step, (self.holder,)):
                self.fates[step.at] = CLAIMED_MEANWHILE
                return
            self._let_go(FREED)
            self.failures = self.lapses = 0
        elif status in ENDED:
            self._let_go(status)
        self.status = status or "pending"

    def _is_new(self, result: Step) -> bool:
        """Whether its work was claimed after the task was last reopened."""
        claim = self.claims[self._author(result), result.attempt]
        return place(claim, self.order) > self.reopened

    def _cites(self, step: Step, targets: Sequence[Step]) -> bool:
        """Whether *step* names one of *targets*."""
        return any(
            target.at in step.cites or ((name := self._name(target)) in step.cites and name != b"")
            for target in targets
        )

    def _name(self, step: Step) -> bytes:
        entry_id = self.order(dot_entry(step.at))[2]
        return entry_id + dot_index(step.at).to_bytes(2, "big") if entry_id else b""


def place(step: Step, order: EntryOrder) -> tuple[object, ...]:
    """Where a step stands in the total order."""
    return step.hlc, *order(dot_entry(step.at)), dot_index(step.at)


def is_ok(step: Step) -> bool:
    """Whether a result says that the work was done."""
    return isinstance(step.value, tuple) and step.value[0] is True


def is_word(step: Step) -> bool:
    """Whether it is a status that was set by hand."""
    return step.code == OP_REGISTER


def token_of(claim: Step, order: EntryOrder) -> str:
    """
    The fencing token: 40 digits that sort as text, for resources outside the mesh.

    Of all claims on a task the holder's is the greatest: the attempt, then the earlier stamp, then
    the lesser author.
    """
    author = int.from_bytes(order(dot_entry(claim.at))[0][:4], "big")
    return f"{claim.attempt:016x}{2**64 - 1 - claim.hlc:016x}{2**32 - 1 - author:08x}"
