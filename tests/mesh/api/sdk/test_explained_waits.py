"""A wait that only a person can end logs its cause, and ends soon after the person has acted."""

import asyncio

import pytest

import mesh
from mesh.testing import Cluster

pytestmark = [pytest.mark.integration, pytest.mark.full]

#: How long a wait may take to log why it does not end, or to end after its task.
SILENT_S_MAX = 25


def brake(m, task):
    m.ask("pause", node="/Work", now=True)
    yield "resume"
    m.ask("resume", node="/Work")


def budget(m, task):
    m.set_budget("/Work", cost=2, hard=True)
    yield "budget"
    m.set_budget("/Work", cost=100)


def question(m, task):
    m.ask("ask", node=task.id, text="May I go on?")
    yield "question"
    m.answer(task, "yes")


def prerequisite(m, task):
    first = m.create("First", under="/Work", input="refused")
    m.update(task, add={"depends_on": [first.id]})
    yield f"mesh redrive {first.short}"
    m.redrive(first)


async def by_map(m):
    return [done.result async for done in m.map(["sound"], under="/Work", key="batch")]


async def by_result(m):
    return [await m.result(await m.create("Task", under="/Work", input="sound"))]


@pytest.mark.parametrize("wait", [by_map, by_result])
@pytest.mark.parametrize("cause", [brake, budget, question, prerequisite])
def test_a_wait_names_what_a_person_must_do(cause, wait, caplog):
    results = []

    async def handle(task):
        if task.input == "refused" and task.attempt == 1:
            raise mesh.Fail("the page is gone")
        for _ in range(5):
            await task.spend(cost=1)
            await asyncio.sleep(1)
        return task.input

    async def work(m):
        await m.serve(handle, under="/Work")

    async def submit(m):
        results.extend(await wait(m))

    with Cluster(["worker", "caller"], virtual=True) as cluster, cluster.connect("worker") as m:
        m.create("Work", kind="swarm")
        cluster.converge()
        cluster.start("caller", submit)
        cluster.sleep(1)
        person = cause(m, *m.list(under="/Work", kind="task"))
        words = next(person)
        cluster.start("worker", work)
        cluster.sleep(SILENT_S_MAX)
        said = [line for line in caplog.messages if line.startswith("no result yet")]
        assert any(words in line for line in said), f"the wait omits the {cause.__name__}: {said}"
        assert not results

        next(person, None)
        cluster.sleep(SILENT_S_MAX)
        assert results == ["sound"]
