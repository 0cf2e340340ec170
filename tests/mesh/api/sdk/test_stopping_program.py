"""A stop is not the task's fault, and a program that gets SIGTERM ends once and in order."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import BrokenExecutor
from contextlib import contextmanager, suppress

import pytest

import mesh
from mesh.api.sdk.process.signal_actions import Action
from mesh.api.sdk.process.termination import TERMINATION
from mesh.api.sdk.runs import settlement
from mesh.core.limits import SIGNAL_ECHO_S
from tests.mesh.api.sdk.serving import fill, stages
from tests.waiting import WAIT_S_MAX, until, wait_until

pytestmark = pytest.mark.integration

TERMINATED = subprocess.CalledProcessError(-signal.SIGTERM, "convert")


@pytest.fixture
def request_stop(monkeypatch):
    """A function that sets what the signal sets."""
    return lambda: monkeypatch.setattr(TERMINATION, "is_requested", True)


def raise_in_block(task, error, before):
    with task:
        before()
        raise error


@pytest.mark.parametrize("origin", ["work", "claim"])
@pytest.mark.parametrize(
    ("error", "stage"),
    [
        (ValueError("the client is closed"), "ready"),
        (mesh.Fail("the input is wrong"), "failed"),
        (ExceptionGroup("two", [OSError(), mesh.Fail("the input is wrong")]), "failed"),
        (mesh.Snooze(600), "waiting"),
    ],
)
def test_after_the_signal_only_a_chosen_outcome_stands(
    m, jobs, request_stop, *, origin, error, stage
):
    [created] = fill(m, jobs, 1)
    task = next(m.work(under=jobs)) if origin == "work" else m.claim(created)
    raise_in_block(task, error, request_stop)
    assert stages(m, [created]) == [stage]


def test_the_same_holds_for_a_task_file(tmp_path, request_stop, caplog):
    with mesh.connect(f"sqlite:{tmp_path / 'tasks.db'}") as m:
        created = m.create("Clip", retries=0)
        raise_in_block(m.claim(created), ValueError("the client is closed"), request_stop)
        assert m.show(created).status == "pending"
    assert "ValueError: the client is closed" in caplog.text


@pytest.mark.parametrize("error", [TERMINATED, BrokenExecutor()])
def test_the_error_of_a_terminated_program_waits_for_the_signal(
    m, jobs, request_stop, monkeypatch, error
):
    monkeypatch.setattr(settlement, "SIGNAL_ECHO_S", WAIT_S_MAX)
    [created] = fill(m, jobs, 1)
    signal_comes = threading.Timer(0.2, request_stop)
    raise_in_block(m.claim(created), error, signal_comes.start)
    signal_comes.join()
    assert stages(m, [created]) == ["ready"]


def test_without_a_stop_that_error_fails_the_task(m, jobs, monkeypatch):
    monkeypatch.setattr(settlement, "SIGNAL_ECHO_S", 0)
    [created] = fill(m, jobs, 1)
    raise_in_block(m.claim(created), TERMINATED, bool)
    assert stages(m, [created]) == ["failed"]


@pytest.mark.parametrize("is_cancelled_first", [False, True])
def test_a_handler_in_a_map_is_interrupted_when_its_session_closes(
    node_home, m, jobs, is_cancelled_first
):
    [parent] = fill(m, jobs, 1)
    nobodys = m.create("Unserved", kind="swarm").id

    async def handler(task):
        return await task.map("parts", [1], under=nobodys)

    async def main():
        async with mesh.connect(home=node_home) as session:
            serving = asyncio.create_task(session.serve(handler, under=jobs))
            await until(lambda: session.state.waits._blocked)
            if is_cancelled_first:
                serving.cancel()
        with suppress(asyncio.CancelledError):
            await serving

    asyncio.run(main())
    assert stages(m, [parent]) == ["ready"]


def test_a_session_leaves_the_signal_as_it_found_it(node_home):
    before = signal.getsignal(signal.SIGTERM), Action.current().function
    with mesh.connect(home=node_home) as m:
        assert Action.current().function == before[1]
        m.serve(print, under=m.create("Idle", kind="swarm"), grace=5, until_empty=True)
        assert Action.current().function == before[1]
    assert (signal.getsignal(signal.SIGTERM), Action.current().function) == before


@contextmanager
def started(text, *arguments):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [sys.executable, "-c", text, *map(str, arguments)]
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes) as process:
        try:
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


WORKER = """
import os, signal, subprocess, sys, threading, time, mesh
from mesh.api.sdk.process import termination
home, under, case = sys.argv[1:]
def handler(task):
    if case == "program":
        subprocess.run(["sh", "-c", "echo ready; exec sleep 600"], check=True)
    print("ready", flush=True)
    os.read(0, 1)
if case == "echo":
    termination.SIGNAL_ECHO_S = 600
if case == "other thread":
    termination.EXIT_S_MAX = 0.1
    threading.Thread(target=time.sleep, args=[600]).start()
try:
    with mesh.connect(home=home) as m:
        if case == "other thread":
            threading.Thread(target=lambda: m.serve(handler, under=under, grace=600)).start()
            time.sleep(600)
        m.serve(handler, under=under, grace=600)
finally:
    if case == "echo":
        signal.raise_signal(signal.SIGTERM)
        print("cleaned up")
