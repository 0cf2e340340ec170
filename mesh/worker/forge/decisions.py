"""What to do about a task's pull request, as pure functions of what has been observed."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

from attrs import field, frozen

from mesh.core.report_texts import counted
from mesh.core.workers import disputed_key
from mesh.worker.forge.protocol import (
    Job,
    MergeState,
    PullRequest,
    Result,
    Review,
    Rules,
    State,
    Verdict,
)
from mesh.worknode.lifecycle.stage import Stage

#: Returns for CI or reviews after which a person is asked.
ROUNDS_MAX: Final = 3
#: How long a failed job waits for the others, so that one round covers them all. A guess.
PATIENCE_S: Final = 600.0
#: CI that runs for longer needs a person. GitHub ends a job after six hours.
STUCK_S: Final = 6 * 3_600.0
#: A CI result or a merge state that is missing for longer needs a person.
MISSING_S: Final = 30 * 60.0
#: The forge's state may lag this far behind the end of CI. A guess.
_LAG_S: Final = 60.0
#: Gitea also reports a conflict while it is finding out. It is believed after this long. A guess.
DISPUTED_S: Final = 300.0
#: A comment with this and a commit lets a pull request merge without a CI result.
RELEASE: Final = "/no-ci"
SETTLING: Final = "waits briefly, in case CI starts"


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
        reviews: Every verdict, and the comments that go to an agent.
        conflicts: Found by a local merge, since a forge's word on this flickers.
        head_age_s: How long ago its last commit was first seen.
        is_settled: CI has had the time to start.
        awaits_ci: The repository has CI, and no person has let the commit *own* go without it.
        has_ignored: A job that is left out of *jobs* has not passed.
        is_dequeued: The merge queue has dropped this head; what failed there is in *jobs*.
        has_turn: No other pull request has been updated in order to merge next.
        unknown_s: For how long the forge has given no merge state.
        disputed_s: For how long it has reported a conflict of these commits that git does not find.
        held: Why a stacked pull request cannot be merged whatever its state, if so.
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
    rules: Rules = field(factory=Rules)
    own: str = ""
    awaits_ci: bool = False
    has_ignored: bool = False
    is_dequeued: bool = False
    has_turn: bool = True
    unknown_s: float = 0.0
    disputed_s: float = 0.0
    held: Leave | None = None

    @property
    def ci(self) -> str:
        results = {job.result for job in self.jobs}
        return next((result.value for result in Result if result in results), "none")

    @property
    def requests(self) -> list[Review]:
        """What an agent is to act on: all that its author has not followed with an approval."""
        return [
            review
            for at, review in enumerate(self.reviews)
            if review.is_heard
            and not any(
                (later.author, later.verdict) == (review.author, Verdict.APPROVED)
                for later in self.reviews[at:]
            )
        ]

    def standing(self, verdict: Verdict) -> list[Review]:
        """Return the reviews with *verdict* that are their authors' latest."""
        latest = {it.author: it for it in self.reviews if it.verdict is not Verdict.COMMENTED}
        return [review for review in latest.values() if review.verdict is verdict]

    @property
    def approvals(self) -> int:
        """Whose approval counts is for the forge to say, so all do unless the rules name some."""
        rules = self.rules
        return sum(
            (rules.approvers is None or it.author in rules.approvers)
            and not (it.is_stale and rules.refuses_stale)
            for it in self.standing(Verdict.APPROVED)
        )

    @property
    def objectors(self) -> list[str]:
        requests = self.standing(Verdict.CHANGES_REQUESTED)
        # The author cannot approve, and so could never withdraw a request.
        return sorted(
            {it.author for it in requests if it.is_heard or it.is_by_app} - {self.pull.author}
        )

    @property
    def review(self) -> str:
        if self.objectors:
            return Verdict.CHANGES_REQUESTED.value
        is_approved = any(review.is_heard for review in self.standing(Verdict.APPROVED))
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
class Leave:
    """Leave it as it is, and remember *keys*. *is_passing*: this should soon end by itself."""

    message: str
    needs_person: bool = True
    is_passing: bool = False
    keys: tuple[str, ...] = ()


@frozen
class Merge:
    """Ask the forge to merge, by the first of *methods* that it allows."""

    methods: tuple[str, ...]


@frozen
class Update:
    """Have the forge merge the target into the branch."""


def decide(
    seen: Observation, *, merges: bool, squash: bool = False
) -> Return | Leave | Merge | Update:
    """Return the next action; with *merges*, a pull request need not wait for a person."""
    held = _for_findings(seen) or _for_dispute(seen)
    held = held or _for_results(seen, merges=merges) or _for_people(seen)
    if held := held or _for_stack(seen, merges=merges) or _for_rules(seen):
        return held
    if not merges:
        is_approved = seen.review == Verdict.APPROVED
        return Leave("waits to be merged" if is_approved else "waits for a review")
    return _towards_merge(seen, squash=squash)


