"""An app that charges, ships and refunds orders, in two versions whose options differ."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import mesh
from tests.judging.history import ALL
from tests.judging.ledger import Ledger
from tests.judging.programs import PLANNED
from tests.search.features import Feature
from tests.search.layout import FOUNDER

APP = "Shop"
TENANTS = ("acme", "hooli")
#: The orders come within this many seconds, and what disturbs them soon afterwards.
SPAN_S = 10
TIMEOUT_S = 4
LOOK_PERIOD_S = 3
#: Longer than a takeover, and than the minute for which a silent node's run may hold a lock.
SETTLE_S_MAX = 400
_ENDED = {"done", "cancelled", "failed"}


def _draw_options(dice, *, has_tenants):
    values = {
        "agents_max": dice.choice([1, 2]),
        "tenant_max": 1,
        "priority": dice.choice(["high", "low"]),
        "retries": dice.choice([0, 1]),
        "tenant_budget": False,
    }
    if not has_tenants:
        values["swarm"] = dice.choice(["Front", "Back"])
    options = {name: value for name, value in values.items() if dice.random() < 0.4}
    # The handlers of one swarm must agree on its limit.
    return options | {"agents_max": 2} if options.keys() >= {"swarm", "agents_max"} else options


def _draw_order(dice, number, *, has_tenants):
    return {
        "number": number,
        "tenant": dice.choice([TENANTS[0], *TENANTS]) if has_tenants else None,
        "lock": dice.choice(["stock", "stock", "stock", None]),
        "packing_s": dice.choice([0, 1, 6]),
        "shipping_s": dice.choice([1, 3, 8]),
        "has_keyed_child": dice.random() < 0.25,
        "mishap": dice.choice([None, None, "failure", "timeout", "expiry"]),
    }


class Shop(Feature):
    chance = 0.15

    def __init__(self, world, settings):
        super().__init__(world, settings)
        self._tasks: dict[int, str] = {}
        self._works = itertools.count()

    @staticmethod
    def draw(dice, scenario):
        hosts = list(scenario["hosts"])
        has_tenants = dice.random() < 0.5
        # Its rules hold among connected machines, so a fault would excuse most of what it finds.
        if not scenario["features"] and dice.random() < 0.7:
            scenario["events"] = [it for it in scenario["events"] if "key" in it]

        def add(at, act, *arguments):
            event = {"at": round(at, 2), "act": act, "host": dice.choice(hosts)}
            scenario["events"].append({**event, "arguments": list(arguments)})

        orders = [
            _draw_order(dice, it, has_tenants=has_tenants) for it in range(dice.randint(2, 3))
        ]
        for number in range(len(orders)):
            at = dice.uniform(0, SPAN_S / 2)
            add(at, "order", number, None)
            if dice.random() < 0.5:
                add(at + dice.uniform(2, SPAN_S), "order", number, dice.choice([None, "Again"]))
            if dice.random() < 0.5:
                add(
                    at + dice.uniform(0, 7),
                    "call_off",
                    number,
                    dice.choice(["cancel"] * 3 + ["archive"]),
                )
            if dice.random() < 0.3:
                add(at + dice.uniform(3, SPAN_S), "try_again", number)
        add(dice.uniform(1, SPAN_S), "look_at_locks")
        if dice.random() < 0.4:
            add(dice.uniform(1, SPAN_S), "deploy")
        versions = [
            {name: _draw_options(dice, has_tenants=has_tenants) for name in ("sell", "ship")}
            for _ in range(2)
        ]
        with_new_code = [host for host in hosts if dice.random() < 0.3]
        return {
            "has_tenants": has_tenants,
            "orders": orders,
            "versions": versions,
            "swapped": with_new_code,
        }

    def _app(self, host):
        is_second = (host in self.world.hosts_with_new_code) != (host in self.settings["swapped"])
        app = mesh.App(APP)
        options = self.settings["versions"][is_second]
        sell, ship = (mesh.Handler[Any, None](app, it, **options[it]) for it in ("sell", "ship"))
        return app, sell, ship

    def set_up(self):
        founder = self.world.founder
        swarm = mesh.App(APP).swarm(founder)
        if self.settings["has_tenants"]:
            founder.set_tenants(swarm, running=2)
        else:
            founder.create("Again", kind="folder", under=swarm)

    # The worker's code.

    @contextmanager
    def _working(self, ledger: Ledger, order: dict, what: str) -> Iterator[None]:
        work = next(self._works)
        lock = order["lock"] and f"{order['tenant']} {order['lock']}"
        ledger.note("shop_works", order=order["number"], work=work, what=what, lock=lock)
        try:
            yield
        finally:
            ledger.note("shop_rests", work=work)

    def program(self, host):
        async def serve(session):
            app, sell, ship = self._app(host)
            await asyncio.sleep(0.1)  # The host's other program makes the ledger of this life.
            ledger = self.world.workers[host].ledger
            is_threaded = self.world.scenario["is_threaded"]
            (self._implement_in_threads if is_threaded else self._implement)(ledger, sell, ship)

            @sell.on_failure
            async def refund(task, order, _):
                with self._working(ledger, order, "refund"):
                    ledger.note("shop_refunds", order=order["number"])
                    await asyncio.sleep(1)

            await app.serve(session, jobs=3, grace=2)

        return serve

    def _implement(self, ledger, sell, ship):
        @mesh.step(once=True, name="charge {number}")
        async def charge(number: int) -> None:
            ledger.note("shop_charges", order=number)

        async def pack(task, order):
            with self._working(ledger, order, "pack"):
                await asyncio.sleep(order["packing_s"])
            if order["mishap"] == "failure":
                raise mesh.Fail(PLANNED)

        @ship.implement
        async def _(task, order):
            with self._working(ledger, order, "ship"):
                await asyncio.sleep(order["shipping_s"])
                ledger.note("shop_ships", order=order["number"])

        @sell.implement
        async def _(task, order):
            await charge(order["number"])
            await asyncio.gather(ship.run(task, order, **_key_of(order)), pack(task, order))

    def _implement_in_threads(self, ledger, sell, ship):
        @mesh.step(once=True, name="charge {number}")
        def charge(number: int) -> None:
            ledger.note("shop_charges", order=number)

        @ship.implement
        def _(task, order):
            with self._working(ledger, order, "ship"):
                time.sleep(order["shipping_s"])
                ledger.note("shop_ships", order=order["number"])

        @sell.implement
        def _(task, order):
            charge(order["number"])
            with self._working(ledger, order, "pack"):
                time.sleep(order["packing_s"])
            if order["mishap"] == "failure":
                raise mesh.Fail(PLANNED)
            ship.run(task, order, **_key_of(order))

    # People's acts.

    @contextmanager
    def _at(self, host: str) -> Iterator[Any]:
        """Yield a host's session, or None. A task may have ended, or not have arrived there."""
        with suppress(mesh.Precondition, mesh.NotFound, mesh.Conflict, mesh.Unavailable):
            yield self.world.people[host].session if self.world.is_awake(host) else None

    def order(self, host, number, folder):
        """Submit an order, or repeat its webhook."""
        order = self.settings["orders"][number]
        options = {"key": str(number), "tenant": order["tenant"], "lock": order["lock"]}
        if folder and not order["tenant"]:
            options["under"] = f"/{APP}/{folder}"
        if order["mishap"] == "timeout":
            options |= {"timeout": TIMEOUT_S, "retries": number % 2}
        if order["mishap"] == "expiry":
            options["set"] = {"expires_after": f"{TIMEOUT_S}s"}
        if number in self._tasks:
            # A deployment may have delayed the first call until now.
            self.world.cluster.sleep(1)
        with self._at(host) as session:
            if session is not None:
                self._tasks[number] = self._app(host)[1].submit(session, order, **options)
                self.world.note("shop_orders", order=number, task=self._tasks[number])

    def call_off(self, host, number, how):
        with self._at(host) as session:
            if session is not None and number in self._tasks:
                session.ask(how, node=self._tasks[number])

    def try_again(self, host, number):
        with self._at(host) as session:
            if session is not None and (task := self._tasks.get(number)):
                is_cancelled = session.show(task).stage == "cancelled"
                if session.redrive(task, resume=is_cancelled):
                    self.world.note("shop_redrives", order=number)

    def look_at_locks(self, host):
        with self._at(host) as session:
            waiting = session.ask("list", under=f"/{APP}", stage="waiting") if session else []
            locked = [it["id"] for it in waiting if "lock" in (session.show(it["id"])["why"] or "")]
            causes = session.ask("report", node=f"/{APP}")["causes"] if locked else []
            shown = {task["id"] for cause in causes for task in cause["tasks"]}
            for task in locked:
                # The lock may have passed on between the calls.
                if task in shown or "lock" in (session.show(task)["why"] or ""):
                    self.world.note("shop_waits", task=task, is_shown=task in shown)

    def read_back(self):
        founder = self.world.founder
        end_s = time.time() + SETTLE_S_MAX
        while (unfinished := self._unfinished()) and time.time() < end_s:
            self.look_at_locks(FOUNDER)
            # A kill may have left a charge's outcome unknown.
            self.world.act("no", FOUNDER, ALL)
            waits = (founder.show(it["id"])["wait"] or {} for it in unfinished)
            if any(it.get("code") == "tickets_lost" for it in waits):
                founder.ask("resume", node=f"/{APP}", once=True)
            self.world.cluster.sleep(LOOK_PERIOD_S)
        for task in unfinished:
            why = "; ".join(str(it["why"]) for it in founder.ask("why", node=task["id"]))
            self.world.note("stuck", key=task["title"], stage=task["stage"], why=why)

    def _unfinished(self) -> list[Any]:
        """Return the open tasks, and the ended orders that lack their `on_failure`."""
        tasks = self.world.founder.list(under=f"/{APP}", kind="task")
        hooked = {it["title"].split()[-1] for it in tasks if it["handler"] == "sell.on_failure"}
        orders = (it for it in tasks if it["handler"] == "sell" and it["stage"] != "done")
        lacking = [it for it in orders if it["id"][:8] not in hooked]
        return lacking + [it for it in tasks if it["stage"] not in _ENDED]


def _key_of(order: dict) -> dict[str, str]:
    return {"key": str(order["number"])} if order["has_keyed_child"] else {}
