"""
Every worker is equal: the same cases on `mesh work`, `work()` and `serve`.

Each worker has one job and works until nothing is left. A task's title says what its run does.
"""

import os
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import anyio
import pytest

import mesh
from tests.mesh.api.sdk.serving import MESH, note
from tests.waiting import wait_until

pytestmark = [pytest.mark.quick, pytest.mark.integration]
#: A run that nothing stops gives up after this many seconds, and fails its test.
HOLD_S = 60
SCRIPT = f"""
mesh() {{ {shlex.quote(MESH)} "$@"; }}
echo "$MESH_TASK_TITLE" >> runs
case "$MESH_TASK_TITLE $MESH_TASK_ATTEMPT" in
  echo*) tr -d '"' < "$MESH_INPUT_FILE"; exit;;
  "flaky 1") echo the model is down; exit 1;;
  broken*) [ -e repaired ] || {{ echo the key is wrong; exit 1; }};;
  "snooze 1") mesh release "$MESH_TASK_ID" --later 1s; exit;;
  "conclude 1") mesh done "$MESH_TASK_ID" --result own; exit 1;;
  "gate 1") until [ -e open ]; do sleep 0.1; done;;
  "ask 1") mesh ask "$MESH_TASK_ID" Which?; exit;;
  "spend 1") mesh usage record "$MESH_TASK_ID" --cost 0.6; sleep {HOLD_S}; echo unstopped >> runs;;
  "hold 1") sleep {HOLD_S}; echo unstopped >> runs;;
esac
echo ok
"""


def begin(folder, task):
    note(folder, task.title)
    match task.title, task.attempt:
        case "flaky", 1:
            raise ValueError("the model is down")
        case "broken", _ if not (folder / "repaired").exists():
            raise ValueError("the key is wrong")
        case "snooze", 1:
            raise mesh.Snooze(1)


async def run_async(folder, task):
    begin(folder, task)
    match task.title, task.attempt:
        case "conclude", 1:
            await task.session.done(task, result="own")
        case "gate", 1:
            while not (folder / "open").exists():  # noqa: ASYNC110
                await anyio.sleep(0.1)
        case "ask", _:
            return await task.ask("Which?")
        case (("spend" | "hold"), 1):
            if task.title == "spend":
                await task.spend(cost=0.3)
                await task.spend(cost=0.3)
            await anyio.sleep(HOLD_S)
            note(folder, "unstopped")
    return task.input or "ok"


def run_plain(m, folder, task):
    begin(folder, task)
    match task.title, task.attempt:
        case "conclude", 1:
            m.done(task, result="own")
        case "gate", 1:
            wait_until((folder / "open").exists, "the gate", within_s=HOLD_S)
        case "ask", _:
            return task.ask("Which?")
        case (("spend" | "hold"), 1):
            if task.title == "spend":
                task.spend(cost=0.6)
            for _ in range(10 * HOLD_S):
                time.sleep(0.1)
                task.progress(1)
            note(folder, "unstopped")
    return task.input or "ok"


