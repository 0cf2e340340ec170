"""
Agents that compete for exclusive tasks while voters change, and the checks of such tasks.

An agent holds a task from the reply to its claim until it releases or finishes it, or its host
dies. A restarted host releases its old claims, as a real node does for its agents. The founder acts
as a person: it reopens finished tasks, and frees those whose holder a revocation has erased.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN, NS_WORK
from capability.permit import Permit
from capability.values import TAG_LIST
from crdt.cells import dot_entry
from mesh.consensus.errors import HeldByAnother
from mesh.core.effects import Reply
from mesh.core.inputs import Decide, PassOn, Revoke
from mesh.core.writes import AddToSet, ClaimTask, FinishTask, ReleaseTask, SetRegister
from mesh.replica.authority.revoke import membership_of
from mesh.replica.rights import is_revoked_from
from mesh.worknode.state.record import PERMITS, SUCCESSIONS
from mesh.worknode.state.store import STATUS
from mesh.worknode.system.voters import FIELD, VOID_HOLDER, nearest_voters
from simulations.faults import FAULTS as ALL_FAULTS
from simulations.run import recover
from simulations.strike import draw_schedule
from simulations.watch import Violation, Watcher
from simulations.world import SECOND_US, World

FAULTS = (
    "halves",
    "isolated",
    "bridge",
    "one_way",
    "drop",
    "reorder",
    "drift",
    "step",
    "freeze",
    "pause",
    "kill",
    "power_loss",
    "slow_disk",
)


if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: The mean time between an agent's steps, and its working time, in seconds.
PAUSE_S: Final = 2.0
WORK_S: Final = 5.0
#: The mean time between changes of the voters, and the number of voters.
VOTER_CHANGE_S: Final = 30.0
VOTERS: Final = 3
#: The probability that an agent hands a task with outdated voters over to the new ones.
HANDOVER_RATE: Final = 0.5
#: The mean time after which the founder reopens a finished task, in seconds.
REOPEN_S: Final = 20.0


@define(eq=False)
class ExclusiveTaskLoad(Watcher):
    """
    One agent per host; all compete for a few exclusive tasks.

    Raises `Violation` if two agents ever hold a task at once, or if an agent gets a task that
    another has finished and the founder has not reopened.
    """

    world: World
    tasks: Sequence[WorknodeId]
    #: The probability that an agent finishes its task instead of releasing it.
    finish_rate: float = 0.0
    is_stopped: bool = False
    #: The host number of the agent that has finished each task, until the task is reopened.
    finished: dict[WorknodeId, int] = field(factory=dict)
    reopenings: int = 0
    #: The host number of each task's current holder.
    holders: dict[WorknodeId, int] = field(factory=dict)
    #: How often a task was acquired, and how often no majority was reachable.
    acquired: int = 0
    refused: int = 0
    #: How often a task was handed over to new voters.
    handovers: int = 0
    random: Random = field(init=False)
    _requests: dict[tuple[int, int], tuple[str, WorknodeId]] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))

    def start(self) -> None:
        self.world.watch.add(self)
        for host in self.world.hosts:
            self._schedule(host)

    def stop(self) -> None:
        """Stop claiming tasks."""
        self.is_stopped = True

    def _schedule(self, host: Host) -> None:
        pause_us = int(self.random.expovariate(1 / PAUSE_S) * 1_000_000)
        self.world.after(pause_us, self._step, host)

    def _step(self, host: Host) -> None:
        if self.is_stopped:
            return
        self._schedule(host)
        if not host.is_up or host.is_paused or host.is_committing:
            return
        own = [task for task, holder in self.holders.items() if holder == host.number]
        if own:
            if self.random.random() < PAUSE_S / WORK_S:
                is_done = self.finish_rate and self.random.random() < self.finish_rate
                (self._finish if is_done else self._release)(host, own[0])
            return
        if any(self._frees(host, task) for task in self.tasks):
            return
        if host is self.world.hosts[0] and self.random.random() < PAUSE_S / VOTER_CHANGE_S:
            self._change_voters(host)
        elif not any(number == host.number for number, _ in self._requests):
            self._request_permit(host, self.random.choice(self.tasks))

    def _frees(self, host: Host, task: WorknodeId) -> bool:
        """Free a task that no agent works on, if that is up to *host*; return whether it is."""
        store = host.running.replica.store
        holder = store.task_state(task).holder
        author = None if holder is None else store.order(dot_entry(holder.at))[0]
        # A claim left over from before the host was killed.
        if author == host.signer.public:
            self._release(host, task)
            return True
        if host is not self.world.hosts[0]:
            return False
        if author in self._gone():
            # The founder has confirmed that the holder's machine is permanently gone.
            self.world.submit(host, ReleaseTask(task, by_right=True))
            return True
        return self._reopens(host, task)

    def _reopens(self, founder: Host, task: WorknodeId) -> bool:
        is_ended = founder.running.replica.store.task_state(task).is_ended
        if not is_ended or self.random.random() >= PAUSE_S / REOPEN_S:
            return False
        self.finished.pop(task, None)
        self.reopenings += 1
        self.world.submit(founder, SetRegister(task, *STATUS, "pending"))
        return True

    def revoke(self, host: Host) -> None:
        """Remove a member, and void all that it has written. Wait for the founder if necessary."""
        founder = self.world.hosts[0]
        if not founder.is_up or founder.is_paused:
            self.world.after(SECOND_US, self.revoke, host)
            return
        host.die(is_power_loss=True)
        host.is_gone, host.is_honest = True, False
        self.world.watch.disk_replaced(host)
        grants = membership_of(founder.running.replica.entry_store, host.signer.public)
        founder.put(Revoke(founder.next_request(), tuple(grants), 0))

    def _gone(self) -> set[NodeKey]:
        return {host.signer.public for host in self.world.hosts if host.is_gone}

    def _change_voters(self, host: Host) -> None:
        """Choose new voters at random."""
        present = [host.signer.public for host in self.world.hosts if not host.is_gone]
        keys = sorted(self.random.sample(present, VOTERS))
        root = host.running.replica.store.root
        self.world.submit(host, SetRegister(root, NS_CONFIG, FIELD, (TAG_LIST, *keys)))

    def _request_permit(self, host: Host, task: WorknodeId) -> None:
        store = host.running.replica.store
        record = store.worknodes.get(task)
        if record is None or not record.seats[-1].keys or store.task_state(task).is_ended:
            return
        seat, request = record.seats[-1], host.next_request()
        self._requests[host.number, request] = "permit", task
        keys = nearest_voters(store, task)[1]
        if keys and keys != seat.keys and self.random.random() < HANDOVER_RATE:
            host.put(PassOn(request, seat.keys, seat.lot, task, keys))
        else:
            host.put(Decide(request, seat.keys, seat.lot, task, b"", is_alone=True))

    def _release(self, host: Host, task: WorknodeId) -> None:
        # The agent stops working before it releases the claim.
        self.holders.pop(task, None)
        self.world.submit(host, ReleaseTask(task))

    def _finish(self, host: Host, task: WorknodeId) -> None:
        self.holders.pop(task, None)
        request = self.world.submit(host, FinishTask(task, ok=True))
        if request is not None:
            self._requests[host.number, request] = "finish", task

    def answered(self, host: Host, reply: Reply) -> None:
        """Follow the voters' permit with a claim; record the holder once that is acknowledged."""
        phase, task = self._requests.pop((host.number, reply.request), ("", WorknodeId(b"")))
        if phase == "permit" and isinstance(reply.value, bytes):
            record = host.running.replica.store.worknodes.get(task)
            assert record is not None, "the task for which a quorum was requested does not exist"
            try:
                index = record.seats[-1].base + Permit.decode(reply.value).index
            except FormError:
                self.handovers += 1
                self.world.submit(host, AddToSet(task, NS_WORK, SUCCESSIONS[1], reply.value))
                return
            holder = host.running.replica.store.task_state(task).holder
            claim = ClaimTask(task, 0, over=holder and holder.at, attempt=index)
            permit = AddToSet(task, NS_WORK, PERMITS[1], reply.value)
            request = self.world.submit(host, permit, claim)
            if request is not None:
                self._requests[host.number, request] = "claim", task
        elif phase == "claim" and reply.error is None:
            self._acquire(host, task)
        elif phase == "finish" and reply.error is None:
            self.finished[task] = host.number
        elif phase == "permit":
            self.refused += 1
            if isinstance(reply.error, HeldByAnother) and host is self.world.hosts[0]:
                self._free_if_void(host, task, reply.error.holder)

    def _free_if_void(self, founder: Host, task: WorknodeId, holder: NodeKey) -> None:
        if is_revoked_from(founder.running.replica, holder, task):
            self.finished.pop(task, None)
            self.world.submit(founder, SetRegister(task, NS_PLAIN, VOID_HOLDER, holder))

    def _acquire(self, host: Host, task: WorknodeId) -> None:
        state = host.running.replica.store.task_state(task)
        holder = state.holder
        if holder is None or state.order(dot_entry(holder.at))[0] != host.signer.public:
            return
        other = self.holders.get(task)
        if other not in {None, host.number}:
            message = f"acquired exclusive task {task.hex()} while it is held by host {other}"
            raise Violation("mutual exclusion", host.name, message)
        if task in self.finished:
            message = f"acquired exclusive task {task.hex()}, which host {self.finished[task]} has "
            raise Violation("finished once", host.name, message + "finished")
        self.holders[task] = host.number
        self.acquired += 1

    def died(self, host: Host, *, survived: bool) -> None:
        """Drop the tasks of the host's agent."""
        self.holders = {t: number for t, number in self.holders.items() if number != host.number}
        self._requests = {
            key: request for key, request in self._requests.items() if key[0] != host.number
        }


def inject_faults(world: World, seed: int, *, for_s: int, faults: Sequence[str] = FAULTS) -> None:
    """Inject these kinds of faults for *for_s* seconds, then heal and wait for convergence."""
    begin_us, end_us = world.now_us, world.now_us + for_s * SECOND_US
    kinds = [(kind, ALL_FAULTS[kind]) for kind in faults]
    for strike in draw_schedule(Random(seed), kinds, hosts=len(world.hosts), for_s=for_s):
        fault = ALL_FAULTS[strike.kind]
        world.at(begin_us + strike.at_us, fault.begin, world, strike)
        if strike.for_us:
            world.at(min(begin_us + strike.at_us + strike.for_us, end_us), fault.end, world, strike)
    world.run(until_s=end_us / SECOND_US)
    recover(world)
