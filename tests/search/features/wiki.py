"""An app whose articles fan out into pieces, in projects or tenants, with two versions of code."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from unittest.mock import patch

import mesh
from mesh.storage.worker_status import VERSION_VARIABLE
from tests.judging.history import ALL
from tests.judging.ledger import Ledger
from tests.search.features import Feature, event_of
from tests.search.layout import FOUNDER

APP = "Wiki"
#: The projects or tenants, with their regions.
PLACES = {"North": "eu", "South": "us"}
#: How an article makes its pieces.
SHAPES = ("map", "runs", "keyed", "swarm", "nested")
SPAN_S = 14
TIMEOUT_S = 5
#: The slow piece takes the longer time, and its article waits for the shorter one.
PATIENCE_S, SLOW_S = 3, 9
LOOK_PERIOD_S = 3
#: Longer than a takeover, and than the retries of an article.
SETTLE_S_MAX = 500
_ENDED = {"done", "cancelled", "failed"}
#: Stands for `MESH_WORKER_VERSION`, since the programs of a cluster share their environment.
_VERSION: ContextVar[str | None] = ContextVar("version", default=None)


def _variable(name, default=None):
    version = _VERSION.get() if name == VERSION_VARIABLE else None
    return version or Mapping.get(os.environ, name, default)


def _draw_article(dice, number, *, has_tenants):
    is_threaded = dice.random() < 0.5
    shapes = [it for it in SHAPES if not (has_tenants and it == "swarm")]
    return {
        "number": number,
        "place": dice.choice([*PLACES]),
        "shape": dice.choice(shapes),
        "pieces": dice.randint(3, 6),
        "piece_s": dice.choice([1, 3]),
        "is_threaded": is_threaded,
        "restarts": dice.random() < 0.3,
        "gives_up": not is_threaded and dice.random() < 0.5,
        "has_timeout": is_threaded and dice.random() < 0.4,
        "is_moved": dice.random() < 0.3,
    }


class Families(Feature):
    chance = 0.15

    @staticmethod
    def draw(dice, scenario):
        hosts = list(scenario["hosts"])
        has_tenants = dice.random() < 0.4
        if not scenario["features"]:
            # The articles take the place of the other work, and a fault excuses most findings.
            scenario["tasks"] = [{"key": "T0", "program": [["step", 0]]}]
            keeps_faults = dice.random() < 0.3
            scenario["events"] = [
                it for it in scenario["events"] if keeps_faults and "key" not in it
            ]

        def add(at, act, *arguments):
            scenario["events"].append(event_of(at, act, dice.choice(hosts), *arguments))

        articles = [_draw_article(dice, it, has_tenants=has_tenants) for it in range(2)]
        for number, article in enumerate(articles):
            at = dice.uniform(0, 3)
            add(at, "commission", number, dice.choice([None, None, 2]))
            if article["is_moved"]:
                add(at + dice.uniform(1, 6), "move_article", number)
            if dice.random() < 0.6:
                stop = dice.choice(["article", "place"]), dice.random() < 0.5
                add(stopped := at + dice.uniform(1, 7), "stop_article", number, *stop)
                add(stopped + dice.uniform(5, SPAN_S), "lift_stops", number)
            if dice.random() < 0.3:
                add(at + dice.uniform(1, SPAN_S), "withdraw", number)
        for _ in range(dice.choice([0, 1, 2])):
            add(dice.uniform(1, SPAN_S), "deploy")
        # The checker does not follow an article's spending from one place to another.
        is_budgeted = not any(it["is_moved"] for it in articles)
        return {
            "has_tenants": has_tenants,
            "articles": articles,
            "budget": dice.choice([None, "cost", "per_task"]) if is_budgeted else None,
            "swapped": [host for host in hosts if dice.random() < 0.4],
        }

    def _app(self):
        app = mesh.App(APP)
        names = ("write", "write_in_thread", "piece", "chapter")
        handlers = {name: mesh.Handler[Any, None](app, name) for name in names}
        if not self.settings["has_tenants"]:
            handlers["apart"] = mesh.Handler[Any, None](app, "apart", swarm="Apart")
        return app, handlers

    def set_up(self):
        world = self.world
        founder = world.founder
        self._tasks: dict[int, str] = {}
        self._places = {it["number"]: it["place"] for it in self.settings["articles"]}
        #: The paused items, each with the articles for which it was paused.
        self._stops: dict[str, set[int]] = {}
        self._budgets: list[str] = []
        world.stack.enter_context(patch.object(os.environ, "get", _variable))
        swarm = mesh.App(APP).swarm(founder)
        if self.settings["has_tenants"]:
            founder.set_tenants(swarm, running=1)
        for name, region in PLACES.items():
            founder.create(name, kind="swarm", under=swarm, set={"region": region})

    def begin(self):
        if kind := self.settings["budget"]:
            path = f"/{APP}/North"
            self.world.founder.set_budget(path, **{"cost": 100, kind: 3})
            self._budgets.append(path)
            covered = [number for number, place in self._places.items() if place == "North"]
            for articles in [covered] if kind == "cost" else ([it] for it in covered):
                self.world.note(
                    "wiki_limits", kind="budget", name=path, articles=articles, dollars=3
                )

    # The worker's code.

    def program(self, host):
        async def serve(session):
            await asyncio.sleep(0.1)  # The host's other program makes the ledger of this life.
            is_new = (host in self.world.hosts_with_new_code) != (host in self.settings["swapped"])
            await self._serve(session, self.world.workers[host].ledger, "2" if is_new else "1")

        return serve

    async def _serve(self, session, ledger: Ledger, version: str):
        _VERSION.set(version)
        app, handlers = self._app()
        _implement_articles(handlers, ledger, version)
        _implement_pieces(handlers, ledger, is_threaded=self.world.scenario["is_threaded"])
        await app.serve(session, jobs=2, grace=2)

    # People's acts.

    @contextmanager
    def _at(self, host: str, number: int) -> Iterator[Any]:
        """Yield a host's session, or None. A task may have ended, or not have arrived there."""
        with suppress(mesh.Precondition, mesh.NotFound, mesh.Conflict, mesh.Unavailable):
            is_possible = self.world.is_awake(host) and number in self._tasks
            yield self.world.people[host].session if is_possible else None

    def commission(self, host, number, dollars):
        # Only the founder may set a budget.
        host = FOUNDER if dollars else host
        if not self.world.is_awake(host):
            return
        session = self.world.people[host].session
        article = self.settings["articles"][number]
        place = article["place"]
        options = (
            {"tenant": place} if self.settings["has_tenants"] else {"under": f"/{APP}/{place}"}
        )
        if article["has_timeout"]:
            options |= {"timeout": TIMEOUT_S, "retries": number}
        handler = self._app()[1]["write_in_thread" if article["is_threaded"] else "write"]
        self._tasks[number] = task = handler.submit(session, article, **options)
        if dollars:
            session.set_budget(task, cost=dollars)
            self._budgets.append(task)
            self.world.note(
                "wiki_limits", kind="budget", name=task, articles=[number], dollars=dollars
            )

    def move_article(self, host, number):
        with self._at(host, number) as session:
            if session is not None:
                old = self._places[number]
                [new] = PLACES.keys() - {old}
                self.world.note("wiki_lifts", name=f"{old} for {number}")
                session.move(self._tasks[number], under=f"/{APP}/{new}")
                self._places[number] = new

    def stop_article(self, host, number, what, is_brake):
        with self._at(host, number) as session:
            if session is not None:
                place = self._places[number]
                item = self._tasks[number] if what == "article" else f"/{APP}/{place}"
                session.ask("pause", node=item, now=is_brake)
                self._stops.setdefault(item, set()).add(number)
                name = item if what == "article" else f"{place} for {number}"
                self.world.note("wiki_limits", kind="stop", name=name, articles=[number])

    def lift_stops(self, host, number):
        with self._at(host, number) as session:
            for item in [
                it for it, numbers in self._stops.items() if session and number in numbers
            ]:
                # Where the pause has not arrived, this would raise `per_task`, which needs PLAN.
                with suppress(mesh.Denied):
                    self._resume(session, item)

    def _resume(self, session, item):
        place = item.rpartition("/")[2]
        for name in (item, *(f"{place} for {number}" for number in self._stops[item])):
            self.world.note("wiki_lifts", name=name)
        session.ask("resume", node=item)

    def withdraw(self, host, number):
        with self._at(host, number) as session:
            if session is not None:
                session.cancel(self._tasks[number])

    def read_back(self):
        world = self.world
        founder = world.founder
        # An article that is withdrawn is refunded although its limits stand.
        self._wait_for(self._without_refund)
        for item in self._stops:
            with suppress(mesh.NotFound, mesh.Precondition):
                self._resume(founder, item)
        for item in self._budgets:
            world.note("wiki_lifts", name=item)
            with suppress(mesh.NotFound, mesh.Precondition):
                founder.ask("budget_remove", node=item)
        for version in "12":
            # A deployment may have removed the last worker with an article's code.
            async def serve(session, version=version):
                await self._serve(session, world.workers[FOUNDER].ledger, version)

            world.cluster.start(FOUNDER, serve)
        self._wait_for(self._unfinished)

    def _wait_for(self, awaited):
        world = self.world
        end_s = time.time() + SETTLE_S_MAX
        while (tasks := awaited()) and time.time() < end_s:
            world.act("yes", FOUNDER, ALL)
            world.cluster.sleep(LOOK_PERIOD_S)
        for task in tasks:
            why = "; ".join(str(it["why"]) for it in world.founder.ask("why", node=task["id"]))
            world.note("stuck", key=task["title"], stage=task["stage"], why=why)

    def _listed(self) -> list[Any]:
        return self.world.founder.list(under=f"/{APP}", kind="task")

    def _without_refund(self) -> list[Any]:
        # A tenant's hooks lie in the tenant, whose own pause or budget may hold their way back.
        if self.settings["has_tenants"]:
            return []
        tasks = self._listed()
        hooks = (it for it in tasks if it["handler"].endswith(".on_failure"))
        refunded = {it["title"].split()[-1] for it in hooks if it["stage"] == "done"}
        articles = (it for it in tasks if it["id"] in self._tasks.values())
        ended = (it for it in articles if it["stage"] in {"cancelled", "failed"})
        return [it for it in ended if it["id"][:8] not in refunded]

    def _unfinished(self) -> list[Any]:
        return [it for it in self._listed() if it["stage"] not in _ENDED]


