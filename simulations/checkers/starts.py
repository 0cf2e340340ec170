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
from mesh.swarm.shares import weight
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog
    from simulations.host import Host
    from simulations.world import World

#: Lost claims per task, while there are more tasks than agents.
LOST_SHARE_MAX: Final = 0.1
#: Starts that repeat another side's, while the shares last; and the fewest that are judged.
REPEATED_SHARE_MAX: Final = 0.05
_JUDGED_MIN: Final = 40
#: The time in which a node notices a partition: two heartbeats, and a late one.
_NOTICED_S: Final = 45.0
#: The time in which a closed link is noticed, and a claim that waited for it is confirmed.
LINK_NOTICED_S: Final = 8.0
#: A claim may still be on its way through others this long after its work has begun.
_IN_FLIGHT_S: Final = 1.0


def components_of(world: World) -> dict[int, int]:
    """Map each running host to its side of any partition, named by the lowest host number there."""
    reaches = world.network.conditions.reaches
    component: dict[int, int] = {}
    up = [host.number for host in world.up if not host.is_paused]
    for first in up:
        todo = [first]
        while todo:
            here = todo.pop()
            if here in component:
                continue
            component[here] = first
            todo += [n for n in up if n not in component and reaches(here, n) and reaches(n, here)]
    return component


@define(eq=False)
class StartedOnce(Checker):
    """
    Checks that agents start work on each task only once, apart from faults.

    Each injected fault, and each side of a partition beyond two, allows one more start per task.
    """

    NAME: ClassVar[str] = "started once"

    #: The number of starts of each task.
    count: Counter[WorknodeId] = field(factory=Counter)
    #: For measurements, which run to the end and check the count after reporting their metrics.
    only_counts: bool = False
    #: The extra starts per task that the faults so far allow.
    _restarts_allowed: int = 0
    _path_changes: int = 0

    def fault_injected(self, what: str) -> None:
        self._restarts_allowed += 1

    def begin(self, host: Host, task: WorknodeId) -> None:
        """Count that an agent on *host* starts *task*; fail if it was started too many times."""
        path_changes = self.world.network.conditions.path_changes
        if path_changes != self._path_changes:
            self._path_changes = path_changes
            # The fault itself accounts for two components.
            self._restarts_allowed += max(0, len(set(components_of(self.world).values())) - 2)
        self.count[task] += 1
        what = f"task {task.hex()[:8]} was started {self.count[task]} times"
        is_fine = self.only_counts or self.count[task] <= 1 + self._restarts_allowed
        self.require(
            host, f"{what}; faults explain at most {self._restarts_allowed} restarts", that=is_fine
        )

    @property
    def restarts(self) -> int:
        """The number of times that agents started a task that had already been started."""
        return self.count.total() - len(self.count)


@define(eq=False)
class FewLostClaims(Checker):
    """Checks that agents rarely lose a race to claim a task while tasks outnumber agents."""

    NAME: ClassVar[str] = "few lost claims"

    tasks: int = 0
    agents: int = 0
    count: int = 0
    #: Those lost while there were enough tasks.
    avoidable: int = 0

    def lose(self, *, left: int) -> None:
        """Count one task claim that lost a race, at a time when *left* tasks are unfinished."""
        self.count += 1
        self.avoidable += left > self.agents

    def quiesced(self) -> None:
        if self.tasks > self.agents:
            what = f"{self.avoidable} claims lost a race, too many for {self.tasks} tasks"
            is_few = self.avoidable <= LOST_SHARE_MAX * self.tasks
            self.require(self.world.hosts[0], what, that=is_few)


@define(eq=False)
class SharesKept(Checker):
    """Checks that hosts which have worked together rarely start the same tasks while apart."""

    NAME: ClassVar[str] = "shares kept"

    #: The starts during partitions until a share ran out, and those that another host had made.
    count: int = 0
    repeated: int = 0
    _starters: dict[WorknodeId, int] = field(factory=dict)
    _known: set[int] = field(factory=set)
    _apart_since_s: float | None = None
    _has_run_out: bool = False

    def begin(self, host: Host, task: WorknodeId, backlog: Backlog) -> None:
        """Count that an agent on *host* starts *task*."""
        world = self.world
        was_cut = world.network.conditions.path_changes
        if not was_cut or len(set(components_of(world).values())) == 1:
            self._known.add(host.number)
            self._apart_since_s = None
            return
        self._apart_since_s = self._apart_since_s or world.now_s
        keys = [other.signer.public for other in world.hosts]
        left = backlog.search.ready(host.now.wall_ms, (backlog.region(task),))
        owners = (min((weight(key, other), key) for key in keys)[1] for other in left)
        self._has_run_out = self._has_run_out or host.signer.public not in owners
        is_noticed = world.now_s - self._apart_since_s >= _NOTICED_S
        if is_noticed and len(self._known) == len(keys) and not self._has_run_out:
            self.count += 1
            self.repeated += self._starters.setdefault(task, host.number) != host.number
            is_few = self.repeated < REPEATED_SHARE_MAX * max(self.count, _JUDGED_MIN)
            what = f"{self.repeated} of {self.count} tasks were also started beyond a partition"
            self.require(host, what, that=is_few)


@define(eq=False)
class PaidOnce(Checker):
    """
    Checks that under `when_apart=share` all starts of a task but one are at the time of a fault.

    It judges by the agents' own starts, not by the claims in any log.
    """

    NAME: ClassVar[str] = "paid once"

    #: Whether a share has been freed, after which its tasks may be started again.
    is_freed: bool = False
    #: The times at which each task was started.
    ledger: dict[WorknodeId, list[float]] = field(factory=dict)
    _faults_s: list[float] = field(factory=list)

    def fault_injected(self, what: str) -> None:
        self._faults_s.append(self.world.now_s)

    def begin(self, host: Host, task: WorknodeId) -> None:
        """Record that an agent on *host* starts *task*."""
        starts = self.ledger.setdefault(task, [])
        starts.append(self.world.now_s)
        # The task's owner cannot know of a start beyond the cut, and may begin at any later time.
        unexcused = [at_s for at_s in starts if not self._is_at_a_fault(at_s)]
        what = f"task {task.hex()[:8]} was started at {starts[0]:.1f} s, and now again"
        self.require(host, what, that=len(unexcused) <= 1 or self.is_freed)

    def _is_at_a_fault(self, at_s: float) -> bool:
        return any(-_IN_FLIGHT_S <= at_s - fault_s <= LINK_NOTICED_S for fault_s in self._faults_s)


@define(eq=False)
class KeptInRegion(Checker):
    """
    Checks that under `share_by=region` no host starts a task of a region that it cannot reach.

    It assumes that every host has a worker, and that the tasks were created before the partition.
    """

    NAME: ClassVar[str] = "kept in region"

    _last_fault_s: float = 0.0

    def fault_injected(self, what: str) -> None:
        self._last_fault_s = self.world.now_s

    def begin(self, host: Host, task: WorknodeId, region: str) -> None:
        """Check that an agent on *host* may start a task of *region*."""
        if self.world.now_s - self._last_fault_s <= LINK_NOTICED_S:
            return
        components = components_of(self.world)
        homes = {components.get(it.number) for it in self.world.hosts if it.region == region}
        what = f"task {task.hex()[:8]} of {region} was started while that region is out of reach"
        self.require(host, what, that=not homes or components[host.number] in homes)
