"""A swarm with tenants on a virtual cluster, and what its tests share."""

import subprocess
import time
from contextlib import contextmanager

from mesh.testing import Cluster

NODES = ("a", "b", "c")


class Refused(Exception):
    def __init__(self, status):
        super().__init__(f"the provider has answered {status}")
        self.status_code = status


class Service:
    """The swarm `/App`, and a session `m` on the first node."""

    def __init__(self, cluster, m):
        self.cluster = cluster
        self.m = m
        self.sleep = cluster.sleep

    def serve(self, handler, *, jobs, under="/App", nodes=None, **options):
        async def program(m):
            await m.serve(handler, under=under, jobs=jobs, **options)

        self.cluster.converge()
        self.cluster.start(nodes or self.cluster.names, program)

    def add(self, tenant, count=1, **options):
        """Create tasks whose inputs are the tenant's name and a number."""
        return [
            self.m.create("Job", under="/App", tenant=tenant, input=[tenant, number], **options)
            for number in range(count)
        ]

    def until(self, condition, seconds):
        end = time.time() + seconds
        while not condition():
            assert time.time() < end, f"the condition has not come true within {seconds} s"
            self.sleep(0.5)


@contextmanager
def service(nodes=("a",), *, running=None, has_tenants=True, **fields):
    with Cluster(list(nodes), virtual=True, seed=1) as cluster, cluster.connect(nodes[0]) as m:
        app = m.create("App", kind="swarm", set=fields)
        if has_tenants:
            m.set_tenants(app, running)
        yield Service(cluster, m)


def peak(spans):
    """Return the most of the (begin, end) spans that overlap."""
    level = most = 0
    for _, step in sorted([(begin, 1) for begin, _ in spans] + [(end, -1) for _, end in spans]):
        level += step
        most = max(most, level)
    return most


async def app_of(member, **setting):
    app = await member.new("App", kind="swarm")
    await member.do("update", node=app, tenants=True, **setting)
    return app


async def parent(member, tenant, **more):
    return (await member.do("create", title="Job", under="/App", tenant=tenant, **more))["parent"]


def holders_of(folder, text):
    """Return the files that contain *text*. A node may be removing some of them meanwhile."""
    command = ["grep", "-rlasF", "--", text, folder]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
