"""
Nights of agents in a mesh that prunes daily, with a day of half a minute.

Two coordinators fan out in each way, and then wait: one stays open, and the other fails. Each goes
on only after two prunings that would have removed its results. Beside them, `orders` wait for
messages and sleep.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import trio

import mesh
from mesh.api.socket.client import NodeError
from mesh.features.pruning import service
from mesh.worknode.syntax.text import id_bytes
from tests.nights.seams import replacing
from tests.nights.swarm.agents import AgentsNight
from tests.nights.swarm.orders import TIMEOUTS_S, Orders

KEPT = "an open or failed task keeps what it has created"
PRUNED = "the daily pruning removes what nothing needs"
FINISHED = "a coordinator finishes once it may"

_DAY_MS, _PERIOD = 30_000, "10s"
_PRUNINGS = 2
#: Longer than all faults together.
_WAIT_S_MAX = 2_500
#: The night's other workers lack it.
_SKILL = "research"
_NAMES = ("open", "failed")


class Researcher(NamedTuple):
    name: str
    machine: int


class PrunedNight(AgentsNight):
    COMMAND = "python -m tests.nights --pruned"
    SKILLS = ()

    def __init__(self, seed, folder, kinds=None):
        super().__init__(seed, folder, kinds)
        self.may_prune = True
        self.faults_left += len(_NAMES) + len(TIMEOUTS_S)
        self.orders = Orders(self, _SKILL)
        #: The coordinators that have come to their wait, may go on, and have returned.
        self.waiting, self.released, self.returned = set(), set(), set()
        self.generation = 0

    def run(self):
        with replacing(self, [(service, name, _DAY_MS) for name in ("DAY_MS", "RETRY_MS")]):
            return super().run()

    def summary(self):
        return f"{super().summary()}, {self.generation} prunings"

    async def _create_swarms(self):
        keeper = self.machines[0].host
        for title in ("Reports", "Lookups", "Orders"):
            await keeper.do("create", title=title, kind="swarm")
        await super()._create_swarms()
        await keeper.do("prune", older_than=_PERIOD, daily=True, yes=True)
        for number in range(len(self.machines)):
            researcher = Researcher("researcher", number)
            self.clock.nursery.start_soon(self._keep_running, researcher, _research, 0)
        for name in _NAMES:
            self.clock.nursery.start_soon(self._attend, name)
        for name in TIMEOUTS_S:
            self.clock.nursery.start_soon(self.orders.attend, name)

    # -- the person -----------------------------------------------------------------------------

    async def _attend(self, name):
        await self.pause(0, 60)
        task = await self.create(name, _SKILL, under="/Reports", input=f'"{name}"')
        await self.until(partial(self._is_waiting, name), FINISHED, f"{name} has not begun")
        await self.pause(10, 20)
        await self.outlast_prunings(name)
        self.released.add(name)
        self.log("person", f"lets {name} go on, after {self.generation} prunings")
        await self.until(partial(self._has_finished, name, task), FINISHED, f"{name} has not")
        self.faults_left -= 1

    async def outlast_prunings(self, name):
        for number in range(_PRUNINGS):
            chore = await self.create(f"chore {name} {number}", "tidying")
            await self.until(partial(self._is_pruned, chore), PRUNED, f"a chore of {name} stays")

    async def create(self, title, skill, **arguments):
        arguments |= {"title": title, "key": title, "set": [["skills", [skill]]]}
        create = partial(self.machines[0].host.do, "create", **arguments)
        return (await self.until(create, FINISHED, f"{title} cannot be created"))["id"]

    async def until(self, attempt, invariant, detail):
        """Return the first true result of *attempt*, which the keeper's restart may interrupt."""
        with trio.move_on_after(_WAIT_S_MAX):
            while True:
                try:
                    if self.machines[0].host.calls and (result := await attempt()):
                        return result
                except NodeError as error:
                    self.log("person", f"is refused: {error}")
                    self.judge.require(error.code != "usage", invariant, str(error))
                await trio.sleep(5)
        self.violate(invariant, detail)
        return await trio.sleep_forever()

    async def _is_waiting(self, name):
        return name in self.waiting

    async def _is_pruned(self, chore):
        keeper = self.machines[0].host
        node = keeper.calls.node
        if id_bytes(chore) in node.replica.store.pruned_keys:
            self.generation = node.prunings.own.generation
            return True
        if (await keeper.do("show", node=chore))["stage"] != "cancelled":
            await keeper.do("cancel", node=chore)
        return False

    async def _has_finished(self, name, task):
        keeper = self.machines[0].host
        if name not in self.returned and (await keeper.do("show", node=task))["stage"] == "failed":
            await keeper.do("redrive", node=task)
        return name in self.returned


async def _research(night, program, session):
    async with trio.open_nursery() as nursery:
        for under, handler in (("/Reports", _coordinate), ("/Lookups", _look_up)):
            handle = partial(handler, night, program, session)
            nursery.start_soon(partial(session.serve, handle, under=under, skills=[_SKILL], jobs=2))
        handle = partial(night.orders.handle, program)
        options = {"under": "/Orders", "skills": [_SKILL], "jobs": 2, "replay": True}
        nursery.start_soon(partial(session.serve, handle, **options))
        nursery.start_soon(night.orders.deliver, program, session)


async def _look_up(night, program, _, task):
    name, what = task.input
    night.step(f"a lookup for {name}", program.process)
    await trio.sleep(1)
    if what == "missing" and name not in night.released:
        night.waiting.add(name)
        raise mesh.Fail("not yet")
    return what


async def _coordinate(night, program, session, task):
    name, options = task.input, {"under": "/Lookups", "set": {"skills": [_SKILL]}}
    night.log(program.process.name, f"coordinates {name}")
    try:
        single = await session.create("one", key=f"one {name}", input=[name, "one"], **options)
        found = [await session.result(single)]
        batch = session.map([[name, "two"], [name, "three"]], key=name, **options)
        found += sorted([done.result async for done in batch])
        last = "missing" if name == "failed" else "five"
        found += await task.map("rest", [[name, "four"], [name, last]], **options)
    except (mesh.Pruned, mesh.NotFound) as error:
        # The task has ended if a run on the other side of a partition has returned.
        night.judge.require(name in night.returned, KEPT, f"{name} meets {error!r}")
        raise mesh.Fail(str(error)) from error
    except mesh.TaskFailed as error:
        raise mesh.Fail(str(error)) from error
    night.judge.require(found == ["one", "three", "two", "four", last], KEPT, f"it gets {found}")
    if name not in night.released:
        night.waiting.add(name)
        raise mesh.Snooze(40)
    if not program.process.is_dead:
        night.returned.add(name)
