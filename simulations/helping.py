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
from mesh.swarm.offers import Offers, is_silent
from mesh.swarm.waiting import Waiting
from mesh.worknode.backlog import Backlog
from mesh.worknode.store import PROGRESS
from simulations.agents import LEASE_MS
from simulations.checkers.fresh_progress import REPORT_S, FreshProgress
from simulations.checkers.hands import Hands
from simulations.checkers.starts import FewLost, Starts
from simulations.homes import swarm_of
from simulations.latency import WAN_MS
from simulations.lending import Lending, may_claim
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from mesh.core.events import Event
    from simulations.host import Host
    from simulations.world import World

#: An idle agent's polling interval in seconds, as in `mesh work`.
LOOK_S: Final = 5.0
#: The maximum jitter in seconds before an event wakes an agent, as in `mesh work`.
WAKE_S: Final = 0.1
#: The idle time before the tasks are created: two heartbeats.
BEGIN_S: Final = 30.0


@define(eq=False)
class Hand:
    """One agent, and the task that it holds."""

    host: Host
    session: str
    task: WorknodeId | None = None
    #: Incremented on each wake-up, which cancels any poll scheduled earlier.
    turn: int = 0
    #: Whether its claim is written, and it waits for the peers to confirm it.
    is_confirming: bool = False