"""


def begin_grace(worker):
    worker.terminate()
    assert "to finish" in worker.stderr.readline()


def test_an_echo_cuts_neither_the_grace_nor_the_clean_up(node_home, m, jobs):
    tasks = fill(m, jobs, 1)
    with started(WORKER, node_home, jobs, "echo") as worker:
        begin_grace(worker)
        worker.terminate()
        assert worker.communicate(timeout=WAIT_S_MAX)[0] == "cleaned up\n"
        assert worker.returncode == 128 + signal.SIGTERM
    assert stages(m, tasks) == ["done"]


BY_DEFAULT = """
import sys, time, mesh
from mesh.api.sdk.process.termination import TERMINATION
home, under, case = sys.argv[1:]
def until_quiet():
    print("ready", flush=True)
    while not TERMINATION.is_requested or TERMINATION.may_cause_errors:
        time.sleep(0.05)
def handler(task):
    task.step("mail", until_quiet)
    if case == "error":
        raise ValueError("the reply has no id")
    task.step("file", print, "filed")
with mesh.connect(home=home) as m:
    m.serve(handler, under=under)
"""


@pytest.mark.parametrize(("case", "stage"), [("sound", "ready"), ("error", "failed")])
def test_a_run_ends_in_its_own_way_within_the_default_grace(node_home, m, jobs, case, stage):
    tasks = fill(m, jobs, 1)
    with started(BY_DEFAULT, node_home, jobs, case) as worker:
        worker.terminate()
        assert worker.wait(WAIT_S_MAX) == 128 + signal.SIGTERM
    assert stages(m, tasks) == [stage]


def test_a_later_signal_ends_the_process(node_home, m, jobs):
    fill(m, jobs, 1)
    with started(WORKER, node_home, jobs, "plain") as worker:
        begin_grace(worker)
        time.sleep(SIGNAL_ECHO_S)
        worker.terminate()
        assert worker.wait(WAIT_S_MAX) == -signal.SIGTERM


def test_a_signal_to_the_group_does_not_fail_the_task(node_home, m, jobs):
    tasks = fill(m, jobs, 1)
    with started(WORKER, node_home, jobs, "program") as worker:
        os.killpg(worker.pid, signal.SIGTERM)
        assert worker.wait(WAIT_S_MAX) == 128 + signal.SIGTERM
    assert stages(m, tasks) == ["ready"]


def test_other_threads_do_not_keep_the_process_after_a_threads_grace(node_home, m, jobs):
    tasks = fill(m, jobs, 1)
    with started(WORKER, node_home, jobs, "other thread") as worker:
        begin_grace(worker)
        assert "has not exited" in worker.communicate(timeout=WAIT_S_MAX)[1]
        assert worker.returncode == -signal.SIGTERM
    assert stages(m, tasks) == ["done"]


GREENLETS = """
from gevent import monkey
monkey.patch_all()
import signal, sys, threading, time, mesh
def handler(task):
    print("ready", flush=True)
    signal.raise_signal(signal.SIGTERM)
with mesh.connect(home=sys.argv[1]) as m:
    threading.Thread(target=lambda: m.serve(handler, under=sys.argv[2], grace=600)).start()
    try:
        time.sleep(600)
    except SystemExit:
        print("exit")
        raise
"""


@pytest.mark.new_interpreter
def test_under_gevent_a_threads_grace_ends_in_the_main_greenlet(node_home, m, jobs):
    tasks = fill(m, jobs, 1)
    with started(GREENLETS, node_home, jobs) as worker:
        assert worker.wait(WAIT_S_MAX) == 128 + signal.SIGTERM
        assert worker.stdout.read() == "exit\n"
    assert stages(m, tasks) == ["done"]


LATE_MAIN_THREAD = """
import signal, sys, threading, mesh
def handler(task):
    print("ready", flush=True)
    # Python notes this signal, but the sleeping main thread does not wake to handle it.
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
    raise RuntimeError("the converter has died")
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(handler, under=sys.argv[2], grace=600)
"""


def test_an_error_does_not_overtake_the_signal(node_home, m, jobs):
    tasks = fill(m, jobs, 1)
    with started(LATE_MAIN_THREAD, node_home, jobs) as worker:
        assert worker.wait(WAIT_S_MAX) == 128 + signal.SIGTERM
    assert stages(m, tasks) == ["ready"]


HANDLER_IN_C = """
import atexit, faulthandler, signal, sys, time, mesh
home, under, when = sys.argv[1:]
def register(_task=None):
    faulthandler.register(signal.SIGTERM, chain=True)
if when == "before the session":
    register()
with mesh.connect(home=home) as m:
    if when == "in the session":
        register()
    m.serve(register if when == "in a serve" else bool, under=under, until_empty=True)
print("ready", flush=True)
while True:
    time.sleep(0.05)
"""


@pytest.mark.parametrize("when", ["before the session", "in the session", "in a serve"])
def test_a_handler_in_c_outlasts_the_session(node_home, m, jobs, when):
    fill(m, jobs, 1)
    with started(HANDLER_IN_C, node_home, jobs, when) as program:
        program.terminate()
        assert "most recent call first" in program.communicate(timeout=WAIT_S_MAX)[1]
        assert program.returncode == -signal.SIGTERM


IDLE_CHAIN = """
import signal, sys, mesh
def flush(number, frame):
    previous(number, frame)
    print("flushed")
with mesh.connect(home=sys.argv[1]) as m:
    previous = signal.signal(signal.SIGTERM, flush)
    print("ready", flush=True)
    next(m.work(under=sys.argv[2]))
"""


def test_a_chained_handler_ends_a_loop_that_waits_for_a_task(node_home, m, jobs):
    with started(IDLE_CHAIN, node_home, jobs) as program:
        wait_until(lambda: m.ask("worker_list", under=jobs))
        program.terminate()
        assert program.communicate(timeout=WAIT_S_MAX)[0] == "flushed\n"
        assert program.returncode == 128 + signal.SIGTERM
