"""`map`: outcomes as they come, bounds, resuming and progress."""

import itertools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh
from mesh.api.sdk import mapping
from mesh.features.tasks.batches import values

pytestmark = pytest.mark.integration


@pytest.fixture
def runs(node_home, jobs):
    """Serve the jobs in the background, and list the inputs of the runs."""
    inputs = []

    async def double(task):
        inputs.append(task.input)
        if task.input == "bad":
            raise mesh.Fail("no number")
        if task.input == "ask":
            await task.ask("Which?")
        if task.input == "cancel":
            await task.session.ask("cancel", node=task.id)
        return task.input * 2

    with ThreadPoolExecutor() as pool, mesh.connect(home=node_home) as worker:
        serving = pool.submit(worker.serve, double, under=jobs, jobs=10)
        yield inputs
        worker.call(worker.session.leave)
        serving.result(30)


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(mapping, "OPEN_MAX", 6)
    monkeypatch.setattr(mapping, "BATCH_TASKS", 3)
    monkeypatch.setattr(mapping, "OPEN_PER_RUNNING", 0)


def results(outcomes):
    return [done.result for done in sorted(outcomes, key=lambda done: done.index)]


def test_each_input_gets_its_own_result_once(m, jobs, runs):
    inputs = [n % 100 for n in range(230)]
    assert results(m.map(iter(inputs), under=jobs)) == [2 * n for n in inputs]
    assert sorted(runs) == sorted(inputs)
    assert list(m.map([], under=jobs)) == []


def test_a_failure_raises_only_when_its_result_is_read(m, jobs, runs):
    by_input = {done.input: done for done in m.map(["bad", "cancel", "a"], under=jobs)}
    assert by_input["a"].result == "aa"
    for name, expected in {"bad": ("failed", "no number"), "cancel": ("cancelled", None)}.items():
        with pytest.raises(mesh.TaskFailed) as caught:
            _ = by_input[name].result
        assert (caught.value.stage, caught.value.reason) == expected
    assert len(runs) == 3


@pytest.mark.usefixtures("runs", "small")
def test_endless_inputs_are_read_only_as_tasks_end(m, jobs):
    numbers = itertools.count()
    assert len(list(itertools.islice(m.map(numbers, under=jobs), 10))) == 10
    assert next(numbers) <= 10 + 6


@pytest.mark.full
@pytest.mark.usefixtures("small")
def test_one_map_fills_more_jobs_than_it_opens_tasks_at_first(m, jobs, node_home, monkeypatch):
    def wait_for_all(_):
        together.wait()

    monkeypatch.setattr(mapping, "OPEN_PER_RUNNING", 2)
    together, numbers = threading.Barrier(20, timeout=60), itertools.count()
    with ThreadPoolExecutor() as pool, mesh.connect(home=node_home) as worker:
        serving = pool.submit(worker.serve, wait_for_all, under=jobs, jobs=20)
        assert next(m.map(numbers, under=jobs)).stage == "done"
        together.abort()
        worker.call(worker.session.leave)
        serving.result(30)
    assert 20 <= next(numbers) <= 2 * 20 + 3


@pytest.mark.usefixtures("small")
def test_a_key_resumes_and_refuses_other_inputs(m, jobs, runs):
    next(m.map(range(12), under=jobs, key="march"))
    assert results(m.map(range(12), under=jobs, key="march")) == list(range(0, 24, 2))
    for other in ("1", 1.0, True):
        with pytest.raises(mesh.Conflict):
            list(m.map([0, other], under=jobs, key="march"))
    assert sorted(runs) == list(range(12))


@pytest.mark.usefixtures("runs")
def test_it_keeps_within_a_swarms_limit_of_tasks(m, jobs):
    m.update(jobs, set={"tasks_max": 2})
    assert results(m.map(range(5), under=jobs)) == [0, 2, 4, 6, 8]


@pytest.mark.usefixtures("runs", "small")
async def test_maps_go_on_when_the_node_forgets_their_watches(node_home, jobs, monkeypatch):
    async def numbers():
        for number in range(9):
            yield number

    monkeypatch.setattr(values, "_KEPT_MAX", 1)
    async with mesh.connect(home=node_home) as m:
        maps = [m.map(numbers(), under=jobs) for _ in range(2)]
        outcomes = [await anext(it) for _ in range(9) for it in maps]
        assert [await anext(it, None) for it in maps] == [None, None]
    assert results(outcomes[::2]) == results(outcomes[1::2]) == list(range(0, 18, 2))


@pytest.mark.usefixtures("runs")
def test_a_terminal_shows_progress_and_an_archived_parent_ends_the_wait(
    m, jobs, monkeypatch, capsys
):
    monkeypatch.setattr(mapping, "_QUIET_S", 0)
    monkeypatch.setattr(mapping, "WAIT_S", 0.1)
    batch = m.create("batch", kind="project", under=jobs)
    outcomes = m.map(["ask", "a"], under=batch)
    assert (next(outcomes).result, capsys.readouterr().err) == ("aa", "")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    m.archive(batch)
    assert [done.stage for done in outcomes] == ["cancelled"]
    assert "1 of 2" in capsys.readouterr().err


def test_a_file_maps_too(tmp_path):
    with ThreadPoolExecutor() as pool, mesh.connect(f"sqlite:{tmp_path}/t.db") as m:
        pool.submit(m.serve, lambda task: [task.input], under="/", jobs=2)
        assert results(m.map([1, "1"], key="k")) == [[1], ["1"]]
        with pytest.raises(mesh.Conflict):
            list(m.map([2], key="k"))


def test_mistakes_are_refused_before_any_task_is_created(m, jobs, monkeypatch):
    # A pause between two inputs would send the first as a batch of its own.
    monkeypatch.setattr(mapping, "_BATCH_S", 600)
    for inputs, key in (("text", None), (5, None), ([1], ""), ([1, {2}], None)):
        with pytest.raises(mesh.UsageError):
            list(m.map(inputs, under=jobs, key=key))
    with pytest.raises(mesh.NotFound):
        list(m.map([1], under="/Nowhere"))
    assert m.list(under=jobs) == []