def command(home, under, folder):
    words = [MESH, "--home", home, "work", "--under", under, "--until-empty", "--no-keep-awake"]
    ended = subprocess.run(
        [*words, "--", "sh", "-c", SCRIPT], cwd=folder, env={**os.environ, "HOME": str(folder)},
        capture_output=True, timeout=3 * HOLD_S, check=False,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stderr


async def work_async(home, under, folder):
    async with mesh.connect(home=home) as m:
        async for task in m.work(under=under, until_empty=True):
            async with task:
                task.result = await run_async(folder, task)


def work_plain(home, under, folder):
    with mesh.connect(home=home) as m:
        for task in m.work(under=under, until_empty=True):
            with task:
                task.result = run_plain(m, folder, task)


async def serve_async(home, under, folder):
    async with mesh.connect(home=home) as m:
        await m.serve(partial(run_async, folder), under=under, until_empty=True)


def serve_plain(home, under, folder):
    with mesh.connect(home=home) as m:
        m.serve(partial(run_plain, m, folder), under=under, until_empty=True)


FULL = pytest.mark.full
WORKERS = [
    pytest.param(command, id="mesh work", marks=FULL),
    pytest.param(partial(anyio.run, work_async, backend="trio"), id="work-trio", marks=FULL),
    pytest.param(partial(anyio.run, work_async), id="work-asyncio", marks=FULL),
    pytest.param(work_plain, id="work-plain"),
    pytest.param(partial(anyio.run, serve_async, backend="trio"), id="serve-trio", marks=FULL),
    pytest.param(partial(anyio.run, serve_async), id="serve-asyncio"),
    pytest.param(serve_plain, id="serve-plain", marks=FULL),
]


class Worker:
    def __init__(self, start, folder):
        self.start, self.folder, self._file = start, folder, folder / "runs"
        self._file.touch()

    def runs(self):
        return self._file.read_text().split()

    def drain(self, meanwhile=None):
        """Work until nothing is left, calling *meanwhile* during the first run."""
        running = self.start()
        if meanwhile:
            wait_until(lambda: self.runs() or running.done(), "a run", within_s=HOLD_S)
            meanwhile()
        running.result(2 * HOLD_S)
        return self.runs()


@pytest.fixture(params=WORKERS)
def worker(request, node_home, m, jobs, tmp_path):
    with ThreadPoolExecutor() as pool:
        yield Worker(partial(pool.submit, request.param, node_home, jobs, tmp_path), tmp_path)
        m.archive(jobs)


@pytest.fixture
def create(m, jobs):
    """Create a task that fails for good if it uses an attempt."""
    return partial(m.create, under=jobs, set={"max_retries": 0})


def test_it_takes_its_own_ready_tasks_by_urgency(m, create, worker):
    create("second", priority=2)
    first = create("echo", priority=1, input="größer")
    create("third", priority=3, after=[first])
    create("waits", after=[m.create("elsewhere")])
    assert worker.drain() == ["echo", "second", "third"]
    assert m.result(first, timeout_s=0) == "größer"


def test_it_waits_for_the_retry_of_a_failed_task(m, create, worker):
    task = create("flaky", set={"max_retries": 1})
    assert worker.drain() == ["flaky", "flaky"]
    assert m.result(task, timeout_s=0) == "ok"


@pytest.mark.parametrize("operation", ["cancel", "archive"])
def test_a_withdrawn_task_ends_its_run_and_not_the_worker(m, create, worker, operation):
    task, _ = create("hold", priority=1), create("next")
    assert worker.drain(lambda: m.ask(operation, node=task.id)) == ["hold", "next"]
    assert (m.show(task).stage, m.show(task)["result"]) == ("cancelled", None)


def test_a_lost_claim_ends_its_run_and_uses_no_attempt(m, create, worker):
    task = create("hold")
    assert worker.drain(lambda: m.ask("release", node=task.id, force=True)) == ["hold", "hold"]
    assert m.result(task, timeout_s=0) == "ok"


def test_the_brake_stops_a_run_and_uses_no_attempt(m, jobs, create, worker):
    def brake():
        assert m.ask("pause", node=jobs, now=True)["stopping"] == 1

    task = create("hold")
    assert worker.drain(brake) == ["hold"]
    assert m.show(task).stage == "paused"
    m.ask("resume", node=jobs)
    assert worker.drain() == ["hold", "hold"]
    assert m.result(task, timeout_s=0) == "ok"


def test_a_hard_budget_stops_a_run_and_uses_no_attempt(m, jobs, create, worker):
    m.ask("budget_set", node=jobs, cost=0.5, hard=True)
    task, _ = create("spend", priority=1), create("next")
    assert worker.drain() == ["spend"]
    assert m.show(task)["usage"]["cost_usd"] == 0.6
    m.ask("budget_set", node=jobs, cost=50, hard=True)
    assert worker.drain() == ["spend", "spend", "next"]
    assert m.result(task, timeout_s=0) == "ok"


def test_a_question_frees_the_job_and_uses_no_attempt(m, create, worker):
    task, _ = create("ask", priority=1), create("next")
    assert worker.drain() == ["ask", "next"]
    assert m.show(task).stage == "needs_answer"
    m.answer(task, "ok")
    assert worker.drain() == ["ask", "next", "ask"]
    assert m.result(task, timeout_s=0) == "ok"


def test_a_failure_leaves_a_log(m, create, worker):
    task = create("flaky")
    assert worker.drain() == ["flaky"]
    assert "the model is down" in list(m.logs(task))[-1]


def test_a_deferred_task_runs_again_and_uses_no_attempt(m, create, worker):
    task = create("snooze")
    assert worker.drain() == ["snooze", "snooze"]
    assert m.result(task, timeout_s=0) == "ok"


def test_a_run_that_has_ended_its_task_itself_has_the_last_word(m, create, worker):
    task = create("conclude")
    assert worker.drain() == ["conclude"]
    assert m.result(task, timeout_s=0) == "own"


@FULL
def test_a_time_limit_ends_a_run_and_uses_an_attempt(m, create, worker):
    task = create("hold", set={"max_retries": 0, "max_duration": "1s"})
    assert worker.drain() == ["hold"]
    assert m.show(task).stage == "failed"


@FULL
def test_the_limit_per_task_stops_only_its_run(m, jobs, create, worker):
    m.set_budget(jobs, cost=50, per_task=0.5, hard=True)
    task, _ = create("spend", priority=1), create("next")
    assert worker.drain() == ["spend", "next"]
    assert m.show(task)["wait"]["code"] == "whole_budget"


def test_a_cancelled_swarm_ends_its_run_and_starts_nothing(m, jobs, create, worker):
    tasks = create("hold", priority=1), create("next")
    assert worker.drain(lambda: m.cancel(jobs)) == ["hold"]
    m.ask("reopen", node=jobs)
    assert worker.drain() == ["hold", "hold", "next"]
    assert [m.result(task, timeout_s=0) for task in tasks] == ["ok", "ok"]


@FULL
def test_a_drained_worker_finishes_its_run_and_takes_no_other(node_home, m, create, worker):
    def drain():
        subprocess.run([MESH, "--home", node_home, "drain", "--all"], check=True)
        (worker.folder / "open").touch()

    tasks = create("gate", priority=1), create("next")
    assert worker.drain(drain) == ["gate"]
    assert [m.show(task).stage for task in tasks] == ["done", "ready"]


@FULL
def test_a_broken_worker_pauses_and_fails_no_task(m, create, worker):
    def mend():
        def shown():
            return [m.show(task)["wait"] or {} for task in tasks[2:4]]

        wait_until(lambda: "the key is wrong" in str(shown()), "a pause", within_s=HOLD_S)
        assert "worker_paused" in [wait.get("code") for wait in shown()]
        (worker.folder / "repaired").touch()

    tasks = [create("broken", set={"max_retries": 1}) for _ in range(22)]
    assert len(worker.drain(mend)) < 30
    assert {m.show(task).stage for task in tasks} == {"done"}
