"""A loop waits for a node that cannot write, and an error of one wait reaches only that wait."""

import asyncio
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest
import trio

import mesh
from mesh.api.sdk import connection, results
from mesh.api.sdk.connection import SocketSession
from mesh.api.sdk.loops import node_waits
from mesh.core.errors import StorageError
from mesh.features.runs import loops, worker_queue
from mesh.node import driver
from mesh.node.clock import wall_ms
from mesh.node.restore import restore_home
from mesh.operations.envelope import as_mesh_error
from mesh.storage.sqlite import SqliteStore
from mesh.testing import Cluster
from tests.mesh.api.sdk.embedding import running
from tests.mesh.api.sdk.serving import fill, served, stages
from tests.waiting import WAIT_S_MAX, until, wait_until

pytestmark = pytest.mark.integration

WAITS = "this worker waits for its node"
UNKNOWN_TASK = "a" * 26


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(node_waits, "RETRY_S", 0.05)
    monkeypatch.setattr(loops, "STRAY_S", 0)
    monkeypatch.setattr(driver, "RECOVER_S_MAX", 0.1)


@pytest.fixture
def full(monkeypatch):
    """An event during which every commit fails."""
    event, commit = threading.Event(), SqliteStore.commit

    def failing(self, records):
        if event.is_set():
            raise StorageError("the disk is full", hint="free space")
        commit(self, records)

    monkeypatch.setattr(SqliteStore, "commit", failing)
    return event


@pytest.fixture
def m(tmp_path):
    with mesh.init(home=tmp_path / "a", listen=(), mdns=False) as session:
        yield session


@contextmanager
def freed_once_waiting(full, caplog):
    def free():
        try:
            wait_until(lambda: f"{WAITS}: the disk is full; free space" in caplog.text)
        finally:
            full.clear()

    with ThreadPoolExecutor() as pool:
        freeing = pool.submit(free)
        yield
        freeing.result()


def serve(m, handler, under="/", **options):
    m.serve(handler, under=under, until_empty=True, **options)


def serve_async(m, handler, under="/", **options):
    async def handle(task):
        return handler(task)

    async def main():
        async with mesh.connect(home=m.session.state.link.home) as session:
            await session.serve(handle, under=under, until_empty=True, **options)

    asyncio.run(main())


def work(m, handler, **options):
    for task in m.work(until_empty=True, **options):
        with task:
            task.result = handler(task)


def work_async(m, handler, **options):
    async def main():
        async with mesh.connect(home=m.session.state.link.home) as session:
            async for task in session.work(until_empty=True, **options):
                async with task:
                    task.result = handler(task)

    trio.run(main)


def test_an_app_that_must_be_set_up_waits_for_its_node(m, full, caplog):
    app = mesh.App("shop")
    app.handler(agents_max=2)(double)

    full.set()
    with freed_once_waiting(full, caplog):
        app.serve(m, until_empty=True)

    assert m.show("/shop")["kind"] == "swarm"


def double(task, number: int) -> int:
    return 2 * number


@pytest.mark.parametrize("loop", [serve, serve_async, work, work_async])
@pytest.mark.parametrize("at", ["claim", "result"])
def test_a_full_disk_pauses_a_loop_and_repeats_no_call(m, jobs, full, caplog, *, loop, at):
    tasks, calls = fill(m, jobs, 2), []

    def handler(task):
        calls.append(task.title)
        if at == "result" and len(calls) == 1:
            full.set()
        return task.title

    if at == "claim":
        full.set()
    with freed_once_waiting(full, caplog):
        loop(m, handler, under=jobs)
    assert sorted(calls) == [m.result(task) for task in tasks] == ["0", "1"]
    assert "no longer waits" in caplog.text


def test_a_full_disk_loses_no_paid_step(m, jobs, full, caplog):
    [task], calls = fill(m, jobs, 1), []

    def pay():
        calls.append("paid")
        full.set()
        return "answer"

    with freed_once_waiting(full, caplog):
        serve(m, lambda task: task.step("ask", pay), under=jobs)
    assert (calls, m.result(task)) == (["paid"], "answer")


async def test_a_loop_on_the_nodes_own_event_loop_waits_too(tmp_path, full, caplog):
    async def handler(_):
        full.set()
        return "kept"

    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        task = await node.create("x", set={"max_retries": 0})
        nursery.start_soon(partial(node.serve, handler, under="/", until_empty=True))
        await until(lambda: WAITS in caplog.text)
        full.clear()
        assert await node.result(task) == "kept"


@pytest.mark.parametrize("loop", [serve, work])
@pytest.mark.parametrize("at", ["claim", "result"])
def test_until_empty_raises_at_last_and_other_calls_at_once(
    m, jobs, full, monkeypatch, *, loop, at
):
    monkeypatch.setattr(node_waits, "UNTIL_EMPTY_WAIT_S", 0.2)
    fill(m, jobs, 1)
    if at == "claim":
        full.set()
    try:
        with pytest.raises(StorageError, match="disk is full"):
            loop(m, lambda _: full.set(), under=jobs)
        with pytest.raises(StorageError):
            m.create("another")
    finally:
        full.clear()


