"""`current_task` gives each caller the task in a form that it can call."""

import asyncio
import contextvars
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import anyio.to_thread
import pytest

import mesh
from mesh.api.sdk import current

pytestmark = pytest.mark.integration


def approve(m, jobs, handler):
    """Serve one task, say yes to its one question, and return its result."""
    task = m.create("Refund", under=jobs, retries=0, input=17)
    m.serve(handler, under=jobs, until_empty=True, replay=True)
    (question,) = m.questions(under=jobs)
    m.answer(question, "yes")
    m.serve(handler, under=jobs, until_empty=True, replay=True)
    return m.result(task)


def test_a_handler_or_block_gets_its_own_object(m, jobs):
    async def awaiting(task):
        return mesh.current_task() is task

    for handler in (awaiting, lambda task: mesh.current_task() is task):
        created = m.create("Task", under=jobs)
        m.serve(handler, under=jobs, until_empty=True)
        assert m.result(created) is True
    seen = []
    with m.claim(m.create("Outer", under=jobs)) as outer:
        with m.claim(m.create("Inner", under=jobs)) as inner:
            seen.append(mesh.current_task() is inner)
        seen.append(mesh.current_task() is outer)
    assert (seen, mesh.current_task()) == ([True, True], None)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_thread_of_an_async_block_pays_only_after_the_yes(m, jobs, node_home, backend):
    paid = []

    def tool():
        task = mesh.current_task()
        if task.confirm("Refund?"):
            task.step("pay", paid.append, task.input)
            task.result = "refunded"

    async def work():
        async with mesh.connect(home=node_home) as session:
            async for task in session.work(under=jobs, until_empty=True):
                async with task:
                    await anyio.to_thread.run_sync(tool)

    created = m.create("Refund", under=jobs, input=17)
    anyio.run(work, backend=backend)
    assert paid == []
    m.answer(*m.questions(under=jobs), "yes")
    anyio.run(work, backend=backend)
    assert (paid, m.result(created)) == ([17], "refunded")


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_question_in_a_handlers_own_loop_lets_the_step_beside_it_finish(m, jobs, backend):
    calls = []

    async def agent():
        task = mesh.current_task()
        has_begun = anyio.Event()

        async def look_up():
            has_begun.set()
            await task.spend(0.25)
            await task.progress(50)
            await anyio.sleep(0.05)
            calls.append(task.input)

        async with anyio.create_task_group() as group:
            group.start_soon(task.step, "look up", look_up)
            if not calls:
                await has_begun.wait()
            return await task.confirm("Refund?")

    assert (approve(m, jobs, lambda _: anyio.run(agent, backend=backend)), calls) == (True, [17])
    assert m.ask("report", node=jobs)["usage"]["cost_usd"] == 0.25


def test_a_step_that_a_handlers_own_loop_has_cancelled_is_not_called_again(m, jobs):
    calls = []

    async def agent():
        task = mesh.current_task()

        async def hang():
            calls.append("hang")
            timeout.cancel()
            await anyio.sleep_forever()

        with anyio.move_on_after(0.2 if calls else None) as timeout:
            await task.step("hang", hang)
        return await task.confirm("Refund?")

    assert (approve(m, jobs, lambda _: asyncio.run(agent())), calls) == (True, ["hang"])


def test_a_handler_that_blocks_its_loop_for_a_thread_is_named(m, jobs, monkeypatch):
    has_warned = threading.Event()
    monkeypatch.setattr(current, "BLOCKED_LOOP_S", 0.01)
    monkeypatch.setattr(current, "log_warning", lambda _: has_warned.set())

    async def handler(task):
        with ThreadPoolExecutor() as pool:
            call = pool.submit(contextvars.copy_context().run, lambda: mesh.current_task().log("a"))
            task.result = has_warned.wait(60)
            await asyncio.wrap_future(call)

    created = m.create("Task", under=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.result(created) is True
