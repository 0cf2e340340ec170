"""`task.mesh` is the handler's session, in the form that the calling code can use."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import anyio
import anyio.to_thread
import pytest

import mesh

pytestmark = pytest.mark.integration


def echo(m, task):
    (file,) = m.attach(task, data=b"echo", name="echo.txt")
    return m.file_read(file["id"]).decode()


async def echo_async(m, task):
    (file,) = await m.attach(task, data=b"echo", name="echo.txt")
    return (await m.file_read(file["id"])).decode()


def synchronous(task):
    return task.step("echo", lambda: echo(task.mesh, task))


async def asynchronous(task):
    return await echo_async(task.mesh, task)


def returning_a_coroutine(task):
    return asynchronous(task)


async def in_a_thread(_):
    return await anyio.to_thread.run_sync(lambda: synchronous(mesh.current_task()))


def in_another_loop(_):
    async def agent():
        return await asynchronous(mesh.current_task())

    return asyncio.run(agent())


@pytest.fixture(params=["blocking", "asyncio", "trio"])
def serve(request, m, node_home, jobs):
    async def serve_async(handler):
        async with mesh.connect(home=node_home) as session:
            await session.serve(handler, under=jobs, until_empty=True)

    if request.param == "blocking":
        return lambda handler: m.serve(handler, under=jobs, until_empty=True)
    return lambda handler: anyio.run(serve_async, handler, backend=request.param)


@pytest.mark.parametrize(
    "handler", [synchronous, asynchronous, returning_a_coroutine, in_a_thread, in_another_loop]
)
def test_any_code_of_a_handler_can_call_its_session(m, jobs, serve, handler):
    task = m.create("Echo", under=jobs, retries=0)
    serve(handler)
    assert m.result(task) == "echo"


def test_a_block_has_it_too(m, jobs):
    with m.claim(m.create("Echo", under=jobs)) as task:
        assert echo(task.mesh, task) == "echo"


def test_its_calls_belong_to_the_run_even_in_a_pools_thread(m, jobs, serve):
    def handler(task):
        with ThreadPoolExecutor(1) as pool, pytest.raises(mesh.Denied):
            pool.submit(task.mesh.answer, asking, "yes").result()

    with m.claim(asking := m.create("Refund")) as claimed:
        claimed.confirm("Refund?")
    task = m.create("Agent", under=jobs, retries=0)
    serve(handler)
    assert (m.show(task).stage, m.show(asking).stage) == ("done", "needs_answer")


def test_another_event_loop_is_told_how_to_iterate(m, jobs):
    async def agent():
        mesh.current_task().mesh.events()

    task = m.create("Agent", under=jobs, retries=0)
    m.serve(lambda _: asyncio.run(agent()), under=jobs, until_empty=True)
    with pytest.raises(mesh.TaskFailed, match="in a thread"):
        m.result(task)
