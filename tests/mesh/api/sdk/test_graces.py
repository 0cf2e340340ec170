"""At SIGTERM every loop of a process gets its grace, and the node that they share outlasts it."""

import signal
import subprocess
import sys
from contextlib import contextmanager
from functools import partial

import pytest
import trio

import mesh
from mesh.api.sdk.process.termination import TERMINATION
from mesh.features.runs import graces
from mesh.storage.loop_registry import loop_registrations
from tests.mesh.api.sdk.embedding import running
from tests.mesh.api.sdk.serving import MESH, fill, stages
from tests.mesh.node.nodes import founded
from tests.waiting import WAIT_S_MAX, until, wait_until

pytestmark = pytest.mark.integration

PROGRAM = """
import asyncio, sys, threading, time, mesh
home, under, style = sys.argv[1:]
def handler(task):
    print("started", flush=True)
    sys.stdin.readline()
    return "paid"
def serve(m):
    m.serve(handler, under=under, grace=0 if style == "no grace" else 60)
def serve_apart():
    with mesh.connect(home=home) as m:
        serve(m)
async def idle():
    async with mesh.connect(home=home) as m:
        other = await m.create("Idle", kind="swarm")
        threading.Thread(target=serve_apart).start()
        await m.serve(print, under=other)
if style == "beside asyncio":
    asyncio.run(idle())
with mesh.connect(home=home) as m:
    if style == "main":
        serve(m)
    other = m.create("Idle", kind="swarm")
    threading.Thread(target=serve, args=[m]).start()
    if style == "beside a serve":
        m.serve(print, under=other)
    time.sleep(600)
"""


@contextmanager
def started(*command):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def busy_worker(home, under, style):
    with started(sys.executable, "-c", PROGRAM, home, under, style) as process:
        assert process.stdout.readline() == "started\n"
        yield process


def begin_grace(worker):
    worker.terminate()
    assert "get 60 s to finish" in worker.stderr.readline()


def assert_stays(process):
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(graces.BEGIN_S + 0.5)


@pytest.mark.full
@pytest.mark.parametrize("style", ["beside a serve", "beside asyncio", "alone"])
def test_a_serve_on_a_thread_gets_its_grace(node_home, m, jobs, style):
    tasks = fill(m, jobs, 2)
    with busy_worker(node_home, jobs, style) as worker:
        begin_grace(worker)
        assert_stays(worker)
        worker.stdin.close()
        assert worker.wait(WAIT_S_MAX) == 128 + signal.SIGTERM
        assert "Traceback" not in worker.stderr.read()
    assert sorted(stages(m, tasks)) == ["done", "ready"]


@pytest.mark.full
@pytest.mark.parametrize("style", ["no grace", "alone"])
def test_without_a_grace_or_at_a_second_signal_the_process_dies(node_home, m, jobs, style):
    fill(m, jobs, 1)
    with busy_worker(node_home, jobs, style) as worker:
        if style != "no grace":
            begin_grace(worker)
            assert_stays(worker)
        worker.terminate()
        assert worker.wait(WAIT_S_MAX) == -signal.SIGTERM


@pytest.mark.parametrize(
    ("grace", "tasks", "waits"), [(0, 1, False), (60, 0, False), (60, 1, True)]
)
async def test_a_node_waits_only_for_a_busy_loop_with_a_grace(
    tmp_path, monkeypatch, *, grace, tasks, waits
):
    monkeypatch.setattr(graces, "BEGIN_S", 1.0)
    runs = []

    async def handler(task):
        runs.append(task)
        await trio.sleep_forever()

    async with running(tmp_path) as node:
        for _ in range(tasks):
            await node.create("x")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(node.serve, handler, under="/", grace=grace))
            await until(lambda: TERMINATION.is_serving and len(runs) == tasks)
            began_s = trio.current_time()
            with trio.fail_after(30):
                await graces.outlast_graces(node)
            assert (trio.current_time() - began_s >= graces.BEGIN_S) == waits
            nursery.cancel_scope.cancel()
        assert loop_registrations(node.home.path) == []


@pytest.mark.full
@pytest.mark.parametrize("signals", [1, 2])
def test_a_node_outlasts_the_grace_until_a_second_signal(tmp_path, signals):
    home = founded(tmp_path / "a")
    up = (MESH, "--home", home, "up", "--foreground", "--listen", "127.0.0.1:0", "--no-mdns")
    with started(*up) as node:
        wait_until((home / "run" / "node.sock").exists)
        with mesh.connect(home=home) as m:
            jobs = m.create("Jobs", kind="swarm").id
            [task] = fill(m, jobs, 1)
        with busy_worker(home, jobs, "main") as worker:
            node.terminate()
            begin_grace(worker)
            assert_stays(node)
            if signals == 1:
                worker.stdin.close()
            else:
                node.terminate()
            assert node.wait(30) == 0
    if signals == 1:
        with mesh.init(home=home, listen=(), mdns=False) as m:
            assert m.result(task, 0) == "paid"
