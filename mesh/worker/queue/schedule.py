"""What one lander remembers between turns, and which delivery it takes next."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum
from typing import Final

from attrs import define, field, frozen

from mesh.core.backoff import Backoff
from mesh.core.bounded import drop_oldest
from mesh.core.errors import MeshError, Precondition
from mesh.core.workers import TARGET_FAILING
from mesh.worker.obstacles import LandingError

#: Claimed deliveries at which no further one is claimed. The values are Zuul's defaults.
WINDOW_MAX: Final = 20
WINDOW_MIN: Final = 3
#: The pause before another turn at a blocked delivery. It doubles, up to the first limit if the
#: obstacle may pass by itself, and otherwise up to the second.
RETRY_S: Final = 2.0
RETRY_S_MAX: Final = 60.0
LASTING_RETRY_S_MAX: Final = 300.0
#: A delivery for which another one tries still gets a turn this often, in case the obstacle has
#: become the other's alone. A guess.
SHARED_RETRY_S: Final = 900.0
#: The pause before a target that failed is checked again although it has not moved. It doubles.
RECHECK_S: Final = 30.0
RECHECK_S_MAX: Final = 1_800.0
#: Passed trees that are remembered.
PASSES_MAX: Final = 256


class TargetTrouble(LandingError, Precondition):
    """The check fails on the target alone. A delivery waits until that changes."""

    exits_as = Precondition


class TargetFails(TargetTrouble):
    """No machine is known to pass the target."""

    code = TARGET_FAILING


class LanderPaused(TargetTrouble):
    """The target passes on another machine."""

    code = "lander_paused"


class Blame(Enum):
    """Why the check fails on the target alone."""

    TARGET = "target"
    MACHINE = "machine"
    #: The same tree has passed before.
    ENVIRONMENT = "environment"


@frozen
class Entry:
    """
    A delivery in the queue.

    Attributes:
        is_held: Another lander has claimed it.
        after: The prerequisites that must land first.
    """

    task: str
    commit: str | None
    is_held: bool
    after: tuple[str, ...] = ()


@frozen
class Trouble:
    """The check has failed twice on *tree*, the target's."""

    tree: str
    blame: Blame
    recheck: Backoff = field(factory=Backoff)
    #: The name of the set-up command, if that is what has failed.
    setup: str | None = None


@frozen
class _Blocked:
    commit: str | None
    error: MeshError
    at_s: float
    retry: Backoff


@frozen
class Failure:
    """How a check has failed. Unless it *has_run*, its set-up failed or a program is missing."""

    text: str
    has_run: bool


