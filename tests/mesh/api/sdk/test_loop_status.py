"""What `serve` and `work()` tell their node of their jobs and steps."""

import threading

import anyio
import pytest
import trio

from mesh import connect
from mesh.api.sdk.loops.loop_status import LoopStatus
from mesh.storage.registry_file import RegistryFile
from mesh.storage.worker_status import BEAT_S, WorkerStatus, parse_status
from tests.waiting import wait_until


def listed(m, jobs):
    return [it for it in m.ask("worker_list", under=jobs) if it["under"] == jobs]


def step_of(m, jobs):
    runs = [run for worker in listed(m, jobs) for run in worker["runs"]]
    return next((run["step"] for run in runs), None)


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["serve", "async", "work()"])
def test_a_loop_is_listed_with_its_version_and_innermost_step(m, jobs, monkeypatch, kind):
    monkeypatch.setenv("MESH_WORKER_VERSION", "2027.1")
    monkeypatch.setenv("PROVIDER_API_KEY", "sk-0123456789abcdef")
    may_end = threading.Event()

    def handler(task):
        task.step("outer", lambda: task.step("call sk-0123456789abcdef", may_end.wait, 60))

    async def async_handler(task):
        async def outer():
            await task.step("call sk-0123456789abcdef", anyio.to_thread.run_sync, may_end.wait, 60)

        await task.step("outer", outer)

    def program():
        if kind != "work()":
            chosen = handler if kind == "serve" else async_handler
            m.serve(chosen, under=jobs, jobs=3, until_empty=True, skills=["gpu"])
            return
        for task in m.work(under=jobs, until_empty=True, skills=["gpu"]):
            with task:
                handler(task)

    m.create("one", under=jobs)
    thread = threading.Thread(target=program)
    thread.start()
    try:
        step = wait_until(lambda: step_of(m, jobs), "the step")
        (worker,) = listed(m, jobs)
    finally:
        may_end.set()
        thread.join()
    assert step.startswith("outer / call ") and "0123" not in step
    expected = {"state": "busy", "busy": 1, "version": "2027.1", "skills": ["gpu"]}
    expected |= {"kind": kind, "jobs": None} if kind == "work()" else {"kind": "serve", "jobs": 3}
    assert worker.items() >= expected.items()
    wait_until(lambda: not listed(m, jobs), "the loop's end")


class Recorder(RegistryFile):
    def __init__(self):
        self.writes = []

    def _path(self, suffix):
        raise NotImplementedError

    def write_status(self, text):
        self.writes.append((trio.current_time(), parse_status(text.encode()).busy))


class Run:
    has_lent_job = False

    def running_step(self):
        return None


async def test_only_beats_and_lasting_changes_are_written(autojump_clock):
    file = Recorder()
    status = LoopStatus(file, WorkerStatus())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(status.keep_written)
        for begins_s, ends_s in ((2, 2.5), (12.5, 15)):
            await trio.sleep_until(begins_s)
            status.begin(run := Run())
            await trio.sleep_until(ends_s)
            status.end(run)
        await trio.sleep(2 * BEAT_S)
        nursery.cancel_scope.cancel()
    assert file.writes == [(0, 0), (10, 0), (13.5, 1), (15.5, 0), (25.5, 0)]


@pytest.mark.integration
def test_a_run_that_raised_on_a_paused_worker_shows_its_error(m, jobs):
    def handler(task):
        if len(raised) < 7:
            raised.append(task.id)
            raise FileNotFoundError("the model file is missing")

    def runs():
        return [run for task in set(raised) for run in m.show(task)["attempts"] if run["ended"]]

    raised = []
    for number in range(25):
        m.create(str(number), under=jobs)
    with connect(home=m.session.state.link.home) as worker:
        thread = threading.Thread(target=worker.serve, args=[handler], kwargs={"under": jobs})
        thread.start()
        spared = wait_until(lambda: [run for run in runs() if run["outcome"] == "released"])
    thread.join()
    assert spared[0]["cause"] == "error" and "model file is missing" in spared[0]["reason"]


@pytest.mark.integration
def test_a_run_that_ended_in_a_wait_says_so(m, jobs):
    task = m.create("one", under=jobs)
    for claimed in m.work(under=jobs):
        with claimed:
            claimed.receive()
        break
    (run,) = m.show(task)["attempts"]
    assert (run["outcome"], run["cause"]) == ("released", "waiting")
    assert run["explanation"] == "its handler began to wait for a message"