@define(eq=False)
class Helping(Watcher):
    """A fixed number of agents per host, and tasks per region."""

    world: World
    per_host: int
    tasks: Mapping[str, int]
    work_s: float
    #: Whether agents run only their own region's tasks, as a baseline.
    stays_home: bool = False
    lending: Lending | None = None
    #: If set, agents report their progress while they work.
    fresh: FreshProgress | None = None
    random: Random = field(init=False)
    is_stopped: bool = False
    #: (agent's region, task's region) → the number of tasks first completed that way.
    done: Counter[tuple[str, str]] = field(factory=Counter)
    began_s: float = 0.0
    ended_s: float = 0.0
    starts: Starts = field(init=False)
    lost: FewLost = field(init=False)
    _hands: Hands = field(init=False)
    _idle: dict[int, dict[str, Hand]] = field(factory=dict)
    _backlogs: dict[int, Backlog] = field(factory=dict)
    _waiting: dict[int, Waiting] = field(factory=dict)
    _asked: dict[tuple[int, int], Hand] = field(factory=dict)
    _finished: set[WorknodeId] = field(factory=set)

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))
        self._hands, self.starts = Hands(self.world), Starts(self.world)
        agents = self.per_host * len(self.world.hosts)
        self.lost = FewLost(self.world, tasks=sum(self.tasks.values()), agents=agents)

    def start(self) -> None:
        for watcher in (self, self.starts, self.lost):
            self.world.watch.add(watcher)
        if self.fresh is not None:
            self.world.watch.add(self.fresh)
        if self.lending is not None:
            self.lending.start()
        for host in self.world.hosts:
            self._waiting[host.number] = Waiting()
            self._idle[host.number] = {}
            for number in range(self.per_host):
                self._rest(Hand(host, f"@agent:{number}:0"), self.random.uniform(0, LOOK_S))
        self.world.after(round(BEGIN_S * 1_000_000), self._make_tasks)

    def stop(self) -> None:
        self.is_stopped = True
        if self.lending is not None:
            self.lending.is_stopped = True

    @property
    def makespan_s(self) -> float | None:
        """The time from the first task to the last result; None if tasks remain."""
        if len(self._finished) < sum(self.tasks.values()):
            return None
        return round(self.ended_s - self.began_s, 1)

    def _make_tasks(self) -> None:
        self.began_s = self.world.now_s
        for region, count in self.tasks.items():
            host = next(host for host in self.world.hosts if host.region == region)
            root = swarm_of(host, region) if self.lending else host.running.replica.store.root
            for number in range(count):
                key = f"{region} {number}".encode()
                task = worknode_id(root, CLASS_SHARED, key)
                where = SetRegister(task, NS_PLAIN, "region", region)
                self.world.submit(host, Create(root, "task", shared_key=key), where)

    def backlog(self, host: Host) -> Backlog:
        store = host.running.replica.store
        found = self._backlogs.get(host.number)
        if found is None or found.store is not store:
            found = self._backlogs[host.number] = Backlog(store)
        return found

    # -- waiting --------------------------------------------------------------------------------

    def _rest(self, hand: Hand, seconds: float) -> None:
        """Poll again after *seconds*, or at the next event."""
        self._idle[hand.host.number][hand.session] = hand
        self._plan(hand, seconds)

    def _plan(self, hand: Hand, seconds: float) -> None:
        hand.turn += 1
        self.world.after(round(seconds * 1_000_000), self._look, hand, hand.turn)

    def emitted(self, host: Host, events: Sequence[Event]) -> None:  # noqa: ARG002 - any event
        """Wake the host's idle agents, since there may be new work."""
        idle = self._idle.get(host.number)
        if idle and not self.is_stopped:
            self._idle[host.number] = {}
            for hand in idle.values():
                self._plan(hand, self.random.uniform(0, WAKE_S))

    # -- claiming -------------------------------------------------------------------------------

    def _look(self, hand: Hand, turn: int) -> None:
        host = hand.host
        if self.is_stopped or turn != hand.turn:
            return
        if not host.is_up or host.is_paused:
            self._rest(hand, LOOK_S)
            return
        backlog, waiting, now = self.backlog(host), self._waiting[host.number], host.now
        task, pause_s = self._offers(host).best(
            waited_ms=waiting.waited_ms(hand.session, now.mono_ms), waits=True
        )
        if task is None:
            waiting.found_none(hand.session, now.mono_ms)
            if self.lending is not None:
                self.lending.checker.idle(host, backlog)
            elif not self.stays_home:
                self._hands.look(host, backlog)
            self._rest(hand, LOOK_S)
        else:
            self._idle[host.number].pop(hand.session, None)
            waiting.found(hand.session)
            backlog.promised.add(task)
            self.world.after(round(pause_s * 1_000_000), self._claim, hand, task, backlog)
        if (idle := waiting.count(now.mono_ms)) != host.running.machines.beats.idle:
            self.world.tell(host, Idle(idle))

    def _offers(self, host: Host) -> Offers:
        backlog, beats = self.backlog(host), host.running.machines.beats
        far = {name: WAN_MS.get(frozenset((host.region, name)), 0.0) for name in self.tasks}
        offers = Offers(beats, backlog, host.now, self.random, far=far)
        if self.stays_home:
            offers.wanted = lambda task: not offers.is_elsewhere(task)
        elif self.lending is not None:
            offers.wanted = partial(may_claim, host)
        return offers

    def _claim(self, hand: Hand, task: WorknodeId, backlog: Backlog) -> None:
        backlog.promised.discard(task)
        host = hand.host
        if not host.is_up or not self._may_claim(host, task):
            self._plan(hand, 0)
            return
        hand.task, hand.is_confirming = task, False
        holder = host.running.replica.store.course(task).holder
        write = ClaimTask(task, LEASE_MS, None if holder is None else holder.at)
        request = self.world.submit(host, write, session=hand.session)
        if request is None:
            self._rest(hand, LOOK_S)
        else:
            self._asked[host.number, request] = hand

    def _may_claim(self, host: Host, task: WorknodeId) -> bool:
        """Whether the task is still unclaimed, as far as the host knows."""
        store = host.running.replica.store
        if store.course(task).holder is not None:
            return is_silent(host.running.machines.beats, store, task)
        return self.backlog(host).waits(task, host.now.wall_ms) is None

    def answered(self, host: Host, reply: Reply) -> None:
        if (hand := self._asked.pop((host.number, reply.request), None)) is None:
            return
        if hand.is_confirming:
            hand.is_confirming = False
            self.world.after(0, self._begin, hand)
        else:
            hand.is_confirming, request = True, host.next_request()
            self._asked[host.number, request] = hand
            self.world.after(0, self._confirm, host, request)

    def _confirm(self, host: Host, request: int) -> None:
        if (host.number, request) in self._asked:
            self.world.tell(host, Confirm(request))

    def died(self, host: Host, *, survived: bool) -> None:  # noqa: ARG002 - as declared
        for number, request in [key for key in self._asked if key[0] == host.number]:
            self._rest(self._asked.pop((number, request)), LOOK_S)

    # -- working --------------------------------------------------------------------------------

    def _holds(self, hand: Hand) -> bool:
        assert hand.task is not None, "it has requested a task"
        if not hand.host.is_up:
            return False
        store = hand.host.running.replica.store
        holder = store.course(hand.task).holder
        return (
            holder is not None
            and store.order(dot_entry(holder.at))[0] == hand.host.signer.public
            and holder.session == session_id(hand.session)
        )

    def _begin(self, hand: Hand) -> None:
        assert hand.task is not None, "it has requested a task"
        if self._holds(hand):
            self.starts.begin(hand.host, hand.task)
            work_s = self.work_s * self.random.uniform(0.8, 1.2)
            self.world.after(round(work_s * 1_000_000), self._end, hand)
            self._report(hand, hand.task, 1)
        else:
            self.lost.lose(left=sum(self.tasks.values()) - len(self._finished))
            self._plan(hand, 0)

    def _report(self, hand: Hand, task: WorknodeId, percent: int) -> None:
        if self.fresh is None or hand.task != task or percent > 100 or not self._holds(hand):
            return
        if percent > 1:
            self.fresh.expect(hand.host, task, percent - 1)
        write = SetRegister(task, *PROGRESS, percent)
        self.world.submit(hand.host, write, level=SOFT, session=hand.session)
        self.world.after(round(REPORT_S * 1_000_000), self._report, hand, task, percent + 1)

    def _end(self, hand: Hand) -> None:
        if self._holds(hand):
            assert hand.task is not None, "it holds a task"
            self.world.submit(hand.host, FinishTask(hand.task, ok=True), session=hand.session)
            if hand.task not in self._finished:
                self._finished.add(hand.task)
                where = self.backlog(hand.host).region(hand.task)
                self.done[hand.host.region, where] += 1
                self.ended_s = self.world.now_s
        self._plan(hand, 0)
