"""A handler sees its parallel steps end in the same order in each run."""

import asyncio
import random
from contextlib import suppress

import anyio
import anyio.lowlevel
import pytest

import mesh
from tests.mesh.api.sdk.stepping import approve, flags, serve, task

pytestmark = pytest.mark.integration
__all__ = ["approve", "task"]


class Sellers:
    """Their quotes end in the order of *names*, whatever the order of the calls."""

    def __init__(self, names, failing=""):
        self.names = list(names)
        self.failing = failing
        self.received = []

    async def quote(self, name):
        while len(self.received) < self.names.index(name):  # noqa: ASYNC110 - any event loop
            await anyio.sleep(0.001)
        for _ in range(10):  # Let the previous quote reach the handler.
            await anyio.lowlevel.checkpoint()
        if name in self.failing:
            raise ConnectionError(name)
        return name

    async def ask(self, run, name):
        try:
            await run.step(f"quote {name}", self.quote, name)
        except ConnectionError:
            name = name.lower()
        self.received.append(name)
        return name


async def as_completed(calls):
    return [await it for it in asyncio.as_completed([asyncio.create_task(it) for it in calls])]


async def races(calls):
    ended = []
    pending = {asyncio.create_task(it) for it in calls}
    while pending:
        done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        ended += sorted(it.result() for it in done)
    return ended


async def one_with_a_timeout(calls):
    first, second, *rest = calls
    return await as_completed([first, asyncio.wait_for(asyncio.wait_for(second, 600), 600), *rest])


@pytest.mark.parametrize("collect", [as_completed, races, one_with_a_timeout])
@pytest.mark.parametrize("failing", ["", "D"], ids=["results", "an error"])
def test_stored_steps_end_in_their_stored_order(task, approve, collect, failing):
    async def handler(run):
        seen.append("".join(await collect([sellers.ask(run, name) for name in "ABCD"])))
        await run.confirm("Buy?")

    seen = []
    sellers = Sellers("BDCA", failing)
    approve(handler, replay=True)
    assert seen == ["BdCA" if failing else "BDCA"] * 2


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_branches_of_several_steps_interleave_as_in_the_first_run(node_home, task, backend):
    async def work():
        await anyio.sleep(delays.choice([0, 0, 0.002]))

    async def branch(run, name, ended):
        for number in range(3):
            await run.step(f"{name} {number}", work)
            ended.append((name, number))

    async def handler(run):
        seen.append([])
        async with anyio.create_task_group() as group:
            # Each run adds branches, whose new steps end after the stored ones.
            for name in range(10 * min(len(seen), 2)):
                group.start_soon(branch, run, name, seen[-1])
        if len(seen) < 3:
            raise mesh.Snooze(0)

    async def main():
        async with mesh.connect(home=node_home) as m:
            while len(seen) < 3:
                await m.serve(handler, under=task["parent"], until_empty=True, replay=True)

    seen = []
    delays = random.Random(1)
    anyio.run(main, backend=backend)
    assert (seen[1][:30], seen[2]) == (seen[0], seen[1])


def test_no_step_waits_for_one_that_is_awaited_later(m, task, approve):
    async def handler(run):
        calls = [run.step(name, str, name) for name in "AB"]
        results = [await it for it in (calls if run.attempt == 1 else reversed(calls))]
        return [*results, await run.confirm("Go on?")]

    approve(handler, replay=True)
    assert m.result(task) == ["B", "A", True]


def test_a_task_group_gets_its_stored_results_before_its_stored_error(m, task, approve):
    async def handler(run):
        sellers = Sellers("CBA", failing="A")
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(run.step("quote A", sellers.quote, "A"))
                for name in "BC":
                    group.create_task(sellers.ask(run, name))
        return [*sellers.received, await run.confirm("Go on?")]

    approve(handler, replay=True)
    assert (m.result(task), flags(m, task)) == (["C", "B", True], [])


@pytest.mark.parametrize("refused", ["a shared name", "a result without a JSON form"])
def test_a_swallowed_refusal_flags_the_task(m, task, caplog, refused):
    async def search(run, term):
        with suppress(Exception):
            if refused == "a shared name":
                await run.step("search", str, term)
            else:
                await run.step(f"search {term}", object)

    async def handler(run):
        await asyncio.gather(*(search(run, term) for term in "AB"))

    serve(m, handler, task, replay=False)
    assert (m.show(task).stage, flags(m, task)) == ("done", ["steps_mixed"])
    assert "has caught this refusal" in caplog.text
