"""What to do about a task's pull request, as pure functions of what has been observed."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

from attrs import frozen

from mesh.worker.forge.protocol import Job, PullRequest, Result, Review, State, Verdict
from mesh.worknode.stage import Stage

#: Returns for CI or reviews after which a person is asked.
ROUNDS_MAX: Final = 3
#: How long a failed job waits for the others, so that one round covers them all. A guess.
PATIENCE_S: Final = 600.0
#: CI that runs for longer needs a person. GitHub ends a job after six hours.
STUCK_S: Final = 6 * 3_600.0


class Step(Enum):
    """What the state of a pull request alone calls for."""

    NOTHING = auto()
    COMPLETE = auto()
    CLOSE = auto()
    ASK = auto()
    RESUME = auto()
    #: Record the state, and nothing else.
    NOTE = auto()
    #: Read its CI and reviews, and `decide`.
    INSPECT = auto()


def step_for(
    state: State, recorded: str, stage: Stage, *, is_claimed: bool, is_proposed: bool
) -> Step:
    """Return the step for a pull request that was last *recorded* in that state."""
    is_over = stage in {Stage.DONE, Stage.CANCELLED}
    if is_claimed and not is_over:
        return Step.NOTHING
    if state is State.MERGED and stage is not Stage.DONE:
        return Step.COMPLETE
    if state is State.OPEN and is_over:
        # A later reopening is deliberate.
        return Step.CLOSE if recorded == State.OPEN else Step.NOTHING
    if state == recorded:
        is_waiting = state is State.OPEN and stage is Stage.LANDING and is_proposed
        return Step.INSPECT if is_waiting else Step.NOTHING
    if state is State.OPEN:
        return Step.RESUME
    return Step.NOTE if is_over or stage is Stage.FAILED else Step.ASK


@frozen(kw_only=True)
class Observation:
    """
    An open pull request that has the task's current delivery.

    Attributes:
        target_jobs: Those of the target's tip, if one of *jobs* has failed.
        reviews: Only those of people who may write.
        conflicts: Found by a local merge, since a forge's word on this flickers.
        head_age_s: How long ago its last commit was first seen.
        is_settled: CI has had the time to start.
    """

    pull: PullRequest
    jobs: Sequence[Job] = ()
    target_jobs: Sequence[Job] = ()
    reviews: Sequence[Review] = ()
    conflicts: Sequence[str] = ()
    seen: Sequence[str] = ()
    rounds: int = 0
    now_s: float = 0.0
    head_age_s: float = 0.0
    is_settled: bool = True

    @property
    def ci(self) -> str:
        results = {job.result for job in self.jobs}
        return next((result.value for result in Result if result in results), "none")

    @property
    def requests(self) -> list[Review]:
        """The requests for changes that their authors have not followed with an approval."""
        return [
            review
            for at, review in enumerate(self.reviews)
            if review.verdict is Verdict.CHANGES_REQUESTED
            and not any(
                (later.author, later.verdict) == (review.author, Verdict.APPROVED)
                for later in self.reviews[at:]
            )
        ]

    @property
    def objectors(self) -> list[str]:
        # The author cannot approve, and so could never withdraw a request.
        return sorted({review.author for review in self.requests} - {self.pull.author})

    @property
    def review(self) -> str:
        if self.objectors:
            return Verdict.CHANGES_REQUESTED.value
        is_approved = any(review.verdict is Verdict.APPROVED for review in self.reviews)
        return Verdict.APPROVED.value if is_approved else "none"

    def key(self, kind: str, name: str = "") -> str:
        """Return the key of a finding on the current head."""
        digest = hashlib.sha256(f"{self.pull.head} {name}".encode()).hexdigest()
        return f"{kind}:{digest[:8]}"


@frozen(kw_only=True)
class Return:
    """Give feedback to an agent. With *asks*, a person must answer first."""

    cause: str
    keys: tuple[str, ...]
    reviews: tuple[Review, ...] = ()
    jobs: tuple[Job, ...] = ()
    conflicts: tuple[str, ...] = ()
    asks: bool = False


@frozen
class Wait:
    """Do nothing but remember *keys*. *is_passing*: this should soon end by itself."""

    message: str
    needs_person: bool = True
    is_passing: bool = False
    keys: tuple[str, ...] = ()


@frozen
class Merge:
    """Ask the forge to merge."""


def decide(seen: Observation, *, merges: bool) -> Return | Wait | Merge:
    """Return the next action; with *merges*, a pull request need not wait for a person."""
    failed = [job for job in seen.jobs if job.result is Result.FAILED]
    broken = {job.name for job in seen.target_jobs if job.result is Result.FAILED}
    undecided = {job.name for job in seen.target_jobs if job.result is Result.PENDING}
    is_running = any(job.result is Result.PENDING for job in seen.jobs)
    own = [job for job in failed if job.name not in broken]
    fresh = [job for job in own if seen.key("ci", job.name) not in seen.seen]
    is_early = (is_running or any(job.name in undecided for job in fresh)) and all(
        seen.now_s - job.updated_s < PATIENCE_S for job in fresh
    )
    reviews = [review for review in seen.requests if f"review:{review.id}" not in seen.seen]
    conflicts = () if seen.key("conflict") in seen.seen else tuple(seen.conflicts)
    if reviews or conflicts or (fresh and not is_early):
        return _return(seen, reviews, fresh, conflicts)
    if fresh:
        return Wait("waits for the rest of CI", needs_person=False, is_passing=True)
    if own or seen.conflicts:
        what = f"fails {_names(own)}" if own else f"conflicts with {seen.pull.base}"
        return Wait(f"still {what}, and the agent has changed nothing")
    if failed:
        keys = tuple(seen.key("excused", job.name) for job in failed)
        return Wait(f"fails {_names(failed)}, which fails on {seen.pull.base} too", keys=keys)
    if is_running or not seen.is_settled:
        is_stuck = seen.head_age_s > STUCK_S
        return Wait("waits for CI", needs_person=is_stuck, is_passing=not is_stuck)
    return _when_green(seen, merges=merges)


def _return(
    seen: Observation, reviews: list[Review], jobs: list[Job], conflicts: tuple[str, ...]
) -> Return:
    # A failure that the target shared needs only a merge of the repaired target.
    is_round = reviews or any(seen.key("excused", job.name) not in seen.seen for job in jobs)
    return Return(
        cause="review" if is_round else "conflict" if conflicts else "stale",
        keys=(
            *(f"review:{review.id}" for review in reviews),
            *(seen.key("ci", job.name) for job in jobs),
            *([seen.key("conflict")] if conflicts else []),
        ),
        reviews=tuple(reviews),
        jobs=tuple(jobs),
        conflicts=conflicts,
        asks=bool(is_round) and seen.rounds >= ROUNDS_MAX,
    )


def _when_green(seen: Observation, *, merges: bool) -> Wait | Merge:
    if stopped := [job for job in seen.jobs if job.result is Result.STOPPED]:
        return Wait(f"waits for someone to run {_names(stopped)}")
    if seen.objectors:
        return Wait(f"waits for another review by {', '.join(seen.objectors)}")
    if seen.pull.is_draft:
        return Wait("is a draft")
    if merges and not seen.pull.is_blocked:
        return Merge()
    if seen.review != Verdict.APPROVED:
        return Wait("waits for a review")
    return Wait("waits for the forge's rules" if merges else "waits to be merged")


def _names(jobs: Sequence[Job]) -> str:
    names = list(dict.fromkeys(job.name[:60] for job in jobs))
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if names[3:] else "")
