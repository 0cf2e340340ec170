"""Reading what `decisions` needs to know of a pull request, and no more than that."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from fnmatch import fnmatchcase
from functools import cache
from typing import TYPE_CHECKING, Final

from attrs import define, evolve, field, frozen

from mesh.worker.forge.decisions import RELEASE, Leave, Observation
from mesh.worker.forge.protocol import (
    Forge,
    Job,
    MergeState,
    PullRequest,
    Result,
    Review,
    Rules,
    Verdict,
)
from mesh.worker.git.branches.leftovers import CONFLICTS_LOCK
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing.merge import Merger
from mesh.worker.protocols import Client

if TYPE_CHECKING:
    from mesh.features.landing.pull_requests import PullRequestRecord

#: In polls: the time that CI gets to start, and for which a branch's rules are remembered.
SETTLE_POLLS: Final = 2
RULES_POLLS: Final = 20
#: The target's commits, and the merged pull requests, that are searched for a sign of CI.
_EARLIER_MAX: Final = 5


@frozen(kw_only=True)
class Preferences:
    """Patterns of the jobs that do not count, and the apps whose reviews go to an agent."""

    ignored_jobs: tuple[str, ...] = ()
    review_apps: tuple[str, ...] = ()


@define
class Evidence:
    """
    Observes the pull requests of one target.

    Attributes:
        open_merger: Returns a worktree in which to look for conflicts.
        has_ci: The repository is known to have CI.
    """

    forge: Forge
    server: ServerRemote
    open_merger: Callable[[], Merger]
    poll_s: float
    merges: bool = False
    preferences: Preferences = Preferences()
    has_ci: bool = False
    _rules: dict[str, tuple[float, Rules]] = field(factory=dict)

    def observe(
        self, client: Client, record: PullRequestRecord, pull: PullRequest, held: Leave | None
    ) -> Observation:
        now_s = client.clock.wall()
        forge = self.forge
        age_s = abs(now_s - record["head_at_ms"] / 1_000) if record["head"] == pull.head else 0
        jobs = forge.jobs(pull.head)
        seen = Observation(
            pull=pull,
            jobs=self._counted(jobs),
            has_ignored=any(self._ignores(it) and it.result is not Result.PASSED for it in jobs),
            reviews=list(self._reviews(pull)),
            seen=record["seen"],
            rounds=record["rounds"],
            own=record["own"] or pull.head,
            now_s=now_s,
            head_age_s=age_s,
            is_settled=age_s >= SETTLE_POLLS * self.poll_s,
        )
        self.has_ci |= bool(seen.jobs)
        if held is not None:
            # CI may run only once it is for the target.
            rules = evolve(self._rules_of(client, self.server.branch), checks=())
            return self._with_lower(evolve(seen, held=held, rules=rules))
        if seen.key("requested") in seen.seen and (failed := forge.dequeued(pull)) is not None:
            seen = evolve(seen, jobs=[*seen.jobs, *self._counted(failed)], is_dequeued=True)
        if self.merges or pull.merge_state is MergeState.BLOCKED:
            seen = evolve(seen, rules=self._rules_of(client, pull.base))
        if self.merges and not seen.jobs and seen.is_settled:
            seen = evolve(seen, awaits_ci=self._expects_ci(seen) and not self._is_released(seen))
        return self._with_target(client, seen)

    def at_merge(self, pull: PullRequest) -> Observation:
        """Return the CI and the reviews that a pull request had when it was merged."""
        jobs = [
            job if job.updated_s <= pull.merged_s else evolve(job, result=Result.PENDING)
            for job in self._counted(self.forge.jobs(pull.head))
        ]
        reviews = [review for review in self._reviews(pull) if review.at_s <= pull.merged_s]
        return Observation(pull=pull, jobs=jobs, reviews=reviews)

    def hears(self, pull: PullRequest, author: str) -> bool:
        """Return whether what *author* writes in a review may go to an agent."""
        return author == pull.author or self._is_named(author) or self.forge.can_write(author)

    def _is_named(self, author: str) -> bool:
        # Without the suffix, the name could be a person's.
        apps = (f"{app.removesuffix('[bot]')}[bot]" for app in self.preferences.review_apps)
        return author.lower() in map(str.lower, apps)

    def _ignores(self, job: Job) -> bool:
        return any(
            it == job.name or fnmatchcase(job.name, it) for it in self.preferences.ignored_jobs
        )

    def _counted(self, jobs: Sequence[Job]) -> list[Job]:
        return [job for job in jobs if not self._ignores(job)]

    def _reviews(self, pull: PullRequest) -> Iterator[Review]:
        hears = cache(lambda author: self.hears(pull, author))
        for review in self.forge.reviews(pull.number):
            if review.verdict is not Verdict.COMMENTED:
                yield evolve(review, is_heard=hears(review.author))
            # Someone who runs the writer with their own token can only comment, as some apps do.
            elif review.author == pull.author or self._is_named(review.author):
                yield from [review] if self.forge.notes(pull.number, review) else ()

    def _rules_of(self, client: Client, branch: str) -> Rules:
        known = self._rules.get(branch)
        now_s = client.clock.now()
        if known is None or now_s >= known[0] + RULES_POLLS * self.poll_s:
            known = self._rules[branch] = now_s, self.forge.rules(branch)
        return known[1]

    def _expects_ci(self, seen: Observation) -> bool:
        def earlier() -> Iterator[str]:
            # CI may have skipped the tip, or not have started on it yet.
            walk = ("--first-parent", f"--max-count={_EARLIER_MAX}", self.server.known_tip(), "--")
            yield from self.server.repository.git("rev-list", *walk).split()
            # CI that runs only for pull requests leaves no trace on the target.
            merged = self.forge.recently_merged()[:_EARLIER_MAX]
            yield from filter(None, (pull.head for pull in merged))

        self.has_ci = self.has_ci or any(self._counted(self.forge.jobs(it)) for it in earlier())
        # Checks that the token cannot read are left to the forge's state.
        return self.has_ci or (bool(seen.rules.checks) and not seen.rules.hides_checks)

    def _is_released(self, seen: Observation) -> bool:
        return any(
            comment.body.strip("` \n").split()[:2] == [RELEASE, seen.own[:12]]
            and self.forge.can_write(comment.author)
            for comment in self.forge.comments(seen.pull.number)
        )

    def _with_lower(self, seen: Observation) -> Observation:
        """Add the jobs of the pull request below, whose failures are not this one's."""
        if seen.ci != "failed" or (below := self.server.link.known(seen.pull.base)) is None:
            return seen
        jobs = self.forge.jobs(below)
        late = [evolve(job, result=Result.PENDING) for job in seen.jobs]
        return evolve(seen, target_jobs=jobs or late)

    def _with_target(self, client: Client, seen: Observation) -> Observation:
        pull = seen.pull
        if pull.base != self.server.branch or not (seen.ci == "failed" or pull.may_conflict):
            return seen
        tip = self.server.fetch(client)
        if pull.may_conflict and self.server.repository.has(pull.head):
            with self.server.repository.lock(CONFLICTS_LOCK), closing(self.open_merger()) as merger:
                merge = merger.merge(tip, pull.head)
            seen = evolve(seen, conflicts=merge if isinstance(merge, list) else ())
        return evolve(seen, target_jobs=self.forge.jobs(tip)) if seen.ci == "failed" else seen
