"""
How often work is begun in vain: agents that take the same tasks, by mistake or cut off.

Who reaches the others hears of their claims before he begins. So a task is begun twice only where
hosts were parted, at most once more for each part; and claims that are lost to somebody faster are
few while there is enough to do for everybody.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import WorknodeId
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: Lost claims for each task, while there are more tasks than agents.
LOST_SHARE_MAX: Final = 0.1


def parts_of(world: World) -> dict[int, int]:
    """By host that is up: the least number among those that it reaches, by whatever way."""
    reaches = world.network.weather.reaches
    part: dict[int, int] = {}
    up = [host.number for host in world.up if not host.is_paused]
    for first in up:
        todo = [first]
        while todo:
            here = todo.pop()
            if here in part:
                continue
            part[here] = first
            todo += [n for n in up if n not in part and reaches(here, n) and reaches(n, here)]
    return part


@define(eq=False)
class Starts(Checker):
    """Told of each beginning by `simulations.helping`."""

    NAME: ClassVar[str] = "begun once"

    #: By task: how often somebody began it.
    count: Counter[WorknodeId] = field(factory=Counter)
    #: A measurement goes on, and judges the count when it has said all its figures.
    only_counts: bool = False
    #: How often more a task may have been begun, by what has struck until now.
    _more: int = 0
    _turns: int = 0

    def befell(self, what: str) -> None:
        self._more += 1

    def begin(self, host: Host, task: WorknodeId) -> None:
        """An agent of *host* begins to work on *task*."""
        turns = self.world.network.weather.turns
        if turns != self._turns:
            self._turns = turns
            # The strike itself counts for two parts.
            self._more += max(0, len(set(parts_of(self.world).values())) - 2)
        self.count[task] += 1
        what = f"{task.hex()[:8]} is begun for the {self.count[task]}th time, after {self._more}"
        is_fine = self.only_counts or self.count[task] <= 1 + self._more
        self.demand(host, f"{what} strikes", that=is_fine)

    @property
    def doubles(self) -> int:
        """Beginnings beyond the first of each task."""
        return self.count.total() - len(self.count)


@define(eq=False)
class FewLost(Checker):
    """Told of each claim that was written, and lost before any work began."""

    NAME: ClassVar[str] = "few lost claims"

    tasks: int = 0
    agents: int = 0
    count: int = 0
    #: Of these the ones while there was enough to do.
    needless: int = 0

    def lose(self, *, left: int) -> None:
        """One more, and so many tasks are not done yet."""
        self.count += 1
        self.needless += left > self.agents

    def quiesced(self) -> None:
        if self.tasks > self.agents:
            what = f"{self.needless} claims were lost for {self.tasks} tasks"
            is_few = self.needless <= LOST_SHARE_MAX * self.tasks
            self.demand(self.world.hosts[0], what, that=is_few)