def _piece(article: dict, name: object, seconds: float | None = None) -> dict:
    is_keyed = article["shape"] == "keyed" and seconds is None
    return {
        "article": article["number"],
        "piece": f"{article['number']}.{name}",
        "seconds": article["piece_s"] if seconds is None else seconds,
        # A keyed task may be shared, so it has no caller's region.
        "regions": [] if is_keyed else [*PLACES.values()] if article["is_moved"] else [
            PLACES[article["place"]]
        ],
    }  # fmt: skip


def _calls(handlers, task, article: dict) -> Iterator[Any]:
    """Make each call of an article's shape in turn. An async caller awaits it."""
    pieces = [_piece(article, it) for it in range(article["pieces"])]
    match article["shape"]:
        case "runs":
            yield from (handlers["piece"].run(task, it) for it in pieces)
        case "keyed":
            yield handlers["piece"].map(task, pieces, key="pieces")
        case "nested":
            yield handlers["chapter"].map(task, [pieces[:2], pieces[2:]])
        case shape:
            yield handlers["apart" if shape == "swarm" else "piece"].map(task, pieces)


def _implement_articles(handlers, ledger: Ledger, version: str) -> None:
    @handlers["write"].implement
    async def _(task, article):
        if article["restarts"]:
            await task.restart({**article, "restarts": False})
        await task.step("outline", str, f"the prompt of version {version}")
        if article["gives_up"]:
            slow = _piece(article, "slow", SLOW_S)
            try:
                await asyncio.wait_for(handlers["piece"].run(task, slow), PATIENCE_S)
            except TimeoutError:
                await task.step("fall back", lambda: ledger.note("wiki_gives_up", **slow))
        for call in _calls(handlers, task, article):
            await call

    @handlers["write_in_thread"].implement
    def _(task, article):
        if article["restarts"]:
            task.restart({**article, "restarts": False})
        task.step("outline", str, f"the prompt of version {version}")
        list(_calls(handlers, task, article))

    @handlers["chapter"].implement
    async def _(task, pieces):
        await handlers["piece"].map(task, pieces)

    async def refund(task, article, failure):
        facts = {"cause": failure.cause, "reason": failure.reason}
        ledger.note(
            "wiki_refunds", article=article["number"], may_fail=article["has_timeout"], **facts
        )

    handlers["write"].on_failure(refund)
    handlers["write_in_thread"].on_failure(refund)


def _implement_pieces(handlers, ledger: Ledger, *, is_threaded: bool) -> None:
    def note_start(task, piece):
        region = task.fields.get("region") or PLACES.get(task["path"].split("/")[3])
        ledger.note("wiki_starts", task=task.id, region=region, **piece)

    async def write(task, piece):
        note_start(task, piece)
        await task.step("draft", asyncio.sleep, piece["seconds"])
        await task.step("ship", lambda: ledger.note("wiki_ships", **piece))
        ledger.note("wiki_pays", **piece)
        await task.spend(cost=1)

    def write_in_thread(task, piece):
        note_start(task, piece)
        task.step("draft", time.sleep, piece["seconds"])
        task.step("ship", lambda: ledger.note("wiki_ships", **piece))
        ledger.note("wiki_pays", **piece)
        task.spend(cost=1)

    for name in handlers.keys() & {"piece", "apart"}:
        handlers[name].implement(write_in_thread if is_threaded else write)
