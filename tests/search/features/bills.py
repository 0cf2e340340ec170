"""An app whose work costs more than its budget allows in a period, and its provider's bill."""

from __future__ import annotations

import asyncio
import itertools
import time
from contextlib import contextmanager
from typing import Any

import mesh
from tests.judging.ledger import Ledger
from tests.search.features import Feature, event_of
from tests.search.layout import FAULTS, FOUNDER

APP = "Clerks"
LIMIT_CENTS = 100
PERIOD_S = 16
#: The limit is lifted after this many periods.
PERIODS = 3
#: How a task makes its requests: one after another, each in a step, or all at once in steps.
SHAPES = ("plain", "plain", "threaded", "steps", "parallel")
LOOK_PERIOD_S = 3
#: Longer than a takeover by a lone host.
SETTLE_S_MAX = 500


def _draw_order(dice, name, shape, cents, *, is_spread):
    """Return a task's input: the price, the seconds and the position of each of its requests."""
    count = dice.randint(2, 4)
    total = cents * (dice.lognormvariate(0, 0.5) if is_spread else 1)
    price = round(min(total, LIMIT_CENTS / 2) / count, 2)
    requests = [[price, round(dice.uniform(0.4, 1.4), 1), position] for position in range(count)]
    return {"name": name, "shape": shape, "requests": requests, "children": []}


class Bills(Feature):
    """It replaces the tasks and the events, so only `--only` draws it."""

    chance = 0

    @staticmethod
    def draw(dice, scenario):
        if dice.random() < 0.4:
            scenario["hosts"] = {FOUNDER: "eu"}
        hosts = [*scenario["hosts"]]
        scenario["tasks"] = [{"key": "T0", "program": [["step", 0]]}]
        scenario["events"] = [event_of(PERIODS * PERIOD_S, "lift_limit", FOUNDER)]
        if hosts[1:] and dice.random() < 0.4:
            fault, remedy = dice.choice(FAULTS)
            host = dice.choice(hosts[1:])
            at = dice.uniform(1, PERIOD_S * 1.5)
            healed = at + dice.choice([6, 9])
            scenario["events"] += [event_of(at, fault, host), event_of(healed, remedy, host)]
        cents = dice.choice([9, 13, 17, 23, 31])
        shapes = dice.sample(SHAPES, dice.randint(1, 2))
        is_spread = dice.random() < 0.5
        orders = [
            _draw_order(dice, f"O{number}", dice.choice(shapes), cents, is_spread=is_spread)
            for number in range(round(0.85 * PERIODS * LIMIT_CENTS / cents))
        ]
        if dice.random() < 0.4:
            plan = dice.choice(["plain", "steps"])
            orders = [
                _draw_order(dice, f"P{number}", plan, 2, is_spread=False) | {"children": [*family]}
                for number, family in enumerate(itertools.batched(orders, 4, strict=False))
            ]
        return {
            "orders": orders,
            "jobs": {host: dice.choice([1, 3, 8, 30, 100]) for host in hosts},
            "is_in_tenant": not hosts[1:] and dice.random() < 0.3,
        }

    def _app(self):
        app = mesh.App(APP)
        names = {*SHAPES, "parent"}
        return app, {name: mesh.Handler[Any, None](app, name) for name in sorted(names)}

    def set_up(self):
        founder = self.world.founder
        self.world.warm_up_s = 3
        self._runs = itertools.count(1)
        self._swarm = mesh.App(APP).swarm(founder)
        self._tenant = {}
        if self.settings["is_in_tenant"]:
            founder.set_tenants(self._swarm, None)
            self._tenant = {"tenant": "acme"}
        self._allow(LIMIT_CENTS)

    def _allow(self, cents):
        options = {"each_tenant": True} if self._tenant else {}
        self.world.founder.set_budget(self._swarm, cost=cents / 100, per=f"{PERIOD_S}s", **options)
        self.world.note("bill_limit", cents=cents, period_s=PERIOD_S)

    def begin(self):
        handlers = self._app()[1]
        self._tasks = []
        for order in self.settings["orders"]:
            handler = handlers["parent" if order["children"] else order["shape"]]
            self._tasks.append(handler.submit(self.world.founder, order, **self._tenant))
            for each in (order, *order["children"]):
                cents = sum(price for price, *_ in each["requests"])
                self.world.note("bill_order", name=each["name"], cents=cents)

    def lift_limit(self, _):
        self._allow(1_000 * LIMIT_CENTS)

    def program(self, host):
        async def serve(session):
            app, handlers = self._app()
            ledger = Ledger(self.world.ledger.folder, time.time).stamped(host=host)
            # The world's end unwinds a killed host's handlers, which is no part of the scenario.
            self.world.stack.callback(ledger.close)
            _Clerk(ledger, self._runs, handlers).implement()
            await app.serve(session, jobs=self.settings["jobs"][host])

        return serve

    def _open(self):
        listed = self.world.founder.list(under=self._swarm, kind="task")
        return [task for task in listed if task["stage"] != "done"]

    def wind_down(self):
        end_s = time.time() + SETTLE_S_MAX
        while self._open() and time.time() < end_s:
            self.world.cluster.sleep(LOOK_PERIOD_S)

    def read_back(self):
        for task in self._open():
            why = self.world.founder.show(task["id"])["wait"]
            self.world.note("bill_open", stage=task["stage"], why=why and why["message"])


class _Clerk:
    """The handlers of one host. The provider bills a request when it is sent."""

    def __init__(self, ledger, runs, handlers):
        self._note = ledger.note
        self._runs = runs
        self._handlers = handlers

    def implement(self):
        for name, handler in self._handlers.items():
            handler.implement(self._in_thread if name == "threaded" else self._handle)

    @contextmanager
    def _running(self, order):
        run = {"name": order["name"], "number": next(self._runs), "shape": order["shape"]}
        self._note("bill_start", **run)
        try:
            yield run
        finally:
            self._note("bill_end", **run)
        self._note("bill_finish", **run)

    @contextmanager
    def _billing(self, run, cents, seconds, position):
        self._note("bill_request", cents=cents, seconds=seconds, position=position, **run)
        try:
            yield
        except asyncio.CancelledError:
            self._note("bill_drop", **run)
            raise

    async def _handle(self, task: mesh.Task, order: Any) -> None:
        async def request(cents, seconds, position):
            with self._billing(run, cents, seconds, position):
                await asyncio.sleep(seconds)
            await task.spend(cost=cents / 100)

        with self._running(order) as run:
            if order["shape"] == "parallel":
                async with asyncio.TaskGroup() as group:
                    for number, arguments in enumerate(order["requests"]):
                        group.create_task(task.step(f"request {number}", request, *arguments))
            else:
                for number, arguments in enumerate(order["requests"]):
                    if order["shape"] == "steps":
                        await task.step(f"request {number}", request, *arguments)
                    else:
                        await request(*arguments)
            for shape in sorted({child["shape"] for child in order["children"]}):
                alike = [child for child in order["children"] if child["shape"] == shape]
                await self._handlers[shape].map(task, alike)

    def _in_thread(self, task: mesh.BlockingTask, order: Any) -> None:
        with self._running(order) as run:
            for cents, seconds, position in order["requests"]:
                with self._billing(run, cents, seconds, position):
                    time.sleep(seconds)
                task.spend(cost=cents / 100)
