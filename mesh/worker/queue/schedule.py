"""What one lander remembers between turns, and which delivery it takes next."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum
from typing import Final

from attrs import define, field, frozen

#: Claimed deliveries at which no further one is claimed. The values are Zuul's defaults.
WINDOW_MAX: Final = 20
WINDOW_MIN: Final = 3
#: The pause before another turn at a blocked delivery. It doubles, up to the first limit if the
#: obstacle may pass by itself, and otherwise up to the second.
RETRY_S: Final = 2.0
RETRY_S_MAX: Final = 60.0
LASTING_RETRY_S_MAX: Final = 300.0
#: The pause before a target that failed is checked again although it has not moved. It doubles.
RECHECK_S: Final = 30.0
RECHECK_S_MAX: Final = 1_800.0
#: Passed trees that are remembered.
PASSES_MAX: Final = 256
TARGET_FAILING: Final = "target_failing"
LANDER_PAUSED: Final = "lander_paused"
#: Obstacles that every delivery would meet, so that one of them tries for all.
_SHARED: Final = frozenset({"offline", "credentials_refused", "target_vanished", "target_refused"})


class Blame(Enum):
    """Why the check fails on the target alone."""

    TARGET = "target"
    MACHINE = "machine"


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
    pause_s: float
    recheck_at_s: float


@frozen
class _Obstacle:
    commit: str | None
    code: str
    pause_s: float
    retry_at_s: float


@define
class Schedule:
    """
    The state of one lander with one check command. Times are monotonic seconds.

    Attributes:
        passes: The trees that have passed, each with whether it failed first.
    """

    passes: dict[str, bool] = field(factory=dict)
    trouble: Trouble | None = None
    window: int = WINDOW_MAX
    _obstacles: dict[str, _Obstacle] = field(factory=dict)
    _held: frozenset[str] = frozenset()

    @property
    def is_paused(self) -> bool:
        return self.trouble is not None and self.trouble.blame is Blame.MACHINE

    @property
    def blocked(self) -> Collection[str]:
        """The tasks whose last turn here met an obstacle."""
        return self._obstacles.keys()

    def observe(self, queue: Sequence[Entry]) -> None:
        """Forget the obstacles of deliveries that have left the queue."""
        present = {(entry.task, entry.commit) for entry in queue}
        self._obstacles = {
            task: obstacle
            for task, obstacle in self._obstacles.items()
            if (task, obstacle.commit) in present
        }
        # A lander with a small window gets few turns, so others' progress widens it too.
        self._widen(len(self._held - {entry.task for entry in queue}))
        self._held = frozenset(entry.task for entry in queue if entry.is_held)

    def next(
        self, queue: Sequence[Entry], active: Collection[str], skip: Collection[str], now_s: float
    ) -> Entry | None:
        """Choose the delivery to claim, given the *active* turns of this lander."""
        claimed = {entry.task for entry in queue if entry.is_held or entry.task in active}
        if self.is_paused or len(claimed) >= self.window:
            return None
        represented: set[str] = set()
        for entry in queue:
            obstacle = self._obstacles.get(entry.task)
            if obstacle is not None and obstacle.code in _SHARED:
                if obstacle.code in represented:
                    continue
                represented.add(obstacle.code)
            is_due = obstacle is None or obstacle.retry_at_s <= now_s
            is_free = entry.task not in claimed and entry.task not in skip
            if is_due and is_free and claimed.issuperset(entry.after):
                return entry
        return None

    def block(self, entry: Entry, code: str, now_s: float, *, is_lasting: bool) -> None:
        """Record that a turn met an obstacle. One of the target lasts until the target changes."""
        last = self._obstacles.get(entry.task)
        limit_s = LASTING_RETRY_S_MAX if is_lasting else RETRY_S_MAX
        pause_s = RETRY_S if last is None or last.code != code else min(limit_s, 2 * last.pause_s)
        waits_for_target = code in {TARGET_FAILING, LANDER_PAUSED} and self.trouble is not None
        retry_at_s = float("inf") if waits_for_target else now_s + pause_s
        self._obstacles[entry.task] = _Obstacle(entry.commit, code, pause_s, retry_at_s)

    def pushed(self) -> None:
        """Record a landing, which shows that the target passes and accepts pushes."""
        self.trouble = None
        self._obstacles.clear()

    def checked(self, tree: str, *, passed: bool, is_flaky: bool = False) -> None:
        if not passed:
            self.passes.pop(tree, None)
            return
        self.passes[tree] = is_flaky
        if len(self.passes) > PASSES_MAX:
            del self.passes[next(iter(self.passes))]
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
        return trouble is not None and (tree != trouble.tree or now_s >= trouble.recheck_at_s)

    def is_known_to_fail(self, tree: str, now_s: float) -> bool:
        return self.trouble is not None and not self.must_recheck(tree, now_s)

    def judge_target(self, tree: str, blame: Blame | None, now_s: float) -> None:
        """Record a fresh check of the target; *blame* is None if it passed."""
        last = self.trouble
        is_same = last is not None and (last.tree, last.blame) == (tree, blame)
        if blame is None:
            self.trouble = None
        else:
            pause_s = min(RECHECK_S_MAX, 2 * last.pause_s) if last and is_same else RECHECK_S
            self.trouble = Trouble(tree, blame, pause_s, now_s + pause_s)
        if not is_same:
            self._obstacles = {
                task: obstacle
                for task, obstacle in self._obstacles.items()
                if obstacle.code not in {TARGET_FAILING, LANDER_PAUSED}
            }
