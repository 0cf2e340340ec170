"""One task of a Python agent cannot spend the whole budget."""

from collections import Counter

import pytest

import mesh
from mesh.features.runs import run_stops
from tests.mesh.api.sdk.serving import fill, stages
from tests.waiting import until

pytestmark = pytest.mark.integration


def test_the_limit_per_task_stops_a_loop_until_a_person_allows_more(m, jobs):
    def handler(task):
        for _ in range(50 if task.title == "0" else 1):
            calls[task.title] += 1
            task.spend(cost=1)

    m.set_budget(jobs, cost=100, per_task=3, hard=True)
    calls, tasks = Counter(), fill(m, jobs, 3)
    for allowed in (3, 6):
        m.serve(handler, under=jobs, until_empty=True)
        assert calls == {"0": allowed, "1": 1, "2": 1}
        view = m.show(tasks[0])
        assert view["wait"]["needs_person"] and view["usage"]["cost_usd"] == allowed
        m.ask("resume", node=tasks[0].id)


def test_failed_attempts_count_towards_the_limit_also_after_a_redrive(m, jobs):
    def handler(task):
        attempts.append(task.attempt)
        task.spend(cost=0.002, last=True)
        raise mesh.Fail("no", retry=False)

    m.set_budget(jobs, cost=100, per_task=0.005, hard=True)
    attempts, [task] = [], fill(m, jobs, 1)
    for _ in range(5):
        m.serve(handler, under=jobs, until_empty=True)
        if m.show(task).stage == "failed":
            m.ask("redrive", node=task.id)
    assert attempts == [1, 2, 3]


def test_a_run_that_cannot_be_resumed_does_not_make_way(m, jobs, monkeypatch):
    async def handler(task):
        starts.append(task.title)
        if task.title == "costly":
            await task.spend(cost=25)
            await until(lambda: "cheap" in starts)
            for _ in range(3):
                await task.spend(cost=1)
            paid.append(task.title)
        await until(lambda: paid)

    monkeypatch.setattr(run_stops, "MAKE_WAY_MS", 0)
    m.set_budget(jobs, cost=100, hard=True)
    starts, paid = [], []
    tasks = [m.create(title, under=jobs) for title in ("costly", "cheap")]
    m.serve(handler, under=jobs, jobs=2, until_empty=True)
    assert (sorted(starts), stages(m, tasks)) == (["cheap", "costly"], ["done", "done"])
