"""
Programs that each rely on one statement of the Python pages, which their docstrings give.

They use only what those pages document.
"""

import asyncio
import time

import pytest
import trio

import mesh
from mesh.testing import Cluster


@pytest.fixture(scope="module")
def home():
    with Cluster(["a"]) as cluster:
        yield cluster.home("a")


@pytest.fixture
def m(home):
    with mesh.connect(home=home) as session:
        yield session


@pytest.fixture
def jobs(m):
    return m.create("Jobs", kind="swarm").id


@pytest.fixture(params=["asyncio", "trio"])
def run(request, home):
    """Run `main(session)` under each event loop."""

    async def connected(main):
        async with mesh.connect(home=home) as session:
            return await main(session)

    if request.param == "trio":
        return lambda main: trio.run(connected, main)
    return lambda main: asyncio.run(connected(main))


@pytest.fixture(params=["serve", "work"])
def plain(request, m, jobs):
    """Do the tasks in `jobs` with plain code, as a handler and as a block."""

    def work(handler):
        for task in m.work(under=jobs, until_empty=True):
            with task:
                task.result = handler(task)

    if request.param == "work":
        return work
    return lambda handler: m.serve(handler, under=jobs, until_empty=True)


@pytest.fixture
def until():
    def wait(condition):
        deadline_s = time.monotonic() + 30
        while not condition():
            assert time.monotonic() < deadline_s
            time.sleep(0.02)

    return wait
