"""One task of a Python agent cannot spend the whole budget."""

from collections import Counter

import anyio
import pytest

import mesh
from mesh.features.tasks import run_stops
from tests.mesh.api.sdk.test_serve import fill, stages, until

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


@pytest.mark.full
@pytest.mark.parametrize("count", [1, 2])
def test_a_costly_task_yields_to_a_chain_and_then_finishes(m, jobs, monkeypatch, count):
    async def handler(task):
        if task.title == "costly" and task.attempt == 1:
            try:
                await task.spend(cost=25)
                await anyio.sleep(60)
            finally:
                ended.append("stopped")
        await until(lambda: ended)
        ended.append(task.title)

    monkeypatch.setattr(run_stops, "MAKE_WAY_MS", 0)
    m.set_budget(jobs, cost=100, hard=True)
    ended, costly = [], m.create("costly", under=jobs, set={"priority": 0, "max_retries": 0})
    m.create("second", under=jobs, after=[m.create("first", under=jobs)])
    m.serve(handler, under=jobs, jobs=count, until_empty=True)
    assert (ended, stages(m, [costly])) == (["stopped", "first", "second", "costly"], ["done"])
