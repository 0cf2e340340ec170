"""The sizing guide's feeder, with a parent mesh and two cells. The handlers keep the ledger."""

import threading
from collections import Counter
from contextlib import ExitStack, suppress

import pytest

import mesh
from mesh.testing import Cluster
from tests.mesh.api.sdk.pages import block, python
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]


class Cell:
    """A mesh of one node with one job. An input of 100 or more waits until it is allowed."""

    def __init__(self, stack, parent, name):
        self.stack, self.parent, self.name = stack, parent, name
        self.calls, self.allowed = [], threading.Event()
        self.cluster = stack.enter_context(Cluster([name]))
        self.m = stack.enter_context(self.cluster.connect(name))
        stack.callback(self.allowed.set)
        self.m.create("Work", kind="swarm")
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        with suppress(mesh.MeshError):
            self.m.serve(self._double, under="/Work")

    def _double(self, task):
        self.calls.append(task.input)
        if task.input < 0:
            raise mesh.Fail("negative")
        if task.input >= 100:
            self.allowed.wait()
        return 2 * task.input

    def start_feeder(self):
        homes = self.parent.home(self.name), self.cluster.home(self.name)
        code = block("reference/operations/sizing.md", "feeder.py")
        return self.stack.enter_context(python("-c", code, *homes))

    def wait_for_call(self, value):
        wait_until(lambda: value in self.calls, f"the call for {value}")


@pytest.fixture
def world():
    with ExitStack() as stack:
        parent = stack.enter_context(Cluster(["hub", "east", "west"], beat_s=0.5))
        hub = stack.enter_context(parent.connect("hub"))
        hub.create("Chunks", kind="swarm")
        parent.converge()
        yield parent, hub, Cell(stack, parent, "east"), Cell(stack, parent, "west")


def test_another_cell_finishes_the_chunk_of_one_that_has_died(world):
    parent, hub, east, west = world
    first = hub.create("first", under="/Chunks", input=[1, 2, -3])
    feeder = east.start_feeder()
    assert hub.result(first, timeout_s=60) == [2, 4, None]
    second = hub.create("second", under="/Chunks", input=[100, 101])
    wait_until(lambda: len(east.calls) == 4, "the second chunk")
    west.allowed.set()
    west.start_feeder()
    parent.converge()
    feeder.kill()
    parent.kill("east")
    east.cluster.kill("east")
    outcomes = hub.map([[4, 5], [6]], under="/Chunks")
    assert {done.index: done.result for done in outcomes} == {0: [8, 10], 1: [12]}
    assert hub.result(second, timeout_s=60) == [200, 202]
    assert sorted(west.calls) == [4, 5, 6, 100, 101]
    assert len(east.calls) == 4


def test_a_restarted_feeder_resumes_and_passes_a_cancellation_on(world):
    _, hub, east, _ = world
    resumed = hub.create("resumed", under="/Chunks", input=[1, 100, 2])
    feeder = east.start_feeder()
    east.wait_for_call(100)
    feeder.terminate()
    feeder.wait()
    east.allowed.set()
    east.start_feeder()
    assert hub.result(resumed, timeout_s=60) == [2, 200, 4]
    assert Counter(east.calls) == {1: 1, 100: 1, 2: 1}

    east.allowed.clear()
    cancelled = hub.create("cancelled", under="/Chunks", input=[101, 102, 103])
    wait_until(lambda: len(east.calls) == 4, "the second chunk")
    hub.cancel(cancelled)
    wait_until(lambda: len(east.m.list(status="cancelled")) == 3, "the cell's cancellation")
    east.allowed.set()
    assert hub.result(hub.create("last", under="/Chunks", input=[7]), timeout_s=60) == [14]
    assert east.calls[4:] == [7]
