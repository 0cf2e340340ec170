"""
Workloads: the write rate per host, the mix of writes, and the popularity of items.

By default, each host makes 0.1 replicated (EVENTUAL) writes of all kinds and one buffered progress
write per virtual second.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, evolve, field, frozen

from capability.ids import WorknodeId
from mesh.core.effects import Reply
from mesh.core.inputs import EVENTUAL, LOCAL
from mesh.replica.write.writer import Submitted
from simulations.agents import Agents
from simulations.checkers.brief_holds import BriefHolds
from simulations.checkers.fresh_progress import FreshProgress
from simulations.delegation import DelegationLoad
from simulations.files import FileLoad
from simulations.intruder import Intruder
from simulations.pruning.members import PruningLoad
from simulations.regional_work import WorkSharingLoad
from simulations.shared_swarm import SharedSwarm
from simulations.watch import Watcher
from simulations.writes import WriteGenerator

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: Items that the workload tracks and writes to.
NODES_MAX: Final = 1_000
#: Items created first; few, so that hosts contend for the same fields.
NODES_FIRST: Final = 6
#: Items among which one write chooses.
_NEAR: Final = 48
#: The sessions of one host. The default session writes most; each named one needs a grant.
SESSIONS: Final = ("", "", "", "writer", "tester")

#: Kinds of writes by weight, EVENTUAL and LOCAL.
MIXED: Final[Mapping[str, int]] = {
    "create": 6,
    "deep": 6,
    "register": 20,
    "multi": 10,
    "add": 14,
    "remove": 8,
    "increment": 10,
    "append": 10,
    "move": 12,
    "archive": 2,
    "bulk": 1,
    "mixed": 4,
}
PROGRESS: Final[Mapping[str, int]] = {"increment": 5, "register": 3, "append": 2}


@frozen
class Load:
    """The settings of a simulated workload: write rates per host, kinds of writes, and agents."""

    eventual_per_s: float = 0.1
    local_per_s: float = 1.0
    eventual: Mapping[str, int] = field(factory=lambda: MIXED)
    local: Mapping[str, int] = field(factory=lambda: PROGRESS)
    #: Members other than the hosts that sign unauthorized writes.
    intruders: int = 1
    #: Whether the intruders fork their logs.
    forks: bool = False
    #: The lifetime of their grants, in virtual seconds; None for no expiry.
    grant_s: float | None = None
    #: Simultaneous write requests, buffered or not. Those queued behind the first form one batch.
    at_once: int = 1
    #: Agents per host that claim and work on the items, and their mean working time.
    agents: int = 0
    work_s: float = 30.0
    #: Agents per host that work off each region's tasks; see `simulations.regional_work`.
    regional_agents: int = 0
    tasks: tuple[tuple[str, int], ...] = ()
    stays_home: bool = False
    #: Whether regions need a grant to run each other's tasks; see `simulations.delegation`.
    is_confined: bool = False
    #: Whether their tasks are in a swarm with `when_apart=share`.
    is_shared: bool = False
    #: Whether that swarm also has `share_by=region`.
    is_shared_by_region: bool = False
    #: Files that hosts fetch from each other; see `simulations.files`.
    files: int = 0
    #: Whether the regional agents report their progress.
    reports: bool = False
    #: The mean time between prunings, which bring their own writes; see `simulations.pruning`.
    prune_every_s: float = 0.0
    #: Whether all buffered writes are held, as a busy node's costs are; see `mesh.node.holding`.
    holds: bool = False

    def scaled(self, pace: float) -> Load:
        """Return a copy of these workload settings with the write rates multiplied by *pace*."""
        return evolve(
            self, eventual_per_s=self.eventual_per_s * pace, local_per_s=self.local_per_s * pace
        )

    def in_bursts(self, size: int) -> Load:
        """Return these workload settings with the same write rates, but in bursts of *size*."""
        return evolve(self.scaled(1 / size), at_once=size)


@define(eq=False)
class Workload(Watcher):
    """Submits random writes at random times to the running hosts, until it is stopped."""

    world: World
    load: Load = field(factory=Load)
    random: Random = field(init=False)
    nodes: list[WorknodeId] = field(factory=list)
    submitted_kinds: dict[str, int] = field(factory=dict)
    refused: int = 0
    is_stopped: bool = False
    _known: set[WorknodeId] = field(factory=set)
    _generator: WriteGenerator = field(init=False)
    _intruders: list[Intruder] = field(factory=list)
    _agents: Agents | None = None
    _pruning: PruningLoad | None = None
    work_sharing: WorkSharingLoad | None = None

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))
        self._generator = WriteGenerator(self.random)

    def start(self) -> None:
        """Start the simulated workload: random writes, and any agents, attackers or downloads."""
        self.world.watch.add(self)
        if self.load.holds:
            self.world.is_holding = True
            self.world.watch.add(BriefHolds(self.world))
        for number in range(self.load.intruders):
            intruder = Intruder(
                self.world,
                self.random,
                f"intruder {number}",
                forks=self.load.forks,
                grant_s=self.load.grant_s,
            )
            self._intruders.append(intruder)
            intruder.start()
        if self.load.agents:
            self._agents = Agents(self.world, self.nodes, self.load.agents, self.load.work_s)
            self._agents.start()
            for host in self.world.hosts:
                self.submit(host, EVENTUAL, "create")
        if self.load.regional_agents:
            load = self.load
            self.work_sharing = WorkSharingLoad(
                self.world, load.regional_agents, dict(load.tasks), load.work_s, load.stays_home
            )
            self.work_sharing.delegation = DelegationLoad(self.world) if load.is_confined else None
            self.work_sharing.progress_checker = FreshProgress(self.world) if load.reports else None
            if load.is_shared:
                self.work_sharing.swarm = SharedSwarm(self.world, load.is_shared_by_region)
            self.work_sharing.start()
        if self.load.prune_every_s:
            self._pruning = PruningLoad(self.world, self.load.prune_every_s)
            self._pruning.start()
        if self.load.files:
            FileLoad(self.world, self.load.files).start()
        for host in self.world.hosts:
            self.schedule(host, EVENTUAL, self.load.eventual_per_s)
            self.schedule(host, LOCAL, self.load.local_per_s)

    def stop(self) -> None:
        """Stop the random writes, agents and intruders."""
        self.is_stopped = True
        for intruder in self._intruders:
            intruder.stop()
        if self._agents is not None:
            self._agents.stop()
        if self._pruning is not None:
            self._pruning.stop()
        if self.work_sharing is not None:
            self.work_sharing.stop()

    def schedule(self, host: Host, level: str, rate: float) -> None:
        if rate > 0:
            pause_us = int(self.random.expovariate(rate) * 1_000_000)
            self.world.after(pause_us, self._write, host, level, rate)

    def _write(self, host: Host, level: str, rate: float) -> None:
        if self.is_stopped:
            return
        if host.is_up and not host.is_paused:
            self.submit(host, level)
            for _ in range(1, self.load.at_once):
                self.submit(host, self.random.choice((EVENTUAL, LOCAL)))
        self.schedule(host, level, rate)

    def submit(self, host: Host, level: str, kind: str = "") -> None:
        """
        Submit one random write request on a running host, at this consistency *level*.

        The *kind* of write, such as `create`, is drawn by the workload's weights unless specified.
        """
        weights = self.load.local if level == LOCAL else self.load.eventual
        if not kind:
            kind = self.random.choices(list(weights), list(weights.values()))[0]
            if level == EVENTUAL and len(self.nodes) < NODES_FIRST:
                kind = "create"
        store = host.running.replica.store
        # Use the oldest and the newest; the newest may not have reached this host yet.
        near = self.nodes[: _NEAR // 2] + self.nodes[_NEAR // 2 :][-_NEAR // 2 :]
        writes = self._generator.write(
            kind, store.root, [node for node in near if store.exists(node)]
        )
        self.submitted_kinds[kind] = self.submitted_kinds.get(kind, 0) + 1
        session = self.random.choice(SESSIONS)
        self.world.submit(host, *writes, level=level, session=session)

    def answered(self, host: Host, reply: Reply) -> None:  # noqa: ARG002 - called for every host
        if reply.error is not None:
            self.refused += 1
        elif isinstance(reply.value, Submitted):
            for node in reply.value.created:
                if len(self.nodes) < NODES_MAX and node not in self._known:
                    self._known.add(node)
                    self.nodes.append(node)
