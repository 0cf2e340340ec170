"""
Work sharing between regions with unequal loads, using the product's own rules.

The agents behave like `mesh work`: they claim what `mesh.swarm.offers` offers, recheck the claim
before starting, and poll again after an event or a delay. All tasks are created at once, while
every agent is idle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import CLASS_SHARED, WorknodeId, session_id, worknode_id
from capability.ops import NS_PLAIN
from crdt.cells import dot_entry
from mesh.core.inputs import SOFT, Confirm, Idle
from mesh.core.writes import ClaimTask, Create, FinishTask, SetRegister
from mesh.engine.claimants import Claimants
from mesh.swarm.head_starts import HeadStarts
from mesh.swarm.offers import Offers, is_holder_unresponsive
from mesh.swarm.regions import IdleAgents
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.state.store import PROGRESS
from simulations.agents import LEASE_MS
from simulations.checkers.fresh_progress import REPORT_S, FreshProgress
from simulations.checkers.idle_agents import NoIdleAgents
from simulations.checkers.stale_claims import is_catching_up
from simulations.checkers.starts import FewLostClaims, SharesKept, StartedOnce
from simulations.delegation import DelegationLoad, may_claim
from simulations.homes import swarm_of
from simulations.latency import WAN_MS
from simulations.shared_swarm import SharedSwarm
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from mesh.core.events import Event
    from simulations.host import Host
    from simulations.world import World

#: An idle agent's polling interval in seconds, as in `mesh work`.
POLL_S: Final = 5.0
#: The maximum jitter in seconds before an event wakes an agent, as in `mesh work`.
WAKE_S: Final = 0.1
#: The idle time before the tasks are created: two heartbeats.
BEGIN_S: Final = 30.0


@define(eq=False)
class RegionalAgent:
    """One agent, and the task that it holds."""

    host: Host
    session: str
    task: WorknodeId | None = None
    #: Incremented on each wake-up, which cancels any poll scheduled earlier.
    generation: int = 0
    #: Whether its claim is written, and it waits for the peers to confirm it.
    is_confirming: bool = False


@define(eq=False)
class WorkSharingLoad(Watcher):
    """A fixed number of agents per host and of tasks per region; idle agents help other regions."""

    world: World
    per_host: int
    tasks: Mapping[str, int]
    work_s: float
    #: Whether agents run only their own region's tasks, as a baseline.
    stays_home: bool = False
    delegation: DelegationLoad | None = None
    #: If set, agents report their progress while they work.
    progress_checker: FreshProgress | None = None
    #: If set, the tasks are in a swarm with `when_apart=share`.
    swarm: SharedSwarm | None = None
    random: Random = field(init=False)
    is_stopped: bool = False
    #: (agent's region, task's region) → the number of tasks first completed that way.
    done: Counter[tuple[str, str]] = field(factory=Counter)
    began_s: float = 0.0
    ended_s: float = 0.0
    starts: StartedOnce = field(init=False)
    lost: FewLostClaims = field(init=False)
    shares: SharesKept = field(init=False)
    _idle_checker: NoIdleAgents = field(init=False)
    _idle: dict[int, dict[str, RegionalAgent]] = field(factory=dict)
    _backlogs: dict[int, Backlog] = field(factory=dict)
    _claimants: dict[int, Claimants] = field(factory=dict)
    _head_starts: dict[int, HeadStarts] = field(factory=dict)
    _waiting: dict[int, IdleAgents] = field(factory=dict)
    _requests: dict[tuple[int, int], RegionalAgent] = field(factory=dict)
    _finished: set[WorknodeId] = field(factory=set)

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))
        self._idle_checker, self.starts = NoIdleAgents(self.world), StartedOnce(self.world)
        self.shares = SharesKept(self.world)
        agents = self.per_host * len(self.world.hosts)
        self.lost = FewLostClaims(self.world, tasks=sum(self.tasks.values()), agents=agents)

    def start(self) -> None:
        for watcher in (self, self.starts, self.lost, self.shares):
            self.world.watch.add(watcher)
        if self.progress_checker is not None:
            self.world.watch.add(self.progress_checker)
        if self.delegation is not None:
            self.delegation.start()
        if self.swarm is not None:
            self.swarm.start()
        for host in self.world.hosts:
            self._waiting[host.number] = IdleAgents()
            self._idle[host.number] = {}
            for number in range(self.per_host):
                self._go_idle(
                    RegionalAgent(host, f"@agent:{number}:0"), self.random.uniform(0, POLL_S)
                )
        self.world.after(round(BEGIN_S * 1_000_000), self._make_tasks)

    def stop(self) -> None:
        self.is_stopped = True
        if self.delegation is not None:
            self.delegation.is_stopped = True

    @property
    def makespan_s(self) -> float | None:
        """Simulated seconds from creating the tasks to finishing the last; None if some remain."""
        if len(self._finished) < sum(self.tasks.values()):
            return None
        return round(self.ended_s - self.began_s, 1)

    def _make_tasks(self) -> None:
        self.began_s = self.world.now_s
        for region, count in self.tasks.items():
            host = next(host for host in self.world.hosts if region in {"", host.region})
            root = swarm_of(host, region) if self.delegation else host.running.replica.store.root
            if self.swarm is not None:
                root = self.swarm.id_on(host)
            for number in range(count):
                key = f"{region} {number}".encode()
                task = worknode_id(root, CLASS_SHARED, key)
                task_region = SetRegister(task, NS_PLAIN, "region", region)
                self.world.submit(host, Create(root, "task", shared_key=key), task_region)

    def backlog(self, host: Host) -> Backlog:
        store = host.running.replica.store
        found = self._backlogs.get(host.number)
        if found is None or found.store is not store:
            found = self._backlogs[host.number] = Backlog(store)
            self._claimants[host.number] = Claimants()
            self._head_starts[host.number] = HeadStarts()
        return found

    # -- waiting --------------------------------------------------------------------------------

    def _go_idle(self, agent: RegionalAgent, seconds: float) -> None:
        """Mark a simulated agent as idle; it looks for a task after *seconds*, or on any event."""
        self._idle[agent.host.number][agent.session] = agent
        self._schedule_poll(agent, seconds)

    def _schedule_poll(self, agent: RegionalAgent, seconds: float) -> None:
        agent.generation += 1
        self.world.after(round(seconds * 1_000_000), self._poll, agent, agent.generation)

    def emitted(self, host: Host, events: Sequence[Event]) -> None:  # noqa: ARG002 - any event
        """Wake a host's idle agents on any change, since there may be new work."""
        idle = self._idle.get(host.number)
        if idle and not self.is_stopped:
            self._idle[host.number] = {}
            for agent in idle.values():
                self._schedule_poll(agent, self.random.uniform(0, WAKE_S))

    # -- claiming -------------------------------------------------------------------------------

    def _poll(self, agent: RegionalAgent, generation: int) -> None:
        host = agent.host
        if self.is_stopped or generation != agent.generation:
            return
        if not host.is_up or host.is_paused or is_catching_up(host):
            self._go_idle(agent, POLL_S)
            return
        backlog = self.backlog(host)
        waiting = self._waiting[host.number]
        now = host.now
        task, pause_s = self._offers(host).best(
            waited_ms=waiting.waited_ms(agent.session, now.mono_ms), waits=True
        )
        if task is None and pause_s:
            waiting.found_none(agent.session, now.mono_ms)
            self._go_idle(agent, pause_s)
        elif task is None:
            waiting.found_none(agent.session, now.mono_ms)
            if self.delegation is not None:
                self.delegation.checker.idle(host, backlog)
            elif not self.stays_home and self.swarm is None:
                self._idle_checker.check(host, backlog)
            self._go_idle(agent, POLL_S)
        else:
            self._idle[host.number].pop(agent.session, None)
            waiting.found(agent.session)
            backlog.promised.add(task)
            self.world.after(round(pause_s * 1_000_000), self._claim, agent, task, backlog)
        if (idle := waiting.count(now.mono_ms)) != host.running.machines.beats.idle:
            self.world.deliver(host, Idle(idle))

    def _offers(self, host: Host) -> Offers:
        backlog = self.backlog(host)
        beats = host.running.machines.beats
        far = {name: WAN_MS.get(frozenset((host.region, name)), 0.0) for name in self.tasks}
        shares = partial(self._claimants[host.number].shares, host.running.replica, beats, host.now)
        offers = Offers(beats, backlog, host.now, far=far, shares=shares)
        offers.head_starts = self._head_starts[host.number]
        if self.stays_home:
            offers.wanted = lambda task: not offers.is_elsewhere(task)
        elif self.delegation is not None:
            offers.wanted = partial(may_claim, host)
        elif self.swarm is not None:
            absences = self.swarm.absences(host)
            offers.wanted = lambda task: absences.reserved(backlog, task) is None
        return offers

    def _claim(self, agent: RegionalAgent, task: WorknodeId, backlog: Backlog) -> None:
        backlog.promised.discard(task)
        host = agent.host
        if not host.is_up or not self._may_claim(host, task):
            self._schedule_poll(agent, 0)
            return
        agent.task = task
        agent.is_confirming = False
        holder = host.running.replica.store.task_state(task).holder
        write = ClaimTask(task, LEASE_MS, None if holder is None else holder.at)
        request = self.world.submit(host, write, session=agent.session)
        if request is None:
            self._go_idle(agent, POLL_S)
        else:
            self._requests[host.number, request] = agent

    def _may_claim(self, host: Host, task: WorknodeId) -> bool:
        """Whether *host* sees the task as ready to claim, or held by an unresponsive node."""
        store = host.running.replica.store
        if store.task_state(task).holder is not None:
            return is_holder_unresponsive(host.running.machines.beats, store, task)
        return self.backlog(host).waits.obstacle(task, host.now.wall_ms) is None

    def answered(self, host: Host, reply: Reply) -> None:
        if (agent := self._requests.pop((host.number, reply.request), None)) is None:
            return
        if agent.is_confirming:
            agent.is_confirming = False
            self.world.after(0, self._begin, agent)
        else:
            agent.is_confirming, request = True, host.next_request()
            self._requests[host.number, request] = agent
            self.world.after(0, self._confirm, host, request)

    def _confirm(self, host: Host, request: int) -> None:
        if (host.number, request) in self._requests:
            self.world.deliver(host, Confirm(request))

    def died(self, host: Host, *, survived: bool) -> None:  # noqa: ARG002 - as declared
        for number, request in [key for key in self._requests if key[0] == host.number]:
            self._go_idle(self._requests.pop((number, request)), POLL_S)

    # -- working --------------------------------------------------------------------------------

    def _is_holder(self, agent: RegionalAgent) -> bool:
        assert agent.task is not None, "the agent has not requested a task"
        if not agent.host.is_up:
            return False
        store = agent.host.running.replica.store
        holder = store.task_state(agent.task).holder
        return (
            holder is not None
            and store.order(dot_entry(holder.at))[0] == agent.host.signer.public
            and holder.session == session_id(agent.session)
        )

    def _begin(self, agent: RegionalAgent) -> None:
        assert agent.task is not None, "the agent has not requested a task"
        if self._is_holder(agent):
            self.starts.begin(agent.host, agent.task)
            self.shares.begin(agent.host, agent.task, self.backlog(agent.host))
            if self.swarm is not None:
                region = self.backlog(agent.host).region(agent.task)
                self.swarm.begin(agent.host, agent.task, region)
            work_s = self.work_s * self.random.uniform(0.8, 1.2)
            self.world.after(round(work_s * 1_000_000), self._end, agent)
            self._report(agent, agent.task, 1)
        else:
            self.lost.lose(left=sum(self.tasks.values()) - len(self._finished))
            self._schedule_poll(agent, 0)

    def _report(self, agent: RegionalAgent, task: WorknodeId, percent: int) -> None:
        if (
            self.progress_checker is None
            or agent.task != task
            or percent > 100
            or not self._is_holder(agent)
        ):
            return
        if percent > 1:
            self.progress_checker.expect(agent.host, task, percent - 1)
        write = SetRegister(task, *PROGRESS, percent)
        self.world.submit(agent.host, write, level=SOFT, session=agent.session)
        self.world.after(round(REPORT_S * 1_000_000), self._report, agent, task, percent + 1)

    def _end(self, agent: RegionalAgent) -> None:
        if self._is_holder(agent):
            assert agent.task is not None, "the agent holds no task"
            self.world.submit(agent.host, FinishTask(agent.task, ok=True), session=agent.session)
            if agent.task not in self._finished:
                self._finished.add(agent.task)
                task_region = self.backlog(agent.host).region(agent.task)
                self.done[agent.host.region, task_region] += 1
                self.ended_s = self.world.now_s
        self._schedule_poll(agent, 0)
