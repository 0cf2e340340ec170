"""What the manual says of `create`, `map`, `result` and `Cluster`."""

import itertools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import mesh
from mesh.testing import Cluster

pytestmark = pytest.mark.full


@pytest.fixture
def echo(m, jobs):
    """Serve `jobs` in a thread, and return the inputs that have run."""

    def handler(task):
        runs.append(task.input)
        return task.input

    runs = []
    threading.Thread(target=lambda: m.serve(handler, under=jobs, jobs=4), daemon=True).start()
    return runs


@pytest.mark.parametrize("key", ["first try", " two\nlines\t", "é" * 150, "k" * 900, "a:1", "\0"])
def test_a_key_finds_its_batch_again(m, jobs, echo, key):
    """With the same `key`, `map` returns the stored results; a new key computes them again."""
    for name in (key, key, f"{key}2"):
        assert {it.index: it.result for it in m.map(["a", "b"], under=jobs, key=name)} == {
            0: "a",
            1: "b",
        }
    assert sorted(echo) == ["a", "a", "b", "b"]


def test_a_longer_batch_under_the_same_key_runs_only_what_is_new(m, jobs, echo):
    """`map` finds the tasks of its `key`, yields all their results, and only the others run."""
    for size in (2, 4, 3):
        results = [it.result for it in m.map(range(size), under=jobs, key="march")]
        assert sorted(results) == list(range(size))
    assert sorted(echo) == [0, 1, 2, 3]


@pytest.mark.parametrize("inputs", [itertools.count(), range(sys.maxsize)], ids=["count", "range"])
def test_the_tasks_of_an_abandoned_map_go_on(m, jobs, echo, until, inputs):
    """`map` creates tasks as you iterate. If you stop, those that it has created go on."""
    m.update(jobs, set={"tasks_max": 5})
    for _ in m.map(inputs, under=jobs):
        break
    until(lambda: not any(m.backlog(under=jobs).values()))
    assert len(echo) == len(m.list(under=jobs, kind="task")) >= 5


def test_map_reads_its_inputs_on_the_thread_that_iterates(m, jobs, echo):
    """`map` reads its inputs in batches, on the thread that iterates."""
    inputs = (threading.current_thread().name for _ in range(2))
    assert [it.result for it in m.map(inputs, under=jobs)] == [threading.current_thread().name] * 2


def test_a_failed_task_stays_failed_until_a_redrive(m, jobs):
    """A failed task stays failed in later runs, until `redrive`; a cancelled one raises too."""

    def handler(task):
        if task.input == "unwanted":
            m.cancel(task)
        elif task.attempt == 1:
            raise mesh.Fail("no text")

    def stages():
        outcomes = m.map(["bad", "unwanted"], under=jobs, key="march")
        return {it.input: it for it in outcomes}

    threading.Thread(target=lambda: m.serve(handler, under=jobs), daemon=True).start()
    for _ in range(2):
        ends = stages()
        assert (ends["bad"].stage, ends["unwanted"].stage) == ("failed", "cancelled")
    with pytest.raises(mesh.TaskFailed):
        ends["unwanted"].result  # noqa: B018 - reading it raises
    m.ask("redrive", node=ends["bad"].id)
    assert stages()["bad"].stage == "done"


def test_result_takes_an_item_its_id_or_its_path(m):
    """Pass an item, its id or its path. The result of `m.done` is always text."""
    title = "abcdefghijklmnopqrstuvwxyz"
    task = m.create(title)
    m.done(task, result="1")
    for name in (task, task.id, task.short, f"/{title}"):
        assert m.result(name, timeout_s=0) == "1"


def test_the_waits_of_one_session_do_not_disturb_each_other(m, jobs, run):
    """Each request of a web server waits with its own timeout, and gets its own result or error."""

    async def main(session):
        async def wait(name, task, timeout_s):
            try:
                ends[name] = await session.result(task, timeout_s=timeout_s)
            except mesh.MeshError as error:
                ends[name] = type(error)

        async with anyio.create_task_group() as group:
            for number in range(50):
                group.start_soon(wait, number, slow, None)
            await wait("missing", "a" * 26, 30)
            await wait("no task", jobs, 30)
            await wait("timeout", slow, 0.1)
            with anyio.move_on_after(0.05):
                await wait("cancelled", slow, None)
            await session.done(slow, result="late")

    ends, slow = {}, m.create("Slow", under=jobs)
    run(main)
    errors = {"missing": mesh.NotFound, "no task": mesh.Precondition, "timeout": mesh.Unavailable}
    assert ends == dict.fromkeys(range(50), "late") | errors


