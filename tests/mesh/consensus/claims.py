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
class Command:
    """A command to claim, release or read a task. Holder 0 means unclaimed."""

    kind: str
    task: int
    number: int


def step(holder: int, command: Command) -> tuple[int, object]:
    """Apply a command to one task, and return the new holder and the response."""
    match command.kind:
        case "claim":
            holder = holder or command.number
            return holder, holder
        case "release":
            return (0, True) if holder == command.number else (holder, False)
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
        holder, answer = step(self.holders.get(int(task), 0), Command(kind, int(task), int(number)))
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

    command: Command
    requested: int
    answered: int | None = None
    answer: object = None
    is_void: bool = False


class Agents:
    """Simulated agents that claim tasks through any voter, and release them again."""

    TIMEOUT_MS = 300_000

    def __init__(self, world: World, *, agents: int, tasks: int, pause: int) -> None:
        self.world = world
        self.calls: list[Call] = []
        self.is_working = True
        self._tasks = tasks
        self._pause = pause
        for _ in range(agents):
            world.after(world.random.randrange(pause), lambda: self._choose(None))

    def _choose(self, held: Command | None) -> None:
        if not self.is_working:
            return
        random = self.world.random
        if held is not None:
            command = Command("release", held.task, held.number)
        else:
            kind = random.choice(("claim", "claim", "read"))
            command = Command(kind, random.randrange(self._tasks), len(self.calls) + 1)
        machines = self.world.machines
        # Prefer nodes that consider themselves leaders, including stale ones.
        leading = [m for m in machines if m.raft is not None and m.raft.is_leader]
        machine = random.choice(random.choice((machines, leading or machines)))
        if machine.raft is None or machine.asleep_until > self.world.now:
            self._schedule(held)
            return
        call = Call(command, self.world.now)
        try:
            self._request(machine, call)
        except NotLeader as error:
            others = [m for m in self.world.machines if m.key == error.leader and m.raft]
            try:
                self._request(others[0], call)
            except NotLeader, IndexError:
                self._schedule(held)
                return
        self.calls.append(call)
        self.world.after(self.TIMEOUT_MS, lambda: self._time_out(call))

    def _schedule(self, held: Command | None) -> None:
        delay = int(self.world.random.expovariate(1 / self._pause)) + 1
        self.world.after(delay, lambda: self._choose(held))

    def _request(self, machine: Machine, call: Call) -> None:
        raft, now = machine.raft, self.world.clock(machine)
        assert raft is not None
        command = f"{len(self.calls)} {call.command.kind} {call.command.task} {call.command.number}"
        index, effects = raft.propose(command.encode(), now)
        machine.waiting[index] = command.encode(), lambda answer: self._respond(call, answer)
        self.world.do(machine, lambda _raft, _now: effects)

    def _respond(self, call: Call, answer: object) -> None:
        if call.answered is not None:
            return
        call.answered, call.answer = self.world.now, answer
        call.is_void = answer == "not decided"
        got = call.command.kind == "claim" and answer == call.command.number
        self._schedule(call.command if got else None)

    def _time_out(self, call: Call) -> None:
        if call.answered is None:
            # It may still commit, so the outcome stays unknown.
            call.answered = -1
            self._schedule(None)
