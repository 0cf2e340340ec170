"""
A model state machine of task claims for Raft tests, and simulated agents that use it.

Each agent records when it made a request, and when and how it was answered. Each claim has a unique
number, so that two holders of one task cannot be confused.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import define, frozen

from mesh.consensus import NotLeader

if TYPE_CHECKING:
    from tests.mesh.consensus.world import Machine, World


@frozen
class Act:
    """A command to claim, release or read a task. Holder 0 means unclaimed."""

    kind: str
    task: int
    number: int


def step(holder: int, act: Act) -> tuple[int, object]:
    """Apply a command to one task, and return the new holder and the response."""
    match act.kind:
        case "claim":
            holder = holder or act.number
            return holder, holder
        case "release":
            return (0, True) if holder == act.number else (holder, False)
        case _:
            return holder, holder


class Tasks:
    """The model state machine: the holder of each task."""

    def __init__(self, holders: dict[int, int] | None = None) -> None:
        self.holders = holders or {}

    def apply(self, command: bytes) -> object:
        if not command:
            return None
        _, kind, task, number = command.decode().split()
        holder, answer = step(self.holders.get(int(task), 0), Act(kind, int(task), int(number)))
        self.holders[int(task)] = holder
        return answer

    def encode(self) -> bytes:
        return " ".join(f"{t}:{h}" for t, h in sorted(self.holders.items()) if h).encode()

    @classmethod
    def decode(cls, state: bytes) -> Tasks:
        pairs = (pair.split(":") for pair in state.decode().split())
        return cls({int(task): int(holder) for task, holder in pairs})


@define
class Call:
    """A command with its request and response times. No response means unknown outcome."""

    act: Act
    asked: int
    answered: int | None = None
    answer: object = None
    is_void: bool = False


class Agents:
    """Simulated agents that claim tasks through any voter, and release them again."""

    PATIENCE = 300_000

    def __init__(self, world: World, *, agents: int, tasks: int, pause: int) -> None:
        self.world = world
        self.calls: list[Call] = []
        self.is_working = True
        self._tasks = tasks
        self._pause = pause
        for _ in range(agents):
            world.after(world.random.randrange(pause), lambda: self._choose(None))

    def _choose(self, held: Act | None) -> None:
        if not self.is_working:
            return
        random = self.world.random
        if held is not None:
            act = Act("release", held.task, held.number)
        else:
            kind = random.choice(("claim", "claim", "read"))
            act = Act(kind, random.randrange(self._tasks), len(self.calls) + 1)
        machines = self.world.machines
        # Prefer nodes that consider themselves leaders, including stale ones.
        leading = [m for m in machines if m.raft is not None and m.raft.is_leader]
        machine = random.choice(random.choice((machines, leading or machines)))
        if machine.raft is None or machine.asleep_until > self.world.now:
            self._later(held)
            return
        call = Call(act, self.world.now)
        try:
            self._ask(machine, call)
        except NotLeader as error:
            others = [m for m in self.world.machines if m.key == error.leader and m.raft]
            try:
                self._ask(others[0], call)
            except (NotLeader, IndexError):
                self._later(held)
                return
        self.calls.append(call)
        self.world.after(self.PATIENCE, lambda: self._give_up(call))

    def _later(self, held: Act | None) -> None:
        delay = int(self.world.random.expovariate(1 / self._pause)) + 1
        self.world.after(delay, lambda: self._choose(held))

    def _ask(self, machine: Machine, call: Call) -> None:
        raft, now = machine.raft, self.world.clock(machine)
        assert raft is not None
        command = f"{len(self.calls)} {call.act.kind} {call.act.task} {call.act.number}"
        index, effects = raft.propose(command.encode(), now)
        machine.waiting[index] = command.encode(), lambda answer: self._answer(call, answer)
        self.world.do(machine, lambda _raft, _now: effects)

    def _answer(self, call: Call, answer: object) -> None:
        if call.answered is not None:
            return
        call.answered, call.answer = self.world.now, answer
        call.is_void = answer == "not decided"
        got = call.act.kind == "claim" and answer == call.act.number
        self._later(call.act if got else None)

    def _give_up(self, call: Call) -> None:
        if call.answered is None:
            # It may still commit, so the outcome stays unknown.
            call.answered = -1
            self._later(None)
