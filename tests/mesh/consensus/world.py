"""
A Raft simulator in virtual time, with fault injection and invariant checks.

Effects run in order, and persisting takes time. A machine that crashes in between loses the
unpersisted state and does not send the messages that would have followed.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random

from attrs import define, field, frozen

from mesh.consensus import (
    Committed,
    Effect,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    Raft,
    Restored,
    Saved,
    SendMessage,
)
from tests.mesh.consensus.claims import Tasks
from tests.mesh.consensus.group import Disk, initial_state
from tests.mesh.consensus.invariants import Invariants

MS = 1000
#: Entries between two snapshots.
COMPACTED_AFTER = 25


@frozen
class Conditions:
    """The network and disk conditions of one history. Times are in µs."""

    loss: float
    duplication: float
    delay: int
    straggling: float
    fsync: int

    @classmethod
    def draw(cls, random: Random) -> Conditions:
        return cls(
            loss=random.choice((0, 0, 0.02, 0.2)),
            duplication=random.choice((0, 0.02, 0.2)),
            delay=random.choice((300, 2 * MS, 20 * MS)),
            straggling=random.choice((0, 0.01, 0.1)),
            fsync=random.choice((100, 2 * MS, 15 * MS)),
        )


@define(eq=False)
class Machine:
    """A simulated voter. It keeps its key for as long as it keeps its disk."""

    key: bytes
    disk: Disk
    #: The clock's reading at `set_at`, and its rate since then.
    clock_ms: float
    set_at: int
    rate: float = 1
    raft: Raft | None = None
    tasks: Tasks = field(factory=Tasks)
    applied: int = 0
    #: Effects that wait for the disk.
    queue: deque[Effect] = field(factory=deque)
    is_persisting: bool = False
    #: Incremented by each crash, which cancels pending callbacks.
    incarnation: int = 0
    wakes_at: int | None = None
    #: The end of a suspension, as of a laptop with its lid closed.
    asleep_until: int = 0
    #: Callbacks that wait for an index to commit.
    waiting: dict[int, tuple[bytes, Callable[[object], None]]] = field(factory=dict)


class World:
    """The simulated voters, their network and the virtual clock."""

    def __init__(self, seed: int, *, voters: int = 3) -> None:
        self.random = Random(seed)
        self.now = 0
        self.conditions = Conditions.draw(self.random)
        self.invariants = Invariants()
        self.machines: list[Machine] = []
        #: (sender, receiver) pairs whose messages are dropped.
        self.cuts: set[tuple[bytes, bytes]] = set()
        self._heap: list[tuple[int, int, Callable[[], None]]] = []
        self._count = 0
        self._created = 0
        keys = [self.new_key() for _ in range(voters)]
        for key in keys:
            self.add(key, initial_state(*keys))

    # Time

    def at(self, when: int, action: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._heap, (when, self._count, action))

    def after(self, delay: int, action: Callable[[], None]) -> None:
        self.at(self.now + delay, action)

    def run(self, until: int) -> None:
        while self._heap and self._heap[0][0] <= until:
            self.now, _, action = heapq.heappop(self._heap)
            action()
        self.now = until

    def clock(self, machine: Machine) -> int:
        return int(machine.clock_ms + (self.now - machine.set_at) * machine.rate / MS)

    def set_clock_rate(self, machine: Machine, rate: float) -> None:
        """Set the rate of a machine's clock. A rate of 0 stops it."""
        machine.clock_ms += (self.now - machine.set_at) * machine.rate / MS
        machine.set_at, machine.rate = self.now, rate
        machine.wakes_at = None
        self._wake_later(machine)

    # Machines

    def new_key(self) -> bytes:
        self._created += 1
        return b"n%d" % self._created

    def add(self, key: bytes, saved: Saved) -> Machine:
        machine = Machine(key, Disk(saved), self.random.randrange(100_000), self.now)
        self.machines.append(machine)
        self.start(machine)
        return machine

    def start(self, machine: Machine) -> None:
        """Start a machine from its stored state."""
        if machine.raft is not None:
            return
        saved = machine.disk.saved
        machine.tasks = Tasks.decode(saved.snapshot.state)
        machine.applied = saved.snapshot.index
        random = Random(self.random.random())
        machine.raft = Raft.load(machine.key, saved, random, self.clock(machine))
        machine.wakes_at = None
        self._wake_later(machine)

    def crash(self, machine: Machine) -> None:
        """Crash a machine. Only its disk survives, with or without the write in progress."""
        if machine.is_persisting and self.random.random() < 0.5:
            self._persist(machine, machine.queue[0])
        machine.raft = None
        machine.incarnation += 1
        machine.queue.clear()
        machine.is_persisting = False
        machine.waiting.clear()

    def lose(self, machine: Machine) -> None:
        """Destroy a machine and its disk. A replacement would have a new key and no vote."""
        self.crash(machine)
        self.machines.remove(machine)

    def do(self, machine: Machine, step: Callable[[Raft, int], list[Effect]]) -> None:
        """Let a running machine take one step."""
        if machine.raft is None:
            return
        effects = step(machine.raft, self.clock(machine))
        self.invariants.check_step(machine.key, machine.raft)
        machine.queue += effects
        self._work(machine)
        self._wake_later(machine)

    def _wake_later(self, machine: Machine) -> None:
        if machine.raft is None or machine.raft.deadline is None or machine.rate == 0:
            return
        left = machine.raft.deadline - machine.clock_ms
        due = machine.set_at + int(left * MS / machine.rate) + 1
        due = max(due, self.now + 1, machine.asleep_until)
        if machine.wakes_at is not None and machine.wakes_at <= due:
            return
        machine.wakes_at, life = due, machine.incarnation

        def wake() -> None:
            if machine.incarnation == life and machine.wakes_at == due:
                machine.wakes_at = None
                if machine.asleep_until > self.now:
                    self._wake_later(machine)
                else:
                    self.do(machine, lambda raft, now: raft.tick(now))

        self.at(due, wake)

    # Effects

    def _work(self, machine: Machine) -> None:
        while machine.queue and not machine.is_persisting:
            effect = machine.queue[0]
            if isinstance(effect, PersistVote | PersistLog | PersistSnapshot):
                machine.is_persisting, life = True, machine.incarnation
                takes = 1 + int(self.random.expovariate(1 / self.conditions.fsync))
                self.after(takes, partial(self._persisted, machine, life))
                return
            machine.queue.popleft()
            self._execute(machine, effect)

    def _persisted(self, machine: Machine, life: int) -> None:
        if machine.incarnation == life:
            self._persist(machine, machine.queue.popleft())
            machine.is_persisting = False
            self._work(machine)

    def _persist(self, machine: Machine, effect: Effect) -> None:
        machine.disk.persist(effect)
        self.invariants.check_persisted(machine.disk.saved, effect)

    def _execute(self, machine: Machine, effect: Effect) -> None:
        match effect:
            case SendMessage():
                self._transmit(machine.key, effect)
            case Committed(entry):
                assert entry.index == machine.applied + 1, "each once, and in order"
                machine.applied = entry.index
                result = machine.tasks.apply(entry.command)
                leading = [m.raft for m in self.machines if m.raft is not None and m.raft.is_leader]
                assert machine.raft is not None
                self.invariants.check_committed(
                    entry, machine.raft.term, machine.tasks.encode(), leading
                )
                command, answer = machine.waiting.pop(entry.index, (b"", None))
                if answer is not None:
                    answer(result if command == entry.command else "not decided")
                self._compact(machine)
            case Restored(snapshot):
                machine.tasks = Tasks.decode(snapshot.state)
                machine.applied = snapshot.index
                self.invariants.check_restored(snapshot)
                # The outcome of these requests is no longer known here.
                for index in [i for i in machine.waiting if i <= snapshot.index]:
                    del machine.waiting[index]

    def _compact(self, machine: Machine) -> None:
        if machine.applied - machine.disk.saved.snapshot.index >= COMPACTED_AFTER:
            index, state = machine.applied, machine.tasks.encode()
            assert machine.raft is not None
            machine.queue += machine.raft.compact(index, state)

    def _transmit(self, sender: bytes, tell: SendMessage) -> None:
        conditions, random = self.conditions, self.random
        copies = 2 if random.random() < conditions.duplication else 1
        for _ in range(copies):
            if random.random() < conditions.loss:
                continue
            delay = int(conditions.delay * random.uniform(0.5, 1.5))
            if random.random() < conditions.straggling:
                delay += random.randrange(1500 * MS)
            self.after(delay, lambda: self._arrive(sender, tell))

    def _arrive(self, sender: bytes, tell: SendMessage) -> None:
        machine = next((m for m in self.machines if m.key == tell.to), None)
        if machine is None or (sender, tell.to) in self.cuts:
            return
        if machine.asleep_until > self.now:
            self.at(machine.asleep_until, lambda: self._arrive(sender, tell))
            return
        self.do(machine, lambda raft, now: raft.handle(sender, tell.message, now))
