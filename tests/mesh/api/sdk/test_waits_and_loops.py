"""What waiting tasks mean for a paused worker and for a map, in virtual time."""

import time

import pytest

from mesh.api.sdk import mapping
from mesh.testing import Cluster

pytestmark = pytest.mark.full


@pytest.fixture
def cluster():
    with Cluster(["a"], virtual=True, seed=1) as running:
        yield running


@pytest.mark.parametrize(
    ("wait", "has_step", "resumes"),
    [
        (lambda task: task.receive(), True, True),
        (lambda task: task.confirm("Ship?"), True, True),
        (lambda task: task.sleep("3d"), False, False),
    ],
)
def test_a_run_that_stores_a_step_and_waits_ends_a_pause(cluster, caplog, wait, has_step, resumes):
    def handler(task):
        if is_down:
            raise ConnectionError("the provider is down")
        if has_step:
            task.step("submit", time.sleep, 1)
        wait(task)

    is_down = True
    with cluster.connect("a") as m:
        for number in range(8):
            m.create(f"Order {number}")
    cluster.start("a", lambda m: m.serve(handler, under="/", jobs=2, patience="1h", replay=True))
    cluster.sleep(3)
    assert "pauses, because its tasks keep failing" in caplog.text
    is_down = False
    cluster.sleep(30)
    assert ("this worker resumes" in caplog.text) == resumes


@pytest.mark.parametrize(
    ("wait", "count", "warnings"),
    [
        (lambda task: task.sleep("3d"), 5, 1),
        (lambda task: task.receive(), 5, 1),
        (lambda task: task.sleep("3d"), 4, 0),
        (lambda _: time.sleep(100), 5, 0),
    ],
)
def test_a_map_warns_once_if_waiting_tasks_hold_its_inputs_back(
    cluster, caplog, monkeypatch, *, wait, count, warnings
):
    monkeypatch.setattr(mapping, "BATCH_TASKS", 2)
    monkeypatch.setattr(mapping, "OPEN_MAX", 4)
    cluster.start("a", lambda m: m.serve(wait, under="/", replay=True))
    cluster.start("a", lambda m: list(m.map(range(count))))
    cluster.sleep(40)
    assert caplog.text.count("create such tasks with m.create") == warnings