async def test_a_service_waits_without_a_limit(autojump_clock):
    async def call():
        if trio.current_time() < 600:
            raise mesh.Unavailable("the disk has not responded for 30 s")
        return "stored"

    assert await node_waits.NodeWaits(has_node=True).outlast(call, until_empty=False) == "stored"


def test_a_claim_whose_response_was_an_error_is_given_back(m, jobs, monkeypatch):
    perform, errors = SocketSession.perform, [mesh.Unavailable("the disk has not responded")]

    async def failing_late(self, operation, arguments):
        response = await perform(self, operation, arguments)
        if operation == "loop_take" and errors:
            raise errors.pop()
        return response

    monkeypatch.setattr(SocketSession, "perform", failing_late)
    tasks = fill(m, jobs, 1)
    serve(m, lambda _: None, under=jobs)
    assert (errors, stages(m, tasks)) == ([], ["done"])


@pytest.mark.full
def test_a_loop_waits_for_the_peers_of_a_restored_node(tmp_path, caplog):
    with Cluster(["a", "b"]) as cluster, ThreadPoolExecutor() as pool:
        with cluster.connect("b") as b:
            task = b.create("x")
            b.ask("backup", file=str(tmp_path / "backup"))
        cluster.converge()
        cluster.partition("a", "b")
        cluster.kill("b")
        shutil.rmtree(cluster.home("b"))
        restore_home(tmp_path / "backup", cluster.home("b"), wall_ms())
        cluster.restart("b")
        with cluster.connect("b") as b:
            with pytest.raises(mesh.Precondition):
                b.create("y")
            serving = pool.submit(serve, b, lambda _: "ran")
            wait_until(lambda: f"{WAITS}: this home is being repaired" in caplog.text)
            cluster.heal()
            serving.result(WAIT_S_MAX)
            assert b.result(task) == "ran"


async def test_a_node_that_is_gone_ends_the_loop(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "RECONNECT_S_MAX", 0.1)
    errors = []

    async def program(home, task_status):
        async with mesh.connect(home=home) as session:
            task_status.started()
            with pytest.raises(mesh.Unavailable) as caught:
                await session.serve(print, under="/")
            errors.append(caught.value.message)

    async with trio.open_nursery() as nursery, served(tmp_path / "a") as home:
        await nursery.start(program, home)
    assert errors == ["the node has stopped"]


@pytest.mark.full
@pytest.mark.parametrize("error", [mesh.Denied("you may not claim tasks"), KeyError("a grant")])
def test_a_revocation_during_a_claim_ends_the_loop_by_name(monkeypatch, error):
    with Cluster(["a", "b"]) as cluster, cluster.connect("a") as a, cluster.connect("b") as b:

        async def revoked_meanwhile(search, *_, **__):
            await trio.to_thread.run_sync(partial(a.ask, "revoke", who="b", yes=True))
            await until(search.context.node.replica.writer.session_grants.revocation_reason)
            raise error

        monkeypatch.setattr(worker_queue, "claim_some", revoked_meanwhile)
        with pytest.raises(mesh.Denied, match="revoked read and write access"):
            b.serve(print, under="/")


def test_an_error_inside_a_nursery_keeps_its_class():
    error = mesh.Denied("no")
    assert as_mesh_error(ExceptionGroup("", [ExceptionGroup("", [error])])) is error


@pytest.mark.parametrize("others", [1, 2])
@pytest.mark.parametrize("fate", ["arrives", "is missing"])
async def test_a_missing_task_fails_no_other_wait(tmp_path, monkeypatch, *, others, fate):
    monkeypatch.setattr(results, "ITEMS_MAX", 1)
    perform, refusals, found = mesh.Node.perform, [], []

    async def late(self, operation, arguments):
        if operation == "values_results" and missing in arguments["nodes"] and not refusals:
            refusals.append(missing)
            raise mesh.NotFound("it has not arrived")
        return await perform(self, operation, arguments)

    async def wait(task):
        found.append(await node.result(task))

    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        tasks = [await node.create("x") for _ in range(others)]
        missing = (await node.create("late")).id if fate == "arrives" else UNKNOWN_TASK
        monkeypatch.setattr(mesh.Node, "perform", late)
        for task in tasks:
            nursery.start_soon(wait, task)
        with pytest.raises(mesh.Unavailable if fate == "arrives" else mesh.NotFound):
            await node.result(missing, 0.5)
        await node.serve(lambda _: "done", under="/", until_empty=True)
    assert (refusals, found) == ([missing], ["done"] * others)
