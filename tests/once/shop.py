"""A swarm on a virtual cluster, and a bank without idempotency keys. Only its ledger counts."""

import itertools
import os
import random
import time
from contextlib import contextmanager

import trio

import mesh
from mesh.testing import Cluster

SWARM = "/Shop"


class Declined(Exception):
    """The bank has certainly not paid."""


class Bank:
    """
    A request takes `before_s` to arrive, and its reply `after_s`.

    Attributes:
        errors: For the next calls: whether each pays, and what it raises.
    """

    def __init__(self, *, once=True, before_s=0.0, after_s=0.0, **options):
        self.ledger = []
        self.entered = []
        self.errors = []

        def pay(order, amount):
            self.entered.append((order, time.monotonic()))
            has_paid, error = self.errors.pop(0) if self.errors else (True, None)
            time.sleep(before_s)
            if has_paid:
                self.ledger.append((order, amount))
            time.sleep(after_s)
            if error:
                raise error
            return {"paid": amount}

        declare = mesh.step(name="pay {order}", once=True, no_effect=Declined, **options)
        self.pay = declare(pay) if once else pay

    def handler(self, task):
        # Like a model, this proposes another amount each time.
        amount = task.step("assess", lambda: random.randrange(1, 10**6))
        return task.step("pay", self.pay, task.input, amount)

    def count(self, order="A"):
        return sum(paid == order for paid, _ in self.ledger)

    def receipt(self, order="A"):
        return next({"paid": amount} for paid, amount in self.ledger if paid == order)


class Shop:
    """Calls go to the first node unless they name another."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.sleep = cluster.sleep
        self.first = cluster.names[0]

    def on(self, node, action):
        with self.cluster.connect(node or self.first) as m:
            return action(m)

    def ask(self, operation, on=None, **arguments):
        return self.on(on, lambda m: m.ask(operation, **arguments))

    def name_hosts(self, hosts, on=None, swarm=SWARM):
        """With `continue`, both sides run a task, so only the step keeps them from paying."""
        fields = [["when_apart", "continue"]]
        self.ask("update", on, node=swarm, majority_of=",".join(hosts), set=fields)

    def order(self, name="A", on=None, **options):
        create = {"under": SWARM, "key": name, "input": name, **options}
        return self.on(on, lambda m: m.create(name, **create).id)

    def serve(self, handler, on=None, **options):
        options = {"under": SWARM, "replay": True, **options}
        self.cluster.start(list(on or self.first), lambda m: m.serve(handler, **options))

    def until(self, condition, seconds=400, every=1):
        for _ in range(int(seconds / every)):
            if found := condition():
                return found
            self.sleep(every)
        raise AssertionError(f"the condition has not come true within {seconds} s")

    def stage(self, task, on=None):
        return self.on(on, lambda m: m.show(task)["stage"])

    def await_stage(self, task, stage, on=None):
        self.until(lambda: self.stage(task, on) == stage, every=2)

    def result(self, task, on=None):
        self.await_stage(task, "done", on)
        return self.on(on, lambda m: m.result(task))

    def questions(self, on=None):
        return self.on(on, lambda m: m.questions())

    def question(self, on=None):
        return self.until(lambda: self.questions(on), every=2)[0]

    def answer(self, text, on=None):
        """Answer the next question, and return its text."""
        asked = self.question(on)
        self.on(on, lambda m: m.answer(asked, text))
        return asked["text"]

    def why(self, task, on=None):
        return str(self.ask("why", on, node=task))

    def regroup(self, *sides):
        """Unlike `heal` and then `partition`, let nothing pass between the new sides."""
        for side in sides:
            if others := [it for it in self.cluster.names if it not in side]:
                self.cluster.unlink(list(side), others)
        for side in sides:
            for one, other in itertools.combinations(side, 2):
                self.cluster.link(one, other)
        self.sleep(12)


def serve_async(shop, handler, backend="asyncio", **options):
    async def program(m):
        await m.serve(handler, under=SWARM, **options)

    async def under_trio():
        async with shop.cluster.connect("p") as m:
            await program(m)

    shop.cluster.start("p", program if backend == "asyncio" else lambda _: trio.run(under_trio))


def serve_app(shop, app, **options):
    async def program(m):
        await app.serve(m, **options)

    shop.cluster.start("p", program)
    shop.sleep(1)


def may_call(m, task, name="pay"):
    """Ask the node as the SDK does, but without a claim, which would hide most rivals."""
    request = {"node": task, "attempt": 1, "name": name, "ticket": os.urandom(8).hex()}
    state = m.ask("steps_once", action="ask", **request)
    if state["has_asked"] and not state["is_granted"]:
        m.ask("steps_once", action="withdraw", **request)
    return state["is_granted"]


@contextmanager
def open_shop(names="p", hosts="", *, admins="", seed=1):
    """Each letter names a node. The first is the founder; only it and *admins* may name hosts."""
    with Cluster(list(names), virtual=True, seed=seed) as cluster:
        shop = Shop(cluster)
        shop.on(None, lambda m: m.create("Shop", kind="swarm", key="Shop"))
        for name in admins:
            shop.ask("grant", who=name, role="root")
        if hosts:
            shop.name_hosts(hosts)
            cluster.sleep(2)
        cluster.converge()
        yield shop
