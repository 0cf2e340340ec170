"""
Wasted work: tasks that several agents start, because of a bug or a partition.

A connected agent learns of other claims before it starts. A task is therefore started twice only
during a partition, at most once per component. Few claims are lost to a race while there are enough
tasks for all agents.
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

#: Lost claims per task, while there are more tasks than agents.
LOST_SHARE_MAX: Final = 0.1


def parts_of(world: World) -> dict[int, int]:
    """Map each running host to the lowest host number that it reaches, even indirectly."""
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
    """Counts the task starts that `simulations.helping` reports."""

    NAME: ClassVar[str] = "begun once"

    #: The number of starts of each task.
    count: Counter[WorknodeId] = field(factory=Counter)
    #: For measurements, which run to the end and check the count after reporting their metrics.
    only_counts: bool = False
    #: The extra starts per task that the faults so far allow.
    _more: int = 0
    _turns: int = 0

    def befell(self, what: str) -> None:
        self._more += 1

    def begin(self, host: Host, task: WorknodeId) -> None:
        """Record that an agent of *host* starts *task*."""
        turns = self.world.network.weather.turns
        if turns != self._turns:
            self._turns = turns
            # The fault itself accounts for two components.
            self._more += max(0, len(set(parts_of(self.world).values())) - 2)
        self.count[task] += 1
        what = f"{task.hex()[:8]} was started {self.count[task]} times, {self._more} excused"
        is_fine = self.only_counts or self.count[task] <= 1 + self._more
        self.demand(host, f"{what} strikes", that=is_fine)

    @property
    def doubles(self) -> int:
        """The number of starts beyond each task's first."""
        return self.count.total() - len(self.count)


@define(eq=False)
class FewLost(Checker):
    """Counts the claims that were written but lost before work began."""

    NAME: ClassVar[str] = "few lost claims"

    tasks: int = 0
    agents: int = 0
    count: int = 0
    #: Those lost while there were enough tasks.
    needless: int = 0

    def lose(self, *, left: int) -> None:
        """Count one lost claim, with *left* tasks unfinished."""
        self.count += 1
        self.needless += left > self.agents

    def quiesced(self) -> None:
        if self.tasks > self.agents:
            what = f"{self.needless} claims were lost for {self.tasks} tasks"
            is_few = self.needless <= LOST_SHARE_MAX * self.tasks
            self.demand(self.world.hosts[0], what, that=is_few)
