"""One node in virtual time, on which a test runs handlers by hand and counts their effects."""

import logging
from collections import Counter
from contextlib import contextmanager

from mesh.testing import Cluster


class Desk:
    def __init__(self, cluster, m):
        self.cluster = cluster
        self.m = m
        #: How often each step's function has run.
        self.paid = Counter()
        self.swarm = m.create("Shop", kind="swarm")

    def create(self, title="Order", **options):
        return self.m.create(title, under=self.swarm, **options)

    def pay(self, name, value=None):
        self.paid[name] += 1
        return name if value is None else value

    def step(self, task, name, value=None):
        return task.step(name, lambda: self.pay(name, value))

    def serve(self, handler, seconds=5, **options):
        """Deploy *handler*, let it work for a while, and stop it."""
        options = {"under": "/Shop", "replay": True, "jobs": 8} | options
        self.cluster.start("a", lambda m: m.serve(handler, **options))
        self.cluster.sleep(seconds)
        self.cluster.stop("a")

    def serve_async(self, handler, seconds=5):
        async def program(m):
            await m.serve(handler, under="/Shop", replay=True)

        self.cluster.start("a", program)
        self.cluster.sleep(seconds)
        self.cluster.stop("a")

    def answer_all(self, word="yes"):
        questions = self.m.questions()
        for question in questions:
            self.m.answer(question, word)
        return [question["text"] for question in questions]

    def outcome(self, task):
        shown = self.m.show(task)
        return shown["stage"], [flag["code"] for flag in shown["flags"]]

    def result(self, task):
        return self.m.result(task, timeout_s=1)


@contextmanager
def open_desk(nodes=("a",)):
    logging.disable(logging.ERROR)
    try:
        with Cluster(list(nodes), virtual=True, seed=1) as cluster, cluster.connect("a") as m:
            yield Desk(cluster, m)
    finally:
        logging.disable(logging.NOTSET)
