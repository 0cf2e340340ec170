"""
The circuit breakers of `mesh work`: one for each of the `groups` that fails, and one for the whole.

A task's failure goes to its group's breaker, so a worker with one group behaves as if it had one
breaker. The breaker of the whole hears all successes, a group's first failure, and the worker's own
faults. Times are Unix seconds.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from attrs import define, field

from mesh.core.bounded import put_newest
from mesh.runs.breaker import Breaker
from mesh.runs.groups import FORGOTTEN_AFTER_S, GROUPS_MAX, ONLY_GROUP, Group
from mesh.runs.outcomes import Outcome, Report


@define
class _Failing:
    group: Group
    breaker: Breaker
    failed_s: float = 0.0
    #: Whether a job is running a probe of this group.
    is_probing: bool = False


class Probe(NamedTuple):
    """
    Where a job first looks for a task with which to test *breaker*.

    The job looks in *group* if that is given, and else outside the *skipped* groups. It passes over
    the tasks in *suspects*.
    """

    breaker: Breaker
    suspects: list[str]
    group: str = ""
    skipped: Sequence[str] = ()


class Admission(NamedTuple):
    """A job tries its *probes*, then waits up to *wait_s* for a task of an unskipped group."""

    probes: list[Probe]
    skipped: list[str]
    wait_s: float


@define
class GroupBreakers:
    """The breaker *whole*, and those of the groups that have failed since their last success."""

    whole: Breaker
    _failing: dict[str, _Failing] = field(factory=dict)
    _succeeded_s: float = -math.inf

    def open(self) -> list[tuple[Group, Breaker]]:
        return [(it.group, it.breaker) for it in self._failing.values() if it.breaker.cause]

    def breaker_of(self, group: Group) -> Breaker | None:
        """Return the open breaker that keeps the tasks of *group* from starting, if any."""
        if self.whole.cause is not None:
            return self.whole
        failing = self._failing.get(group.key)
        return failing.breaker if failing and failing.breaker.cause else None

    def admission(self, job: str, now_s: float) -> Admission | None:
        """Say which tasks *job* may take; None for none. It gets the probes that are due."""
        self._forget_idle(now_s)
        if (breaker := self.breaker_of(ONLY_GROUP)) is not None:
            return self._admission_to_whole(breaker) if breaker.admits(job, now_s) else None
        probes = []
        skipped = []
        wait_s = math.inf
        for group, breaker in self.open():
            if breaker.admits(job, now_s):
                probes.append(Probe(breaker, list(breaker.suspects), group.key))
                wait_s = min(wait_s, FORGOTTEN_AFTER_S)
            else:
                skipped.append(group.key)
                # Another job's probe may end at any time.
                wait_s = min(wait_s, max(breaker.resume_at_s - now_s, 1.0))
        return Admission(probes, skipped, wait_s)

    def _admission_to_whole(self, breaker: Breaker) -> Admission:
        probes = [Probe(breaker, list(breaker.suspects))]
        # Only a group that has not failed can tell a broken worker from a few broken customers.
        if failing := list(filter(None, self._failing)):
            probes.insert(0, Probe(breaker, [], skipped=failing))
        return Admission(probes, [], math.inf)

    def skipped(self, now_s: float) -> list[str] | None:
        """
        Return the groups to skip in the claim that a job makes as it finishes a task.

        None means that the job must not claim yet, but ask for an `admission`.
        """
        is_probe_due = any(breaker.resume_at_s <= now_s for _, breaker in self.open())
        if is_probe_due or self.breaker_of(ONLY_GROUP) is not None:
            return None
        return [group.key for group, _ in self.open()]

    def _forget_idle(self, now_s: float) -> None:
        """Forget the open groups that have no tasks left; see `FORGOTTEN_AFTER_S`."""
        for key, failing in list(self._failing.items()):
            breaker = failing.breaker
            is_idle = breaker.cause and now_s >= breaker.resume_at_s + FORGOTTEN_AFTER_S
            if is_idle and not failing.is_probing and self._succeeded_s > failing.failed_s:
                del self._failing[key]

    def admits(self, job: str, group: Group, now_s: float) -> bool:
        """Whether *job* may start a task of *group*. Other jobs may then probe the other groups."""
        for other, breaker in self.open():
            if other.key != group.key:
                breaker.give_up_probe(job)
        if not self.whole.admits(job, now_s):
            return False
        failing = self._failing.get(group.key)
        if failing is None or self.whole.cause is not None:
            return True
        is_admitted = failing.breaker.admits(job, now_s)
        failing.is_probing |= is_admitted
        return is_admitted

    def record(
        self, job: str, group: Group, task: str, report: Report, *, releases: int, now_s: float
    ) -> Report:
        """Update the breakers with a task's outcome, and return the report to submit."""

        def tell(breaker: Breaker) -> Report:
            return breaker.record(job, task, report, releases=releases, now_s=now_s)

        failing = self._failing.get(group.key)
        if failing is not None:
            failing.is_probing = False
        if report.outcome is Outcome.TASK_FAILED and not report.is_judged:
            return self._record_failure(group, tell, now_s)
        if report.outcome is Outcome.DONE or report.is_judged:
            self._succeeded_s = now_s
            self._failing.pop(group.key, None)
        elif failing is not None:
            failing.breaker.give_up_probe(job)
        return tell(self.whole)

    def _record_failure(
        self, group: Group, tell: Callable[[Breaker], Report], now_s: float
    ) -> Report:
        others = [it.group for it in self._failing.values()]
        is_news = self.whole.cause is not None or group.is_new_among(others)
        if self.whole.has_known_fault:
            # The worker's own fault may have caused this failure, so do not blame the group yet.
            report = tell(self.whole)
            if self.whole.cause is not None:
                return report
            is_news = False
        failing = self._failing.get(group.key) or _Failing(group, Breaker(self.whole.pause_s_max))
        failing.failed_s = now_s
        put_newest(self._failing, group.key, failing, GROUPS_MAX)
        reports = [tell(failing.breaker)]
        if is_news:
            reports.append(tell(self.whole))
        return next((it for it in reports if it.outcome is Outcome.WORKER_FAILED), reports[0])
