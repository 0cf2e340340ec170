"""
The orders of a night with daily prunings: tasks that receive a webhook's events, and sleep.

Each event is delivered to one or more machines, whatever their state. The first may come before its
task has begun, and the last comes only after two prunings.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial

import trio

import mesh

READ = "a task reads each of its messages once"
SLEPT = "no sleep ends early"
WOKEN = "a waiting task runs when its wait has ended, and not in a loop"

#: Each order, with the timeout of its `receive`.
TIMEOUTS_S = {"patient": None, "hasty": 45}
_EVENTS = [f"event {number}" for number in range(5)]
_SLEEP_S = 15
#: The runs of an order besides those after a timeout: two for each event, on each side of a
#: partition, and some for the faults.
_RUNS_MAX = 50


class Orders:
    def __init__(self, night, skill):
        self._night = night
        self._skill = skill
        #: By the name of a machine: the deliveries that no node has yet accepted there.
        self._due = defaultdict(list)
        self._runs = Counter()
        self._timeouts = Counter()
        self.returned = set()

    async def attend(self, name):
        night = self._night
        await night.pause(0, 60)
        task = await night.create(name, self._skill, under="/Orders", input=f'"{name}"')
        for event in _EVENTS:
            if event == _EVENTS[-1]:
                await night.outlast_prunings(name)
            count = night.random.randint(1, len(night.machines))
            for machine in night.random.sample(night.machines, count):
                self._due[machine.name].append((name, task, event))
            await night.pause(0, 60)
        await night.until(partial(self._has_returned, name), WOKEN, f"{name} has not finished")
        night.faults_left -= 1

    async def _has_returned(self, name):
        return name in self.returned

    async def deliver(self, program, session):
        """Be one machine's web server. The provider repeats a delivery until it has an answer."""
        due = self._due[program.process.machine.name]
        while True:
            await trio.sleep(2)
            for delivery in list(due):
                name, task, event = delivery
                # This node may not have the task yet, or no longer.
                with suppress(mesh.NotFound, mesh.Precondition):
                    is_new = await session.send(task, event, key=event)
                    self._night.step(f"the delivery of {event} to {name}", program.process)
                    if not program.process.is_dead:
                        self._night.log(program.process.name, f"{name} gets {event}: {is_new=}")
                        due.remove(delivery)

    async def handle(self, program, task):
        night = self._night
        name = task.input
        night.log(program.process.name, f"runs {name}")
        self._runs[name] += 1
        is_in_a_loop = self._runs[name] > _RUNS_MAX + len(night.machines) * self._timeouts[name]
        night.judge.require(not is_in_a_loop, WOKEN, f"{name} has run {self._runs[name]} times")
        events = []
        timeouts = 0
        while len(events) < len(_EVENTS):
            event = await task.receive(timeout=TIMEOUTS_S[name])
            if event is None:
                timeouts += 1
                self._timeouts[name] = max(self._timeouts[name], timeouts)
                continue
            night.judge.require(event not in events, READ, f"{name} gets {event} after {events}")
            events.append(event)
            night.step(f"{name} has read {event}", program.process)
            began_s = await task.step(f"book {event}", night.clock.now)
            await task.sleep(_SLEEP_S)
            slept_s = night.clock.now() - began_s
            night.judge.require(slept_s > _SLEEP_S - 0.01, SLEPT, f"{name} has slept {slept_s} s")
        if not program.process.is_dead:
            self.returned.add(name)
