"""A swarm with one part for each region, and a ledger of where its handlers have started."""

import time
from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import combinations

from mesh.testing import Cluster

TWO = {"paris": "eu", "ohio": "us"}
THREE = {**TWO, "tokyo": "ap"}
BY_REGION = {"when_apart": "share", "share_by": "region"}


class Scene:
    """`/Docs` has a swarm for each region, such as `/Docs/eu`. A task's input is its seconds."""

    def __init__(self, cluster, nodes, sessions):
        self.cluster = cluster
        self.regions = nodes
        self.on = sessions
        self.m = next(iter(sessions.values()))
        #: By title and task: the nodes that have started it.
        self.starts = defaultdict(lambda: defaultdict(list))

    def note(self, node, task):
        self.starts[task.title][task.id].append(node)

    def serve(self, *names, handler=None, **options):
        """Start a loop on each of these nodes. `handler(m, task)` runs before a start is noted."""

        def handle(name, m, task):
            if handler is not None:
                handler(m, task)
            self.note(name, task)
            time.sleep(task.input if isinstance(task.input, int | float) else 0)

        options = {"under": "/Docs", "jobs": 2, **options}
        for name in names:
            self.cluster.start(
                name, lambda m, name=name: m.serve(partial(handle, name, m), **options)
            )

    def create(self, title, count=1, region=None, *, on=None, input=1, every_s=0, **fields):  # noqa: A002
        m = self.on[on] if on else self.m
        tasks = []
        for _ in range(count):
            under = f"/Docs/{region}" if region else "/Docs"
            tasks.append(m.create(title, under=under, input=input, set=fields))
            if every_s:
                self.cluster.sleep(every_s)
        return tasks

    def ran(self, title):
        """Count the tasks with *title* by where they have started, as `paris` or `ohio+paris`."""
        return Counter("+".join(sorted(nodes)) for nodes in self.starts[title].values())


@contextmanager
def regional(nodes=TWO, fields=None, *, seed=1):
    with Cluster(nodes, virtual=True, seed=seed) as cluster, ExitStack() as stack:
        sessions = {name: stack.enter_context(cluster.connect(name)) for name in nodes}
        scene = Scene(cluster, nodes, sessions)
        scene.m.create("Docs", kind="swarm", set=fields or {})
        regions = list(dict.fromkeys(filter(None, nodes.values())))
        for region in regions:
            scene.m.create(region, kind="swarm", under="/Docs", set={"region": region})
        for one, other in combinations(regions, 2):
            cluster.link(one, other, delay="75ms")
        cluster.converge()
        yield scene
