"""A service goes from version 1 to a bad version 2, back to 1, and on to 3, while 50 tasks wait."""

import logging
import time
from collections import Counter

import pytest

import mesh
from mesh.testing import Cluster
from tests.deployments.desk import open_desk

pytestmark = pytest.mark.full
HOSTS = ("a", "b")
ORDERS = range(50)
#: A task's places of waiting, in their order.
PLACES = ("papers", "cooling off", "approval", "receipt")


def shop(version, ledger):
    """Version 2 adds a fraud check, which is broken for every third order. Version 3 repairs it."""
    app = mesh.App("Shop")

    @mesh.step(name="{what}")
    async def call(what: str, order: int) -> None:
        ledger[order, what] += 1

    @mesh.step
    async def check_fraud(order: int) -> None:
        if version == 2 and order % 3 == 0:
            raise mesh.Fail("KeyError: 'country'")
        ledger[order, "fraud"] += 1

    @app.handler()
    async def refund(task: mesh.Task, order: int) -> int:
        await call("assess", order)
        await task.receive(name="papers")
        if version > 1 and await task.patched("fraud"):
            await check_fraud(order)
        await call("reserve", order)
        await task.sleep("90s", name="cooling off")
        if await task.confirm(f"Refund order {order}?"):
            await call("pay", order)
        await task.receive(name="receipt")
        await call("mail", order)
        return order

    return app, refund


class Service:
    def __init__(self, cluster, m, monkeypatch):
        self.cluster = cluster
        self.m = m
        self.monkeypatch = monkeypatch
        self.ledger = Counter()
        _, refund = shop(1, self.ledger)
        self.tasks = {order: refund.submit(m, order) for order in ORDERS}
        self.messages = Counter()

    def deploy(self, version):
        """Replace the workers one after the other, so that two versions run together."""
        self.monkeypatch.setenv("MESH_WORKER_VERSION", str(version))
        for host in HOSTS:
            app, _ = shop(version, self.ledger)

            async def serve(m, app=app):
                await app.serve(m, jobs=4, grace="5s", linger=0)

            self.cluster.stop(host)
            self.cluster.start(host, serve)
            self.cluster.sleep(3)

    def help_on(self, orders, seconds):
        """Give each of these tasks what it is waiting for."""
        asked = {question["task"]["id"]: question for question in self.m.questions()}
        for order in orders:
            task = self.tasks[order]
            if task in asked:
                self.m.answer(asked[task], "yes")
            elif (self.m.show(task)["wait"] or {}).get("code") == "receiving":
                self.m.send(task, time.time())
        self.cluster.sleep(seconds)

    def places(self):
        def place(shown):
            steps = [step["name"] for step in shown.get("steps", ())]
            return shown["stage"] if shown["stage"] in {"done", "failed"} else steps[-1]

        return Counter(place(self.m.show(task)) for task in self.tasks.values())


@pytest.mark.slow
def test_no_task_stalls_and_no_step_is_paid_twice(monkeypatch, caplog):
    caplog.set_level(logging.CRITICAL, "mesh")
    with Cluster(HOSTS, virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        service = Service(cluster, m, monkeypatch)
        service.deploy(1)
        cluster.sleep(10)
        service.help_on(range(10), 100)
        service.help_on(range(5), 5)
        service.help_on(range(10, 15), 5)
        assert service.places() == {"assess": 35, "reserve": 5, "cooling off": 5, "pay": 5}

        service.deploy(2)
        service.help_on([0, 5, *range(15, 35)], 10)
        broken = {service.tasks[order] for order in range(15, 35, 3)}
        assert {it.id for it in m.list(worker_version="2", error="KeyError")} == broken

        service.deploy(1)
        assert len(m.redrive("/Shop", worker_version="2")) == len(broken)
        service.help_on(range(35, 40), 100)
        service.help_on(range(25), 10)
        assert "failed" not in service.places()

        service.deploy(3)
        for _ in PLACES:
            service.help_on(ORDERS, 100)
        assert service.places() == {"done": 50}

        checked = {*range(15, 35), *range(40, 50)} - set(range(15, 35, 3))
        steps = [(order, it) for order in ORDERS for it in ("assess", "reserve", "pay", "mail")]
        assert service.ledger == Counter([*steps, *((order, "fraud") for order in checked)])
        flagged = {order for order, task in service.tasks.items() if m.show(task)["flags"]}
        assert flagged == checked & set(range(35))


def test_after_on_failure_a_task_is_not_resumed_but_may_run_from_a_step():
    with open_desk() as desk:
        app = mesh.App("Sales")

        @app.handler()
        def sell(task: mesh.BlockingTask) -> None:
            desk.step(task, "quote")
            desk.step(task, "charge")
            task.receive()

        @sell.on_failure
        def undo(task: mesh.BlockingTask, _: None, failure: mesh.Failure) -> None:
            desk.step(task, "refund")

        desk.cluster.start("a", lambda m: app.serve(m, linger=0))
        task = sell.submit(desk.m, None)
        desk.cluster.sleep(10)
        desk.m.cancel(task)
        desk.cluster.sleep(30)
        with pytest.raises(mesh.Precondition, match="on_failure has begun"):
            desk.m.redrive(task, resume=True)
        assert desk.m.redrive("/Sales", resume=True) == []
        desk.m.redrive(task, from_step="charge")
        desk.m.send(task, 1)
        desk.cluster.sleep(30)
        assert desk.outcome(task) == ("done", [])
        assert desk.paid == {"quote": 1, "charge": 2, "refund": 1}