@define
class Schedule:
    """
    The state of one lander with one check command. Times are monotonic seconds.

    Attributes:
        passes: The trees that have passed, each with whether it failed first.
        old_tests: The trees with old tests, an old check or a probe, each with any failure.
        is_thrifty: Whether it remembers *red*.
        red: The tree of a target that has failed twice, and has not passed since.
    """

    passes: dict[str, bool] = field(factory=dict)
    trouble: Trouble | None = None
    window: int = WINDOW_MAX
    old_tests: dict[str, Failure | None] = field(factory=dict, init=False)
    is_thrifty: bool = field(default=False, kw_only=True)
    red: str | None = field(default=None, kw_only=True)
    _blocked: dict[str, _Blocked] = field(factory=dict)
    _held: frozenset[str] = frozenset()

    @property
    def is_paused(self) -> bool:
        return self.trouble is not None and self.trouble.blame is Blame.MACHINE

    @property
    def obstacles(self) -> dict[str, MeshError]:
        """What the last turn here at each task has met, if anything."""
        return {task: blocked.error for task, blocked in self._blocked.items()}

    def observe(self, queue: Sequence[Entry], *, is_whole: bool = True) -> None:
        """Forget the obstacles of deliveries that have left *queue*, which may be only its head."""
        commits = {entry.task: entry.commit for entry in queue}
        self._blocked = {
            task: blocked
            for task, blocked in self._blocked.items()
            if (commits[task] == blocked.commit if task in commits else not is_whole)
        }
        # A lander with a small window gets few turns, so others' progress widens it too.
        self._widen(len(self._held - {entry.task for entry in queue}))
        self._held = frozenset(entry.task for entry in queue if entry.is_held)

    def has_room(self, queue: Sequence[Entry], active: Collection[str]) -> bool:
        """Return whether a further delivery may be claimed."""
        return not self.is_paused and len(_claimed(queue, active)) < self.window

    def next(
        self, queue: Sequence[Entry], active: Collection[str], skip: Collection[str], now_s: float
    ) -> Entry | None:
        """Choose the delivery to claim, given the *active* turns of this lander."""
        if not self.has_room(queue, active):
            return None
        claimed = _claimed(queue, active)
        represented: set[str] = set()
        for entry in queue:
            # Only a delivery that can have a turn may try for others.
            if entry.is_held or not claimed.issuperset(entry.after):
                continue
            is_due = self._is_due(self._blocked.get(entry.task), represented, now_s)
            if is_due and entry.task not in active and entry.task not in skip:
                return entry
        return None

    def _is_due(self, blocked: _Blocked | None, represented: set[str], now_s: float) -> bool:
        """*represented* collects the shared obstacles for which a delivery ahead tries."""
        if blocked is None:
            return True
        error = blocked.error
        if isinstance(error, TargetTrouble) and self.trouble is not None:
            return False
        if isinstance(error, LandingError) and error.is_shared:
            if error.code in represented:
                return now_s >= blocked.at_s + SHARED_RETRY_S
            represented.add(error.code)
        return blocked.retry.is_due(now_s, error.code)

    def block(self, entry: Entry, error: MeshError, now_s: float) -> None:
        """Record that a turn met an obstacle."""
        last = self._blocked.get(entry.task)
        retry = Backoff() if last is None else last.retry
        limit_s = RETRY_S_MAX if error.retryable else LASTING_RETRY_S_MAX
        retry.pause(now_s, RETRY_S, limit_s, error.code)
        self._blocked[entry.task] = _Blocked(entry.commit, error, now_s, retry)

    def pushed(self) -> None:
        """Record a landing, which shows that the target passes and accepts pushes."""
        self.trouble = None
        self._blocked.clear()

    def checked(self, tree: str, *, passed: bool, is_flaky: bool = False) -> None:
        if not passed:
            self.passes.pop(tree, None)
            return
        self.passes[tree] = is_flaky
        if tree == self.red:
            self.red = None
        drop_oldest(self.passes, PASSES_MAX)
        self._widen(1)

    def narrow(self) -> None:
        """Record a faulty delivery, which has spoiled the predictions behind it."""
        self.window = max(WINDOW_MIN, self.window // 2)

    def _widen(self, steps: int) -> None:
        self.window = min(WINDOW_MAX, self.window + steps)

    # -- the target -----------------------------------------------------------------------------

    def must_recheck(self, tree: str, now_s: float) -> bool:
        """Return whether a target that failed is due for another check, now that it has *tree*."""
        trouble = self.trouble
        return trouble is not None and (tree != trouble.tree or trouble.recheck.is_due(now_s))

    def is_known_to_fail(self, tree: str, now_s: float) -> bool:
        return self.trouble is not None and not self.must_recheck(tree, now_s)

    def judge_target(
        self, tree: str, blame: Blame | None, now_s: float, *, setup: str | None = None
    ) -> None:
        """Record a fresh check of the target; *blame* is None if it passed."""
        last = self.trouble
        is_same = last is not None and (last.tree, last.blame, last.setup) == (tree, blame, setup)
        if not is_same:
            self.trouble = None if blame is None else Trouble(tree, blame, setup=setup)
            self._blocked = {
                task: blocked
                for task, blocked in self._blocked.items()
                if not isinstance(blocked.error, TargetTrouble)
            }
        if self.trouble is not None:
            self.trouble.recheck.pause(now_s, RECHECK_S, RECHECK_S_MAX)


def _claimed(queue: Sequence[Entry], active: Collection[str]) -> set[str]:
    return {entry.task for entry in queue if entry.is_held or entry.task in active}
