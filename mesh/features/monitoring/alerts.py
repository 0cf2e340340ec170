"""The problems that health checks find, and their alerts: one per cause, even if it flaps."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from crdt.classes import define, field, frozen
lazy from mesh.core.excerpts import without_details

if TYPE_CHECKING:
    from mesh.features.monitoring.checks import Check

#: After this many alerts for one subject, each with another cause, the subject counts as flapping
#: until its cool-down has passed. A guess.
CAUSES_MAX: Final = 4
#: The name of a check, and the subject of one of its problems.
Subject = tuple[str, str]


@frozen
class Problem:
    """
    A problem that a health check found, and how to fix it.

    `subject` distinguishes several problems found by one check; for example, it names a process.
    With `has_notice`, channels that are told what needs a person get no alert about it.
    `topic` decides which nodes may send the alert; see `senders`. `cause`, if set, is compared
    instead of `found` to tell whether a problem that has returned has a new cause.
    """

    subject: str
    found: str
    remedy: str
    has_notice: bool = False
    topic: str = ""
    cause: str = ""


@frozen
class Alert:
    """A notification that a problem has started or ended."""

    check: str
    severity: str
    problem: Problem
    is_over: bool = False


@define
class _Cause:
    problem: Problem
    since_s: float
    #: When the last alert was sent.
    alerted_s: float | None = None
    is_alerted: bool = False
    is_present: bool = True
    #: The causes that have been announced since a cool-down last passed, without their details.
    announced: set[str] = field(factory=set)

    def may_alert(self, check: Check, now_s: float) -> bool:
        """Whether the problem has a new cause, or the last alert is long enough ago."""
        if self.alerted_s is None or now_s - self.alerted_s >= check.cool_down_s:
            self.announced.clear()
        return len(self.announced) < CAUSES_MAX and _gist(self.problem) not in self.announced


def _gist(problem: Problem) -> str:
    return without_details(problem.cause or problem.found)


@define
class Alerts:
    """
    A state machine that turns health check results into alerts, without repeating them.

    Times come from a monotonic clock.
    """

    #: The alerts that were open when this node last stopped, until they end or are raised again.
    _inherited: dict[Subject, Problem] = field(factory=dict)
    _causes: dict[Subject, _Cause] = field(factory=dict)

    @property
    def raised(self) -> dict[Subject, Problem]:
        """The problems whose alerts this process has raised, and has not ended."""
        return {key: it.problem for key, it in self._causes.items() if it.is_alerted}

    @property
    def open(self) -> dict[Subject, Problem]:
        """The same, with the inherited ones."""
        return self._inherited | self.raised

    @property
    def is_pending(self) -> bool:
        """Whether a problem is present whose alert has not been sent yet."""
        return any(it.is_present and not it.is_alerted for it in self._causes.values())

    def update(self, check: Check, problems: Iterable[Problem], now_s: float) -> list[Alert]:
        """Record the *problems* that a health check found, and return the alerts to send."""
        alerts: list[Alert] = []
        present = {(check.name, problem.subject): problem for problem in problems}
        for key, problem in present.items():
            cause = self._causes.setdefault(key, _Cause(problem, now_s))
            if not cause.is_present:
                cause.since_s = now_s
                cause.is_present = True
            cause.problem = problem
            is_due = not cause.is_alerted and now_s - cause.since_s >= check.after_s
            if is_due and cause.may_alert(check, now_s):
                cause.announced.add(_gist(problem))
                cause.is_alerted = True
                cause.alerted_s = now_s
                was_sent = self._inherited.pop(key, None) is not None
                if not (was_sent and check.is_news):
                    alerts.append(Alert(check.name, check.severity, problem))
        for key, cause in list(self._causes.items()):
            if key[0] != check.name or key in present:
                continue
            if cause.is_alerted:
                alerts.append(Alert(check.name, check.severity, cause.problem, is_over=True))
            cause.is_alerted = False
            cause.is_present = False
            if cause.alerted_s is None or now_s - cause.alerted_s >= check.cool_down_s:
                del self._causes[key]
        return alerts

    def end_inherited(self, check: Check, is_over: Callable[[Problem], bool]) -> list[Alert]:
        """End the inherited alerts of *check* that it does not find, where *is_over* agrees."""
        ended = [
            key
            for key, problem in self._inherited.items()
            if key[0] == check.name and key not in self._causes and is_over(problem)
        ]
        problems = map(self._inherited.pop, ended)
        return [Alert(check.name, check.severity, it, is_over=True) for it in problems]

    def count_lasting(self, check: Check, now_s: float) -> int:
        """Count the problems of *check* that are old enough for an alert, sent or held back."""
        causes = (cause for (name, _), cause in self._causes.items() if name == check.name)
        return sum(it.is_present and now_s - it.since_s >= check.after_s for it in causes)
