"""What a night runs on: machines, their nodes and processes, a clock, and a trace."""

from __future__ import annotations

import traceback
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from random import Random

import trio
import trio.testing
from attrs import define, field

from mesh.core.sessions import Process
from tests.nights.nodes import Network
from tests.nights.virtual import VirtualClock, VirtualProcess

#: Above every real process id.
_FIRST_PID = 5_000_000
#: How long a command may take to exit after a signal. A hung git step runs to its time limit.
EXIT_S_MAX = 300


class Violation(AssertionError):
    """An invariant is broken. The message has the trace."""


@define(eq=False)
class Machine:
    """
    Attributes:
        ills: For each illness, how many faults are causing it.
        busy: The checks that are running on it, and the git commands that hang.
        steps_left: Its commands are killed after this many more steps, and `struck` is set.
        power: Held by the fault that has stopped its node.
    """

    name: str
    clone: Path
    cache: Path
    host: object = None
    ills: Counter = field(factory=Counter)
    processes: list = field(factory=list)
    busy: int = 0
    steps_left: int = 0
    struck: trio.Event | None = None
    power: trio.Lock = field(factory=trio.Lock)

    async def be_busy(self, duration_s):
        self.busy += 1
        try:
            await trio.sleep(duration_s)
        finally:
            self.busy -= 1

    @contextmanager
    def held_down(self):
        """Keep commands that have ended from being started again."""
        self.ills["down"] += 1
        yield
        self.ills["down"] -= 1


class World:
    """
    A subclass draws `machines` and `faults`, and has a `judge` whose event `all_ended` is set once
    no work is left. Its `_main` runs from the evening to the morning.
    """

    def __init__(self, seed, folder):
        self.seed, self.folder, self.random = seed, folder.resolve(), Random(seed)
        self._time = trio.testing.MockClock(autojump_threshold=0)
        self.clock, self.network = VirtualClock(self._time, self._on_crash), Network()
        #: All processes that have ever run, by pid.
        self.processes = {}
        self.trace, self.violation, self.faults_left = [], None, 0

    def _live(self):
        try:
            trio.run(self._with_nodes, clock=self._time)
        finally:
            self.clock.close()
        if self.violation is not None:
            again = f"Repeat it: python -m tests.nights {self.seed}"
            raise Violation("\n".join((self.violation, "", *self.trace, "", again)))
        return self

    async def _with_nodes(self):
        async with trio.open_nursery() as nursery:
            self.clock.nursery = nursery
            homes = {machine.name: machine.clone.with_name("home") for machine in self.machines}
            await self.network.start(nursery, homes)
            for machine in self.machines:
                machine.host = self.network.hosts[machine.name]
            await self._main(nursery)
            nursery.cancel_scope.cancel()

    # -- processes ------------------------------------------------------------------------------

    def new_process(self, name, machine, environment):
        pid, is_troubled = _FIRST_PID + len(self.processes), bool(self.faults_left)
        process = VirtualProcess(name, Process(pid, "1"), machine, environment, is_troubled)
        self.processes[pid] = process
        machine.processes.append(process)
        return process

    def _on_crash(self, process, error):
        self.violate(
            "no thread dies", f"{process.name}: {''.join(traceback.format_exception(error))}"
        )

    def step(self, name, process=None):
        """Note that a process, by default the running one, has done something that others see."""
        process = process or self.clock.process
        machine = process.machine
        machine.steps_left -= 1
        if machine.steps_left == 0:
            self.log(process.name, f"has got as far as: {name}")
            self.clock.in_loop(self.kill, machine)

    def kill(self, machine):
        machine.struck.set()
        for process in machine.processes:
            if not process.is_dead:
                self.log(process.name, "is killed")
                process.kill()

    async def terminate(self, machine):
        """Send each command a termination signal, and wait for it to exit."""
        for process in list(machine.processes):
            self.log(process.name, "gets a signal")
            process.stopping.set() if process.stopping else process.kill()
            with trio.move_on_after(EXIT_S_MAX):
                await process.ended.wait()
            if not process.is_dead:
                self.violate("a command exits after a signal", process.name)

    async def _strike(self, at_s, kind, fault, duration_s):
        await self.while_there_is_work(at_s)
        if not self.judge.all_ended.is_set():
            machine = self.random.choice(self.machines)
            self.log("FAULT", f"{kind} begins ({machine.name}, {duration_s} s)")
            await fault(self, machine, duration_s)
            self.log("FAULT", f"{kind} is over")
        self.faults_left -= 1

    # -- for the other parts --------------------------------------------------------------------

    async def pause(self, least_s, most_s):
        await trio.sleep(self.random.uniform(least_s, most_s))

    async def while_there_is_work(self, duration_s):
        with trio.move_on_after(duration_s):
            await self.judge.all_ended.wait()

    def log(self, who, text):
        if self.violation is None:
            self.trace.append(f"{self.clock.now():8.2f} {who:<7} {text}".rstrip())

    def violate(self, invariant, detail):
        """End the night, because *invariant* does not hold."""
        if self.violation is None:
            self.log("BROKEN", f"{invariant}: {detail}")
            self.violation = self.trace[-1].partition("BROKEN")[2].strip()
            self.clock.in_loop(self.clock.nursery.cancel_scope.cancel)