def test_a_result_is_awaited_across_a_question_and_a_retry(m, jobs, until):
    """`result` waits until a worker has done the task."""

    def handler(task):
        if task.attempt == 1:
            raise ValueError("once")
        return task.ask("Which?")

    task = m.create("Report", under=jobs)
    threading.Thread(target=lambda: m.serve(handler, under=jobs), daemon=True).start()
    with ThreadPoolExecutor() as pool:
        result = pool.submit(m.result, task, timeout_s=30)
        until(lambda: m.questions(under=jobs))
        m.answer(task, "the moon")
    assert result.result() == "the moon"


@pytest.mark.parametrize("kind", ["task", "project", "swarm"])
def test_custom_fields_keep_their_names(m, jobs, kind):
    """`set` stores any field, and an input has nothing to do with a field named `input`."""
    names = ("batch", "batch_size", "steps", "era", "timeout", "retries", "traceback", "grace")
    item = m.create("Custom", kind=kind, under=jobs, set=dict.fromkeys(names, "mine"))
    assert {m.show(item).fields[name] for name in names} == {"mine"}


@pytest.mark.parametrize("value", [{1: 2}, {1}, b"x", float("nan"), object()], ids=type)
def test_map_refuses_an_input_without_a_json_form(m, jobs, value):
    """For any other type, a key that is not a string or NaN, `map` raises `UsageError`."""
    with pytest.raises(mesh.UsageError):
        list(m.map([value], under=jobs))


def test_events_tell_of_each_failure_and_completion(m, jobs):
    """A lead follows `task.failed` and `task.completed`."""

    def handler(task):
        if task.title != "Good":
            raise ValueError("no")

    for title in ("Bad", "Bad", "Bad", "Bad", "Good"):
        m.create(title, under=jobs, priority=4 * (title == "Good"), set={"max_retries": 0})
    with m.events(under=jobs, types=["task.failed", "task.completed"]) as events:
        m.serve(handler, under=jobs, until_empty=True)
        seen = [(it.type, it.title) for it in itertools.islice(events, 5)]
    assert seen == [("task.failed", "Bad")] * 4 + [("task.completed", "Good")]


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["map", "result"])
def test_a_wait_for_a_worker_is_logged_once(m, jobs, caplog, until, wait):
    """`map` and `result` log once if they have waited 5 s for a worker."""
    with ThreadPoolExecutor() as pool:
        if wait == "map":
            pool.submit(list, m.map([1], under=jobs))
        else:
            pool.submit(m.result, m.create("Lonely", under=jobs))
        try:
            until(lambda: caplog.records)
            threading.Event().wait(6)
        finally:
            m.serve(lambda _: None, under=jobs, until_empty=True)
    assert [it.name for it in caplog.records] == ["mesh"]


# -- several machines ---------------------------------------------------------------------------


def test_every_wait_on_a_killed_node_raises_unavailable():
    """`kill` stops a node without notice, so that its sessions raise `Unavailable`."""
    with ThreadPoolExecutor() as pool, Cluster(["a"]) as cluster, cluster.connect("a") as m:
        idle, task = m.create("Idle", kind="swarm"), m.create("Open")
        waits = [
            pool.submit(m.result, task),
            pool.submit(list, m.map([1])),
            pool.submit(list, m.work(under=idle)),
            pool.submit(m.serve, print, under=idle),
        ]
        while len(m.ready()) < 2:
            pass
        cluster.kill("a")
        assert [type(it.exception(30)) for it in waits] == [mesh.Unavailable] * 4


@pytest.mark.slow
def test_plain_code_that_was_taken_over_still_delivers(until):
    """If another machine takes the task over, it still gets the result of plain code that ends."""

    def slow(task):
        cluster.converge()
        cluster.partition("a")
        until(b.ready)
        b.claim(task)
        cluster.heal()
        until(lambda: task.is_lost)
        return "from a"

    with (
        Cluster(["a", "b", "c"]) as cluster,
        cluster.connect("a") as a,
        cluster.connect("b") as b,
    ):
        task = a.create("Slow")
        threading.Thread(target=a.serve, args=[slow], kwargs={"under": "/"}, daemon=True).start()
        assert a.result(task, timeout_s=60) == "from a"


@pytest.mark.slow
def test_both_sides_of_a_partition_work_and_one_result_stands():
    """If both sides work during a partition, both may do the same task. One result stands."""
    with Cluster(["a", "b"]) as cluster, cluster.connect("a") as a, cluster.connect("b") as b:
        task = a.create("Twice")
        cluster.converge()
        cluster.partition("a")
        a.serve(lambda _: "a", under="/", until_empty=True)
        b.serve(lambda _: "b", under="/", until_empty=True)
        assert (a.result(task), b.result(task)) == ("a", "b")
        cluster.heal()
        cluster.converge()
        assert a.result(task) == b.result(task)
