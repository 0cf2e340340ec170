"""One random Raft history: agents claim tasks under faults, then the results are checked."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import patch

from attrs import frozen

from mesh.consensus import log
from tests.mesh.consensus.claims import Agents, Call
from tests.mesh.consensus.linearizability import violations
from tests.mesh.consensus.world import MS, Conditions, Machine, World

FAULTS_MS = 8_000
#: Time without faults in which a leader must be elected and all logs must converge.
RECOVERY_MS = 8_000


@frozen
class Result:
    """Statistics of one random history."""

    decided: int
    answered: int
    terms: int
    strikes: dict[str, int]


class FaultInjector:
    """Injects random faults into the voters, one after another."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: A majority of the disks must survive.
        self._spare = (len(world.machines) - 1) // 2
        self.faults: dict[str, int] = {}
        self.is_over = False
        #: Some bugs appear only if a fault has time to take effect.
        self._pause = world.random.choice((400, 1000, 2000)) * MS
        self._kinds: dict[str, Callable[[Machine], None]] = {
            "crash": self._crash,
            "crash of the leader": lambda _: self._crash(self._leader()),
            "partition": self._partition,
            "the leader alone": lambda _: self._isolate(self._leader()),
            "one way only": lambda machine: self._cut(machine, both=False),
            "asleep": self._suspend,
            "a clock": self._set_clock_rate,
            "the leader asleep": lambda _: self._suspend(self._leader()),
            "disk lost": self._lose,
            "handed over": self._hand_over,
            "other weather": self._change_conditions,
            "all crash": self._crash_all,
        }
        self._schedule()

    def _schedule(self) -> None:
        self._world.after(int(self._world.random.expovariate(1 / self._pause)), self._inject)

    def _inject(self) -> None:
        if self.is_over:
            return
        random = self._world.random
        kind = random.choice(list(self._kinds))
        self.faults[kind] = self.faults.get(kind, 0) + 1
        self._kinds[kind](random.choice(self._world.machines))
        self._schedule()

    def _leader(self) -> Machine:
        machines = self._world.machines
        leading = [m for m in machines if m.raft is not None and m.raft.is_leader]
        return self._world.random.choice(leading or machines)

    def _fault_duration(self) -> int:
        return self._world.random.randrange(2500 * MS)

    def _crash(self, machine: Machine) -> None:
        self._world.crash(machine)
        self._world.after(self._fault_duration(), lambda: self._start(machine))

    def _start(self, machine: Machine) -> None:
        if machine in self._world.machines:
            self._world.start(machine)

    def _crash_all(self, _machine: Machine) -> None:
        for machine in self._world.machines:
            self._crash(machine)

    def _partition(self, _machine: Machine) -> None:
        keys = [machine.key for machine in self._world.machines]
        some = {key for key in keys if self._world.random.random() < 0.5}
        cuts = {(a, b) for a in keys for b in keys if (a in some) != (b in some)}
        self._cut_off(cuts)

    def _isolate(self, machine: Machine) -> None:
        """Isolate a voter. With a slow clock, it keeps acting as the leader for a while."""
        self._cut(machine, both=True)
        self._world.set_clock_rate(machine, self._world.random.choice((1, 0.2)))

    def _cut(self, machine: Machine, *, both: bool) -> None:
        others = [m.key for m in self._world.machines if m is not machine]
        out = {(machine.key, other) for other in others}
        back = {(other, machine.key) for other in others}
        self._cut_off(out | back if both else self._world.random.choice((out, back)))

    def _cut_off(self, cuts: set[tuple[bytes, bytes]]) -> None:
        self._world.cuts |= cuts
        self._world.after(self._fault_duration(), lambda: self._world.cuts.difference_update(cuts))

    def _suspend(self, machine: Machine) -> None:
        """Suspend a machine. Its monotonic clock may stop, as on Linux, or keep running."""
        machine.asleep_until = self._world.now + self._fault_duration()
        if self._world.random.random() < 0.5:
            self._world.set_clock_rate(machine, 0)
            self._world.at(machine.asleep_until, lambda: self._world.set_clock_rate(machine, 1))

    def _set_clock_rate(self, machine: Machine) -> None:
        self._world.set_clock_rate(
            machine, self._world.random.choice((0.3, 0.7, 0.9, 1, 1.1, 1.5, 3))
        )

    def _lose(self, machine: Machine) -> None:
        if self._spare:
            self._spare -= 1
            self._world.lose(machine)

    def _hand_over(self, machine: Machine) -> None:
        leader = self._leader()
        raft = leader.raft
        if raft is not None and raft.is_leader and raft._transfer is None:
            successors = [node for node in raft.voters if node != leader.key]
            if successors:
                heir = self._world.random.choice(successors)
                self._world.do(leader, lambda raft, now: raft.transfer_leadership(heir, now))

    def _change_conditions(self, _machine: Machine) -> None:
        self._world.conditions = Conditions.draw(self._world.random)


def run(seed: int) -> Result:
    """
    Run one random history and check Raft's invariants and linearizability.

    An AssertionError names the violated invariant, the time and the seed.
    """
    # The retention limit decides whether lagging followers get entries or a snapshot.
    behind = (0, 500, log.RETAINED_BYTES_MAX)[seed % 3]
    with patch.object(log, "RETAINED_BYTES_MAX", behind):
        return _run(World(seed, voters=5 if seed % 4 == 0 else 3), seed)


def _run(world: World, seed: int) -> Result:
    agents = Agents(world, agents=6, tasks=4, pause=40 * MS)
    injector = FaultInjector(world)
    try:
        world.run(FAULTS_MS * MS)
        injector.is_over = True
        _recover(world, agents)
        _check_history(world, agents.calls)
    except AssertionError as error:
        raise AssertionError(f"seed {seed}, {world.now / MS:.1f} ms: {error}") from error
    return Result(
        decided=len(world.invariants.decisions),
        answered=sum((call.answered or -1) >= 0 for call in agents.calls),
        terms=len(world.invariants.leaders),
        strikes=injector.faults,
    )


def _recover(world: World, agents: Agents) -> None:
    """Remove all faults, and check that every voter commits the outstanding requests."""
    world.cuts.clear()
    world.conditions = Conditions(loss=0, duplication=0, delay=MS, straggling=0, fsync=MS)
    for machine in world.machines:
        machine.asleep_until = 0
        world.set_clock_rate(machine, 1)
        world.start(machine)
    world.run((FAULTS_MS + RECOVERY_MS // 2) * MS)
    agents.is_working = False
    asked = len(agents.calls)
    world.run((FAULTS_MS + RECOVERY_MS) * MS)
    assert len({machine.applied for machine in world.machines}) == 1, (
        "a voter is missing committed entries"
    )
    assert len({machine.tasks.encode() for machine in world.machines}) == 1
    last = agents.calls[asked - 5 :]
    assert all((call.answered or -1) >= 0 for call in last), "calls got no response after recovery"


def _check_history(world: World, calls: list[Call]) -> None:
    decided = {entry.command for entry in world.invariants.decisions.values()}
    for number, call in enumerate(calls):
        command = f"{number} {call.command.kind} {call.command.task} {call.command.number}".encode()
        assert not (call.is_void and command in decided), f"{call} was committed unexpectedly"
    for task in violations(calls):
        lines = "\n".join(map(str, sorted(task, key=lambda call: call.requested)))
        raise AssertionError(f"history is not linearizable:\n{lines}")
