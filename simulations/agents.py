"""
Simulated agents that claim, report on, finish, fail and release tasks, while users interfere.

An agent knows only its own host's state. It claims a task that is free or whose holder's lease has
expired there. An agent that loses its claim stops, or delivers the work if it is finished.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import WorknodeId, session_id
from capability.ops import NS_WORK
from crdt.cells import dot_entry
from mesh.core.effects import Reply
from mesh.core.inputs import EVENTUAL, LOCAL
from mesh.core.writes import ClaimTask, FinishTask, ReleaseTask, SetRegister, Write
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import Step, TaskState
from simulations.checkers.stale_claims import is_catching_up
from simulations.watch import Watcher

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

LEASE_MS: Final = 45_000
#: The mean time between an agent's checks of its task or the backlog, in seconds.
PAUSE_S: Final = 4.0
#: Agents choose among this many tasks, so that they compete.
CANDIDATES: Final = 3
#: The statuses that users set manually, whatever the task's state.
MANUAL_STATUSES: Final = ("pending", "in_progress", "blocked", "completed", "cancelled")
#: The probability that a step is a manual change instead.
_MANUAL_RATE: Final = 0.06


@define(eq=False)
class Agent:
    """A simulated agent on one host. `job` is its claimed task and the attempt number."""

    host: Host
    session: str
    job: tuple[WorknodeId, int] | None = None
    until_us: int = 0


@define(eq=False)
class Agents(Watcher):
    """The simulated agents of all hosts, which claim and work on the *tasks* of the workload."""

    world: World
    tasks: Sequence[WorknodeId]
    per_host: int
    work_s: float
    random: Random = field(init=False)
    is_stopped: bool = False
    _requests: dict[tuple[int, int], tuple[Agent, WorknodeId]] = field(factory=dict)
    _reports: int = 0

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))

    def start(self) -> None:
        self.world.watch.add(self)
        for host in self.world.hosts:
            for number in range(self.per_host):
                # Named like the sessions that the CLI detects, which need no grants.
                self._schedule(Agent(host, f"@agent:{number}:0" if number else ""))

    def stop(self) -> None:
        """Stop starting and finishing tasks."""
        self.is_stopped = True

    def _schedule(self, agent: Agent) -> None:
        pause_us = int(self.random.expovariate(1 / PAUSE_S) * 1_000_000)
        self.world.after(pause_us, self._step, agent)

    def _step(self, agent: Agent) -> None:
        if self.is_stopped:
            return
        self._schedule(agent)
        host = agent.host
        if not host.is_up or host.is_paused or host.attacker is not None:
            return
        exists = host.running.replica.store.exists
        tasks = [task for task in self.tasks if exists(task)]
        if tasks and self.random.random() < _MANUAL_RATE:
            status_write = SetRegister(
                self.random.choice(tasks), *STATUS, self.random.choice(MANUAL_STATUSES)
            )
            self.world.submit(host, status_write, level=self.random.choice((EVENTUAL, LOCAL)))
        elif agent.job is not None:
            self._work(agent, *agent.job)
        elif not is_catching_up(host):
            self._choose(agent, tasks)

    # -- claiming -------------------------------------------------------------------------------

    def _choose(self, agent: Agent, tasks: Sequence[WorknodeId]) -> None:
        free = [task for task in tasks if self._is_free(agent.host, task)][:CANDIDATES]
        if not free:
            return
        task = self.random.choice(free)
        holder = agent.host.running.replica.store.task_state(task).holder
        write = ClaimTask(task, LEASE_MS, None if holder is None else holder.at)
        request = self.world.submit(agent.host, write, session=agent.session)
        if request is not None:
            self._requests[agent.host.number, request] = agent, task

    def _is_free(self, host: Host, task: WorknodeId) -> bool:
        engine = host.running
        store = engine.replica.store
        state = store.task_state(task)
        if state.holder is None or state.is_ended:
            return not state.is_ended
        author = store.order(dot_entry(state.holder.at))[0]
        lease_ms = state.holder.value
        assert isinstance(lease_ms, int), "the value of a claim must be its lease in ms"
        beats = engine.machines.beats
        return beats.is_lease_expired(author, lease_ms=lease_ms, takeovers=state.takeovers)

    def answered(self, host: Host, reply: Reply) -> None:
        agent, task = self._requests.pop((host.number, reply.request), (None, WorknodeId(b"")))
        if agent is None or reply.error is not None:
            return
        state = host.running.replica.store.task_state(task)
        own = [claim.attempt for claim in state.claims.values() if _is_own(host, claim, agent)]
        if own:
            agent.job = task, max(own)
            work_us = self.random.expovariate(1 / self.work_s) * 1_000_000
            agent.until_us = self.world.now_us + int(work_us)

    # -- working --------------------------------------------------------------------------------

    def _work(self, agent: Agent, task: WorknodeId, attempt: int) -> None:
        state = agent.host.running.replica.store.task_state(task)
        claim = state.claims.get((agent.host.signer.public, attempt))
        is_over = self.world.now_us >= agent.until_us
        write: Write | None = None
        if claim is None or claim is not state.holder:
            # The claim was lost, but finished work is still delivered.
            agent.job = None
            if claim is not None and is_over and _may_deliver(state, claim):
                write = FinishTask(task, ok=True)
        elif is_over:
            agent.job = None
            outcomes: list[Write] = [FinishTask(task, ok=True)] * 5
            write = self.random.choice([*outcomes, FinishTask(task, ok=False), ReleaseTask(task)])
        else:
            self._reports += 1
            progress = SetRegister(task, NS_WORK, "progress", self._reports)
            self.world.submit(agent.host, progress, level=LOCAL, session=agent.session)
        if write is not None:
            self.world.submit(agent.host, write, session=agent.session)


def _is_own(host: Host, claim: Step, agent: Agent) -> bool:
    author = host.running.replica.store.order(dot_entry(claim.at))[0]
    return author == host.signer.public and claim.session == session_id(agent.session)


def _may_deliver(state: TaskState, claim: Step) -> bool:
    """Whether the task has no successful result yet with the attempt number of *claim*."""
    results = (state.result, *state.alternates)
    return all(result is None or result.attempt != claim.attempt for result in results)
