"""What a program and a person see of the pacer. `tests/mesh/runs/test_pacer.py` has its rules."""

import pytest

import mesh
from mesh.runs import pacer
from tests.mesh.api.sdk.serving import fill, stages
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


class RateLimitError(Exception):
    status_code = 429


@pytest.fixture(autouse=True)
def quick_tries(monkeypatch):
    monkeypatch.setattr(pacer, "TRY_S_MIN", 0.01)


def refuse(m, jobs, count):
    """Create tasks that go first, for a handler to meet the rate limit with."""
    fields = {"max_retries": 0}
    return [m.create("refused", under=jobs, priority=0, set=fields) for _ in range(count)]


def test_a_slowed_loop_runs_fewer_jobs_and_says_so_without_an_alarm(m, jobs, caplog):
    def slowed():
        causes = m.ask("report", node=jobs)["causes"]
        return [cause for cause in causes if cause["code"] == "worker_slowed"]

    def handler(task):
        if task.title == "refused":
            raise RateLimitError
        wait_until(slowed)
        seen.append((m.backlog(under=jobs)["claimed"], *slowed(), m.ask("health")))

    seen, _ = [], refuse(m, jobs, 3)
    tasks = [m.create("sound", under=jobs, priority=4) for _ in range(4)]
    m.serve(handler, under=jobs, jobs=3, until_empty=True)
    assert stages(m, tasks) == ["done"] * 4
    claimed, cause, health = seen[-1]
    assert max(claimed, seen[-2][0]) == 1
    assert "HTTP 429" in cause["message"] and not (cause["needs_person"] or cause["is_alert"])
    assert [check["ok"] for check in health if check["check"] == "workers"] == [True]
    assert "of its 3 jobs, because" in caplog.text, "the program's log"
    assert "has slowed down" in caplog.text, "the warning of `health`"
    assert slowed() == []


@pytest.mark.parametrize("wait", ["task.map", "m.map"])
def test_handlers_that_wait_for_children_finish_in_a_loop_slowed_to_one_job(
    m, jobs, wait, monkeypatch
):
    async def handler(task):
        if task.title == "refused":
            raise RateLimitError
        if task.title != "parent":
            return task.input * 2
        if wait == "task.map":
            return sum(await task.map("parts", [1, 2], under=jobs))
        return sum([done.result async for done in task.session.map([1, 2], under=jobs)])

    # `task.map` lends its job. A handler in `m.map` keeps it, so another has to return.
    monkeypatch.setattr(pacer, "WITHHELD_S", 9_999 if wait == "task.map" else 1)
    refuse(m, jobs, 4)
    parents = [m.create("parent", under=jobs, priority=1) for _ in range(3)]
    m.serve(handler, under=jobs, jobs=4, until_empty=True)
    assert [m.result(parent) for parent in parents] == [6, 6, 6]


def serve(m, handler, **options):
    m.serve(handler, until_empty=True, **options)


def work(m, handler, **options):
    for task in m.work(until_empty=True, **options):
        with task:
            handler(task)


@pytest.mark.parametrize("loop", [serve, work])
def test_with_patience_a_single_task_outlasts_its_quota(m, jobs, loop, caplog):
    def handler(task):
        if task.attempt < 6:
            raise RateLimitError("You exceeded your current quota")

    task = m.create("x", under=jobs, set={"max_retries": 1})
    loop(m, handler, under=jobs, patience="8h")
    assert stages(m, [task]) == ["done"]
    assert "pauses, because its tasks keep failing" in caplog.text


def test_a_failed_try_brings_the_next_one_forward_while_other_jobs_are_idle(m, jobs, monkeypatch):
    def handler(task):
        if task.attempt < 6:
            raise ConnectionError

    # The idle jobs ask for tasks until the try would count as hanging.
    monkeypatch.setattr(pacer, "TRY_S_MAX", 300)
    task = m.create("x", under=jobs, set={"max_retries": 1})
    serve(m, handler, under=jobs, jobs=4, patience="8h")
    assert stages(m, [task]) == ["done"]


@pytest.mark.parametrize("loop", [serve, work])
def test_without_patience_a_backlog_does_not_pause(m, jobs, loop, caplog):
    def handler(_):
        raise RateLimitError

    tasks = fill(m, jobs, 23)
    loop(m, handler, under=jobs, patience=0)
    assert set(stages(m, tasks)) == {"failed"}
    assert "this worker" not in caplog.text


@pytest.mark.parametrize("patience", [-1, "soon", True, float("nan")])
@pytest.mark.parametrize("loop", [serve, work])
def test_an_invalid_patience_is_refused_before_any_claim(m, jobs, loop, patience):
    tasks = fill(m, jobs, 1)
    with pytest.raises(mesh.UsageError):
        loop(m, id, under=jobs, patience=patience)
    assert stages(m, tasks) == ["ready"]
