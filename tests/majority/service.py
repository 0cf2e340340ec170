"""A swarm with hosts on a virtual cluster, and the ledger of its handlers."""

import time
from contextlib import ExitStack, contextmanager

from attrs import define

from mesh.testing import Cluster

SWARM = "/Service"


@define
class Call:
    what: str
    node: str
    began_s: float
    ended_s: float | None = None


class Service:
    """The swarm `/Service`. Each node's name is one letter, so `"ab"` names two nodes."""

    def __init__(self, cluster, stack):
        self.cluster = cluster
        self.sleep = cluster.sleep
        self.calls = []
        self._stack = stack

    def on(self, node):
        return self._stack.enter_context(self.cluster.connect(node))

    @contextmanager
    def calling(self, what, node):
        call = Call(what, node, time.time())
        self.calls.append(call)
        try:
            yield
        finally:
            call.ended_s = time.time()

    def work(self, what, node, seconds):
        with self.calling(what, node):
            time.sleep(seconds)

    def step(self, task, node, what, seconds):
        task.step(what, lambda: self.work(what, node, seconds))

    def one_step(self, seconds):
        return lambda task, node: self.step(task, node, task.title, seconds)

    def serve(self, nodes, handler, *, jobs=2, **options):
        """Call `handler(task, node)` on each of *nodes*."""
        for node in nodes:

            def program(m, node=node):
                m.serve(
                    lambda task: handler(task, node), under=SWARM, jobs=jobs, replay=True, **options
                )

            self.cluster.start(node, program)
        self.sleep(3)

    def add(self, node, *titles, under=SWARM, **options):
        with self.cluster.connect(node) as m:
            return [m.create(title, under=under, **options) for title in titles]

    def cut(self, side, *, one_way=False):
        """Let nothing arrive from *side*, which no node notices for some seconds."""
        others = [name for name in self.cluster.names if name not in side]
        self.cluster.link(list(side), others, silent=True, one_way=one_way)

    def other(self, *nodes):
        return next(name for name in self.cluster.names if name not in nodes)

    def began(self, *, on=None):
        return [call.what for call in self.calls if on is None or call.node in on]

    def until(self, condition, seconds):
        end_s = time.time() + seconds
        while not condition():
            assert time.time() < end_s, f"not within {seconds} s; the calls: {self.calls}"
            self.sleep(0.25)

    def first_call(self):
        self.until(lambda: self.calls, 10)
        return self.calls[0]


@contextmanager
def service(nodes="abc", hosts=None, *, beat_s=2, **fields):
    """With the default *beat_s*, a takeover comes after about 22 s."""
    with Cluster(list(nodes), virtual=True, seed=1, beat_s=beat_s) as cluster, ExitStack() as stack:
        with cluster.connect(nodes[0]) as m:
            swarm = m.create("Service", kind="swarm", set=fields)
            m.set_majority(swarm, list(nodes if hosts is None else hosts))
        cluster.converge()
        # By then, each pair has a link.
        cluster.sleep(2)
        yield Service(cluster, stack)


def jobs(prefix, count):
    return [f"{prefix} {number}" for number in range(count)]