def _for_findings(seen: Observation) -> Return | Leave | None:
    failed = [job for job in seen.jobs if job.result is Result.FAILED]
    broken, undecided = (
        {(job.workflow, job.name) for job in seen.target_jobs if job.result is result}
        for result in (Result.FAILED, Result.PENDING)
    )
    is_running = any(job.result is Result.PENDING for job in seen.jobs)
    own = [job for job in failed if (job.workflow, job.name) not in broken]
    fresh = [job for job in own if seen.key("ci", job.name) not in seen.seen]
    is_early = (is_running or any((it.workflow, it.name) in undecided for it in fresh)) and all(
        seen.now_s - job.updated_s < PATIENCE_S for job in fresh
    )
    reviews = [review for review in seen.requests if f"review:{review.id}" not in seen.seen]
    conflicts = () if seen.key("conflict") in seen.seen else tuple(seen.conflicts)
    if reviews or conflicts or (fresh and not is_early):
        return _return(seen, reviews, fresh, conflicts)
    if fresh:
        return Leave("waits for the rest of CI", needs_person=False, is_passing=True)
    if own or seen.conflicts:
        what = f"fails {_names(own)}" if own else f"conflicts with {seen.pull.base}"
        return Leave(f"still {what}, and the agent has changed nothing")
    if failed:
        keys = tuple(seen.key("excused", job.name) for job in failed)
        return Leave(f"fails {_names(failed)}, which fails on {seen.pull.base} too", keys=keys)
    return None


def dispute(pull: PullRequest) -> str:
    """Describe a conflict that only the forge sees, as it ignores `merge=union` and drivers."""
    return (
        f"conflicts with {pull.base} for the forge, although git merges it: if that lasts, merge "
        f"{pull.base} into {pull.branch}, and push"
    )


def _for_dispute(seen: Observation) -> Leave | None:
    if seen.disputed_s <= DISPUTED_S:
        return None
    return Leave(dispute(seen.pull), keys=(disputed_key(seen.pull.head),))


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


def _for_results(seen: Observation, *, merges: bool) -> Leave | None:
    if seen.ci == Result.PENDING or not seen.is_settled:
        return _lasting("waits for CI" if seen.jobs else SETTLING, seen.head_age_s > STUCK_S)
    if stopped := [job for job in seen.jobs if job.result is Result.STOPPED]:
        why = next((f": {job.obstacle[:300]}" for job in stopped if job.obstacle), "")
        return Leave(f"waits for someone to run {_names(stopped)}{why}")
    is_late = seen.head_age_s > MISSING_S
    rules = seen.rules
    missing = [name for name in rules.checks if all(name != job.name for job in seen.jobs)]
    # The forge knows best which job meets a rule, so a missing name only explains its refusal.
    if missing and seen.pull.merge_state is MergeState.BLOCKED and not rules.hides_checks:
        return _lasting(f"waits for {_listed(missing)}, which {seen.pull.base} requires", is_late)
    if merges and seen.awaits_ci and not seen.jobs:
        advice = f"start CI, or comment `{RELEASE} {seen.own[:12]}` on it to merge without"
        return _lasting(f"has no CI result: {advice}" if is_late else "waits for CI", is_late)
    return None


def _lasting(message: str, is_late: bool) -> Leave:  # noqa: FBT001
    return Leave(message, needs_person=is_late, is_passing=not is_late)


def _for_people(seen: Observation) -> Leave | None:
    if seen.objectors:
        return Leave(f"waits for another review by {_listed(seen.objectors)}")
    if seen.pull.is_draft:
        return Leave("is a draft")
    if seen.is_dequeued:
        return Leave("was removed from the merge queue, and waits for someone to add it again")
    return None


def _for_stack(seen: Observation, *, merges: bool) -> Leave | None:
    """Ask for the review that the target will need, so that one pass does for a whole stack."""
    if seen.held is None or seen.held.needs_person:
        return seen.held
    if seen.approvals < max(seen.rules.approvals, not merges):
        return Leave("waits for a review")
    if seen.rules.hides_approvals and not seen.approvals:
        return Leave(f"{seen.held.message}, and may need a review: the token cannot read that rule")
    return seen.held


def _for_rules(seen: Observation) -> Leave | None:
    rules = seen.rules
    state = seen.pull.merge_state
    base = seen.pull.base
    approvals = seen.approvals
    if approvals < rules.approvals:
        count = counted(rules.approvals, "approval")
        return Leave(f"waits for a review: {base} requires {count}")
    # "Behind" hides "blocked". An update would only run CI again, to meet the same rule.
    was_blocked = not approvals and seen.key("blocked") in seen.seen and seen.head_age_s < STUCK_S
    if state is MergeState.BLOCKED or (state is MergeState.BEHIND and was_blocked):
        is_sure = all(seen.now_s - job.updated_s > _LAG_S for job in seen.jobs)
        keys = (seen.key("blocked"),) if is_sure else ()
        if rules.others:
            return Leave(f"waits for a rule of {base}: {' or '.join(rules.others)}", keys=keys)
        return Leave(f"waits for a rule of {base}, which its page names", keys=keys)
    return None


def _towards_merge(seen: Observation, *, squash: bool) -> Leave | Merge | Update:
    rules = seen.rules
    state = seen.pull.merge_state
    base = seen.pull.base
    if state is MergeState.UNKNOWN:
        message = "waits for the forge to say whether it can be merged"
        return _lasting(message, seen.unknown_s > MISSING_S)
    if state is MergeState.UNSTABLE and rules.hides_checks and not seen.has_ignored:
        return Leave("waits for a check that the token cannot read")
    if not rules.methods:
        return Leave(f"cannot be merged: the rules of {base} allow no method")
    if state is MergeState.BEHIND or seen.key("behind") in seen.seen:
        # Each merge puts all others behind again, so only the next one is worth a run of CI.
        waiting = f"waits for its turn to be updated: {base} requires an up-to-date branch"
        return Update() if seen.has_turn else Leave(waiting, needs_person=False, is_passing=True)
    return Merge(tuple(sorted(rules.methods, key=lambda name: squash and name != "squash")))


def _names(jobs: Sequence[Job]) -> str:
    return _listed([job.name for job in jobs])


def _listed(names: Sequence[str]) -> str:
    names = list(dict.fromkeys(name[:60] for name in names))
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if names[3:] else "")
