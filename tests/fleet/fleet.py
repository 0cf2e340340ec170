"""The machines of a fleet, and the ledger that their handlers keep."""

from __future__ import annotations

import contextvars
import math
import os
from collections import defaultdict
from pathlib import Path
from random import Random

import trio
import trio.testing
from attrs import define, field, frozen

import mesh
from mesh.api import own_node
from mesh.features.runs.claim_reaper import release_claims_of
from mesh.worknode.syntax.text import id_bytes
from tests import waiting
from tests.fleet import seams
from tests.fleet.network import HERE, PORT, REGIONS, Network, Place

#: The shapes of network, and how many machines can be dialled in each. Those of `office` share
#: one public address. Those of `outposts` are in regions, and only their hub listens, so no dial
#: ever fails.
SHAPES = {"lan": math.inf, "regions": math.inf, "hub": 1, "two_hubs": 2, "office": 1, "outposts": 1}
#: All machines start within this time.
_START_S = 5.0


@frozen
class Options:
    shape: str
    nodes: int
    jobs: int = 2
    seed: int = 0
    #: The time from the last join to the first trial.
    settle_s: float = 10.0
    #: Whether the machines that join are ephemeral members.
    is_ephemeral: bool = True
    #: Whether to run only the background services that take part in a claim.
    is_lean: bool = True


@define
class Call:
    """One call of a handler."""

    task: str
    place: Place
    began_s: float
    ended_s: float = math.inf
    is_finished: bool = False


@define(eq=False)
class Machine:
    fleet: Fleet
    number: int
    place: Place
    #: The session on its node, while that runs.
    m: mesh.Node | None = None
    started: trio.Event = field(factory=trio.Event)
    _stopping: trio.Event = field(factory=trio.Event)
    _stopped: trio.Event = field(factory=trio.Event)
    _loop: trio.CancelScope = field(factory=trio.CancelScope)
    _context: contextvars.Context | None = None
    _nursery: trio.Nursery | None = None

    async def run(self):
        HERE.set(self.place)
        self._context = contextvars.copy_context()
        name = f"n{self.number}"
        listens = self.place.is_public or self.fleet.options.shape != "outposts"
        options = {
            "home": self.fleet.folder / name,
            "name": name,
            "region": self.place.region,
            "listen": [(self.place.ip, PORT)] if listens else [],
            "mdns": False,
        }
        node = mesh.join(self.fleet.ticket, **options) if self.number else mesh.init(**options)
        async with own_node._running(node._plan) as m, trio.open_nursery() as self._nursery:
            # All machines share this process, so a restarted one would keep its earlier claims.
            await release_claims_of(m, os.getpid())
            self.m = m
            self.serve()
            self.started.set()
            await self._stopping.wait()
            self.m = None
            self._nursery.cancel_scope.cancel()
        self._stopped.set()

    def start_soon(self, function, *arguments):
        """Run a task in this machine's program."""
        self._context.run(self._nursery.start_soon, function, *arguments)

    def serve(self):
        """Serve the fleet's current work, instead of any earlier work."""

        async def loop(scope, work):
            with scope:
                await self.m.serve(self.fleet.handle, jobs=self.fleet.options.jobs, **work)

        self._loop.cancel()
        self._loop = trio.CancelScope()
        if self.fleet.work is not None and self.number not in self.fleet.bystanders:
            self.start_soon(loop, self._loop, self.fleet.work)

    def switch_off(self):
        self.place.is_off = True
        self._stopping.set()

    async def stop(self):
        self._stopping.set()
        await self._stopped.wait()


@define(eq=False)
class Fleet:
    options: Options
    folder: Path
    network: Network
    random: Random
    nursery: trio.Nursery
    #: By number. A restarted machine replaces its predecessor.
    machines: dict[int, Machine] = field(factory=dict)
    ticket: str = ""
    #: The arguments of every machine's `serve`, and the numbers of the machines that serve nothing.
    work: dict | None = None
    bystanders: frozenset[int] = frozenset()
    calls: list[Call] = field(factory=list)

    @property
    def live(self):
        return [it for it in self.machines.values() if it.m and not it.place.is_off]

    def start(self, number):
        """Start a new machine, or one that has stopped."""
        machine = self.machines[number] = Machine(self, number, self._place(number))
        self.nursery.start_soon(machine.run)
        return machine

    def _place(self, number):
        shape = self.options.shape
        ip = f"10.0.{number // 250}.{number % 250 + 1}"
        place = Place(ip, seen_as=ip, is_public=number < SHAPES[shape])
        if shape in {"regions", "outposts"}:
            place.region = REGIONS[number % len(REGIONS)]
        if not place.is_public:
            place.distance_s = self.random.uniform(0.02, 0.08)
            if shape == "office":
                place.seen_as = "192.0.2.1"
        return place

    async def join_all(self):
        founder = self.start(0)
        await founder.started.wait()
        HERE.set(founder.place)
        self.ticket = await founder.m.invite(
            reusable=True, ephemeral=self.options.is_ephemeral, role="worker"
        )
        for number in range(1, self.options.nodes):
            self.start(number)
            await trio.sleep(self.random.uniform(0, 2 * _START_S / self.options.nodes))
        for machine in self.machines.values():
            await machine.started.wait()
        await trio.sleep(self.options.settle_s)

    async def handle(self, task):
        """The handler of every machine. A task's input is the seconds that its call takes."""
        call = Call(task.id, HERE.get(), trio.current_time())
        self.calls.append(call)
        try:
            await trio.sleep(task.input)
            call.is_finished = True
        finally:
            call.ended_s = trio.current_time()

    async def new_swarm(self, fields=None, *, is_named=True, bystanders=()):
        """Create a swarm, have the machines serve it and become idle, and begin a new ledger."""
        title = f"Swarm {trio.current_time():.0f}"
        swarm = await self.machines[0].m.create(title, kind="swarm", set=fields)
        await self.until(lambda: self._is_everywhere(swarm))
        self.work = {"under": swarm.id if is_named else "/"}
        self.bystanders = frozenset(bystanders)
        for machine in self.live:
            machine.serve()
        await trio.sleep(3)
        self.calls = []
        return swarm

    def _is_everywhere(self, item):
        return all(it.m.replica.store.exists(id_bytes(item.id)) for it in self.live)

    async def until(self, condition, within_s=300):
        await waiting.until(condition, within_s=within_s, pause_s=0.25)

    def agrees(self):
        return len({machine.m.replica.port.roots() for machine in self.live}) == 1

    def tally(self):
        """
        Count the ledger's tasks and their further calls.

        A call is `twice` if an earlier one was under way or had finished, and `again` if all
        earlier ones had been interrupted.
        """
        by_task = defaultdict(list)
        twice = 0
        for call in self.calls:
            earlier = by_task[call.task]
            twice += any(it.is_finished or it.ended_s > call.began_s for it in earlier)
            earlier.append(call)
        again = len(self.calls) - len(by_task) - twice
        return {"tasks": len(by_task), "twice": twice, "again": again}


def run(options, folder, program):
    """Let a fleet join, and return the result of `await program(fleet)`."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    random = Random(options.seed)
    network = Network(random)

    async def main():
        async with trio.open_nursery() as nursery:
            fleet = Fleet(options, folder, network, random, nursery)
            await fleet.join_all()
            result = await program(fleet)
            nursery.cancel_scope.cancel()
        return result

    with seams.installed(clock, network, options.seed, is_lean=options.is_lean):
        return trio.run(main, clock=clock)
