"""
One turn at a delivery, and whose fault a failed check is.

| The real merge        | The target alone | Outcome                                     |
| --------------------- | ---------------- | ------------------------------------------- |
| passes                |                  | push                                        |
| fails once, passes    |                  | push, as flaky                              |
| fails twice           | passes           | return the task                             |
| fails twice           | fails twice      | wait; the node says if it is this machine   |
| fails twice           | cannot run       | wait; this machine lacks a program          |
| conflicts             |                  | return the task, without using an attempt   |

A remembered pass only authorizes a push: the task is blamed only after a fresh run on the target.
A failure or conflict on a predicted tree blames nobody until the prediction has come true.
A set-up fails within seconds while a registry is away, and the outage may end before the target's
run. So a merge whose set-up has failed gets a last run after the target has passed.
While the target stays red, a second run would only repeat its failure, so each tree gets one.

A check that cannot run creates no repair task: it is far more often a typo or a missing tool than a
broken commit.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, assert_never

from attrs import define, field, frozen

from mesh.worker.queue.schedule import Schedule

#: Failed runs of the check on one tree that rule out a flake.
RUNS_MAX: Final = 2
#: Lost push races after which a delivery goes back into the queue.
RACES_MAX: Final = 8
#: A shell's exit codes for a program that is not executable, or missing.
_CANNOT_RUN: Final = (126, 127)


@frozen
class Merged:
    """Event: the merge has *tree*, or None after a conflict. *target* is the tree of the tip."""

    target: str
    tree: str | None
    is_predicted: bool


@frozen
class OnlyTarget:
    """Event: there is nothing to merge, and *tree* is to be judged as it is."""

    tree: str


@frozen
class Checked:
    """Event: the check has ended with this exit *code*, or None after its time limit."""

    code: int | None
    #: Whether the set-up has failed, so that the check has not run.
    is_setup: bool = False


@frozen
class Woken:
    """Event: the deliveries ahead have changed, or the time to wait for them is over."""


@frozen
class Raced:
    """Event: the push failed because the target has moved."""


Event = Merged | OnlyTarget | Checked | Woken | Raced


@frozen
class Merge:
    """Action: fetch and merge, after the claimed deliveries ahead if *predict*."""

    predict: bool


@frozen
class Check:
    """Action: run the check on the merge, or *on_target* alone."""

    on_target: bool


@frozen
class Await:
    """Action: wait until the claimed deliveries ahead change."""

    until_s: float


@frozen
class Push:
    """Action: record a receipt and push the merge. Unless it is raced, this ends the turn."""

    is_flaky: bool


@frozen
class Return:
    """End: the delivery goes back to an agent. *target_passed* if that was just established."""

    is_conflict: bool
    target_passed: bool = False


@frozen
class TargetJudged:
    """End: the target alone has *passed* or not; *is_fresh* unless that was known already."""

    passed: bool
    is_fresh: bool = True


@frozen
class CannotRun:
    """End: the check cannot be started even on the target, which says nothing about the target."""


@frozen
class GiveUp:
    """End: the target has moved before each of `RACES_MAX` pushes."""


Action = Merge | Check | Await | Push | Return | TargetJudged | CannotRun | GiveUp


@define
class Turn:
    """
    The state machine of one turn, which starts with `Merge(predict=True)`.

    Attributes:
        patience_s: How long to wait for the deliveries ahead.
        is_repair: The delivery is to fix the target, and so is judged by its merge alone, if
            the check can run.
    """

    schedule: Schedule
    has_check: bool
    patience_s: float
    is_repair: bool = False
    _merged: Merged | None = None
    #: The tree on which the check runs.
    _tree: str = ""
    _is_on_target: bool = False
    _failures: Counter[str] = field(factory=Counter)
    #: The trees on which the last run could not start.
    _unstarted: set[str] = field(factory=set)
    #: The trees whose last run failed in its set-up, and those that the check itself has failed.
    _unprepared: set[str] = field(factory=set)
    _failed: set[str] = field(factory=set)
    #: The merge that has had its last run.
    _retried: str | None = None
    _until_s: float | None = None
    _races: int = 0

    def handle(self, event: Event, now_s: float) -> Action:
        match event:
            case Merged():
                self._merged = event
                return self._on_merge(event, now_s)
            case OnlyTarget(tree):
                self._merged = None
                return self._check(tree, on_target=True)
            case Checked():
                self._note(event)
                return self._on_check(passed=event.code == 0, now_s=now_s)
            case Woken():
                return self._merge(now_s)
            case Raced():
                self._races += 1
                return GiveUp() if self._races >= RACES_MAX else self._merge(now_s)
            case _:
                assert_never(event)

    def _merge(self, now_s: float) -> Merge:
        return Merge(predict=self._until_s is None or now_s < self._until_s)

    def _check(self, tree: str, *, on_target: bool) -> Check:
        self._tree = tree
        self._is_on_target = on_target
        return Check(on_target)

    def _on_merge(self, merged: Merged, now_s: float) -> Action:
        tree = merged.tree
        passes = self.schedule.passes
        is_open = tree is not None and self.has_check and tree not in passes
        # A second run on a predicted tree would mostly repeat the failure of a delivery ahead.
        is_red = merged.target == self.schedule.red and not self.is_repair
        runs_max = 1 if merged.is_predicted or is_red else RUNS_MAX
        if tree is not None and is_open and self._failures[tree] < runs_max:
            return self._check(tree, on_target=False)
        if merged.is_predicted:
            if self._until_s is None:
                self._until_s = now_s + self.patience_s
            return Await(self._until_s)
        has_run = tree not in self._unstarted
        if tree is None or (is_open and self.is_repair and has_run):
            return Return(is_conflict=tree is None)
        if not is_open:
            return Push(is_flaky=passes.get(tree, False))
        if has_run and self.schedule.is_known_to_fail(merged.target, now_s):
            return TargetJudged(passed=False, is_fresh=False)
        return self._check(merged.target, on_target=True)

    def _note(self, run: Checked) -> None:
        tree = self._tree
        passed = run.code == 0
        (self._unstarted.add if run.code in _CANNOT_RUN else self._unstarted.discard)(tree)
        (self._unprepared.add if run.is_setup else self._unprepared.discard)(tree)
        self.schedule.checked(tree, passed=passed, is_flaky=tree in self._failed)
        self._failures[tree] += not passed
        if not (passed or run.is_setup):
            self._failed.add(tree)

    def _on_check(self, *, passed: bool, now_s: float) -> Action:
        tree = self._tree
        if not self._is_on_target:
            assert self._merged is not None
            return self._on_merge(self._merged, now_s)
        if not passed and self._failures[tree] < RUNS_MAX and tree != self.schedule.red:
            return Check(on_target=True)
        if tree in self._unstarted:
            return CannotRun()
        if not passed and self.schedule.is_thrifty:
            self.schedule.red = tree
        if self._merged is None or not (passed or self.is_repair):
            return TargetJudged(passed)
        return self._after_target(self._merged, passed=passed, now_s=now_s)

    def _after_target(self, merged: Merged, *, passed: bool, now_s: float) -> Action:
        tree = merged.tree or ""
        if self._failures[tree] < RUNS_MAX:
            # The target has recovered, perhaps only after the merge's one run.
            return self._on_merge(merged, now_s)
        if passed and tree in self._unprepared and tree != self._retried:
            self._retried = tree
            return self._check(tree, on_target=False)
        self.schedule.narrow()
        return Return(is_conflict=False, target_passed=passed)
