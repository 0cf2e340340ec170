"""An app on a virtual cluster, and what its tests share."""

import time
from contextlib import contextmanager

import pytest

import mesh
from mesh.testing import Cluster


class Shop:
    """The app `/Shop`, and a session `m` on the first node."""

    def __init__(self, cluster, m):
        self.app = mesh.App("Shop")
        self.cluster = cluster
        self.m = m
        self.sleep = cluster.sleep

    def serve(self, *only, nodes=None, app=None, **options):
        async def program(m):
            await (app or self.app).serve(m, *only, **options)

        self.cluster.converge()
        self.cluster.start(nodes or self.cluster.names, program)
        self.sleep(1)

    def with_tenants(self, running=None):
        self.m.set_tenants(self.app.swarm(self.m), running)

    def until(self, condition, seconds=120):
        end = time.time() + seconds
        while not condition():
            assert time.time() < end, f"the condition has not come true within {seconds} s"
            self.sleep(0.5)

    def stage(self, task):
        return self.m.show(task).stage

    def failure_of(self, task):
        with pytest.raises(mesh.TaskFailed) as caught:
            self.m.result(task, 300)
        return caught.value


@contextmanager
def open_shop(*nodes):
    names = list(nodes or "a")
    with Cluster(names, virtual=True, seed=1) as cluster, cluster.connect(names[0]) as m:
        yield Shop(cluster, m)
