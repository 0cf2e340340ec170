"""`task.emit` and `m.stream` on one node."""

import asyncio
import json
import threading
from contextlib import suppress

import anyio
import pytest

import mesh
from mesh.core.emitted import VALUE_BYTES_MAX
from mesh.storage import run_output
from tests.mesh.api.sdk.streams import Page, generate
from tests.mesh.node.nodes import founded


def run(m, jobs, handler, **options):
    task = m.create("Chat", under=jobs, **options)
    m.serve(handler, under=jobs, until_empty=True, replay=True)
    return task


def test_a_late_reader_gets_the_values_with_their_steps(m, jobs):
    def handler(task):
        task.emit({"status": "thinking"})
        text = task.step("reply", generate, task)
        task.emit(None)
        return text

    task = run(m, jobs, handler)

    first, *tokens, last = m.stream(task)
    assert (first.kind, first.name, first.value) == ("value", None, {"status": "thinking"})
    assert {it.name for it in tokens} == {"reply"}
    assert "".join(it.value for it in tokens) == m.result(task)
    assert (last.kind, last.name, last.value) == ("value", None, None)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_value_arrives_while_its_step_runs(node_home, jobs, backend):
    async def main():
        seen = anyio.Event()

        async def reply(task):
            await task.emit("a")
            await seen.wait()
            await task.emit("b")

        async def handler(task):
            await task.step("reply", reply, task)

        async with mesh.connect(home=node_home) as m, anyio.create_task_group() as group:
            task = await m.create("Chat", under=jobs)
            group.start_soon(lambda: m.serve(handler, under=jobs, until_empty=True))
            values = []
            async for item in m.stream(task):
                values.append(item.value)
                seen.set()
        return values

    assert anyio.run(main, backend=backend) == ["a", "b"]


def test_each_cursor_goes_on_after_its_item(m, jobs):
    def broken(task):
        generate(task, 2)
        raise ConnectionError

    def handler(task):
        with suppress(ConnectionError):
            task.step("reply", broken, task)
        return task.step("reply", generate, task, 2)

    task = run(m, jobs, handler)

    items = list(m.stream(task))
    assert [it.kind for it in items] == ["value", "value", "reset", "value", "value"]
    assert Page().read(m, task).text == m.result(task)
    for number, item in enumerate(items, 1):
        assert list(m.stream(task, after=item.cursor)) == items[number:]


@pytest.mark.full
def test_items_outside_steps_are_not_repeated_by_a_replay(m, jobs):
    def broken():
        raise ConnectionError

    def handler(task):
        task.emit("begun")
        with suppress(ConnectionError):
            task.step("first", broken)
        task.emit("caught")
        task.step("second", int)
        task.emit("waiting")
        task.sleep(0.1)
        task.emit("woken")
        task.sleep(0.1)
        task.emit("done")

    task = run(m, jobs, handler)

    assert len(m.show(task)["attempts"]) > 1
    assert [it.value for it in m.stream(task)] == ["begun", "caught", "waiting", "woken", "done"]
    assert [it.value for it in m.stream(task, after="latest")] == ["done"]


def test_a_stream_spans_restarts_and_ends_with_a_failure(m, jobs):
    def handler(task):
        task.step("reply", task.emit, task.input)
        task.emit("end")
        if task.input < 2:
            task.restart(task.input + 1)
        raise mesh.Fail("no more")

    task = run(m, jobs, handler, input=0)

    assert Page().read(m, task).values == [0, "end", 1, "end", 2, "end"]
    assert [it.value for it in m.stream(task, after="part")] == [2, "end"]


@pytest.mark.full
def test_a_cancelled_reply_is_withdrawn(m, jobs):
    page = Page()
    task = m.create("Chat", under=jobs)

    async def reply(task):
        await task.emit("half")
        await asyncio.Event().wait()

    async def handler(task):
        await task.step("reply", reply, task)

    worker = threading.Thread(target=lambda: m.serve(handler, under=jobs, until_empty=True))
    worker.start()
    for item in m.stream(task):
        page.take(item)
        if item.kind == "value":
            m.cancel(task)
    worker.join()

    assert (page.values, page.withdrawn) == ([], ["half"])


def test_a_fresh_start_withdraws_everything(m, jobs):
    def handler(task):
        text = task.step("reply", generate, task)
        return task.restart(text) if task.input is None else task.input + text

    task = run(m, jobs, handler)
    page = Page().read(m, task)
    first = page.text
    m.reopen(task)
    m.serve(handler, under=jobs, until_empty=True, replay=True)

    assert page.read(m, task).text == m.result(task) != first
    assert Page().read(m, task).text == m.result(task)


def test_a_value_has_a_limit(m, jobs):
    def handler(task):
        task.emit("x" * (VALUE_BYTES_MAX - 2))
        with pytest.raises(mesh.UsageError, match="65,537 bytes"):
            task.emit("x" * (VALUE_BYTES_MAX - 1))
        with pytest.raises(mesh.UsageError, match="JSON"):
            task.emit(object())
        task.emit("line\nbreak \ud83d")

    task = run(m, jobs, handler)

    assert Page().read(m, task).values == ["x" * (VALUE_BYTES_MAX - 2), "line\nbreak ?"]


@pytest.mark.full
def test_beyond_the_limit_of_a_run_a_reader_gets_results(m, jobs, monkeypatch):
    monkeypatch.setattr(run_output, "FILE_BYTES_MAX", 300)
    page = Page()
    has_read = threading.Event()

    def handler(task):
        text = "".join(task.step("reply", generate, task) for _ in range(3))
        has_read.wait()
        return text

    task = m.create("Chat", under=jobs)
    worker = threading.Thread(target=lambda: m.serve(handler, under=jobs, until_empty=True))
    worker.start()
    for item in m.stream(task):
        page.take(item)
        if page.kinds["gap"] == 2:
            has_read.set()
    worker.join()

    assert page.text == m.result(task)


@pytest.mark.full
def test_a_reader_that_does_not_read_holds_up_no_handler(m, jobs):
    task = m.create("Chat", under=jobs)
    may_flood = threading.Event()

    def flood(task):
        task.emit(-1)
        may_flood.wait()
        for number in range(100):
            task.emit([number, "x" * 30_000])

    def handler(task):
        task.step("reply", flood, task)

    worker = threading.Thread(target=lambda: m.serve(handler, under=jobs, until_empty=True))
    worker.start()
    items = m.stream(task)
    next(items)
    may_flood.set()
    worker.join()

    assert [it.value[0] for it in items] == list(range(100))


def test_tokens_stay_out_of_the_log(m, jobs, node_home):
    def reply(task):
        task.emit("only-in-the-stream")

    task = run(m, jobs, lambda task: task.step("reply", reply, task))

    assert "only-in-the-stream" not in json.dumps(m.ask("history", node=task))
    files = [it for it in node_home.rglob("*") if it.is_file()]
    assert [it.name for it in files if b"only-in-the-stream" in it.read_bytes()] == ["1.out"]


def test_wrong_arguments_are_refused(m, jobs):
    task = run(m, jobs, lambda task: task.emit("a"))
    other = run(m, jobs, lambda task: task.emit("b"))

    for after in ("nonsense", next(m.stream(other)).cursor):
        with pytest.raises(mesh.UsageError, match="not a position"):
            next(m.stream(task, after=after))
    with pytest.raises(mesh.Precondition, match="only a task"):
        next(m.stream(jobs))
    with pytest.raises(mesh.NotFound):
        next(m.stream("/Nowhere"))


def test_a_task_file_has_no_streams(tmp_path):
    with mesh.connect(f"sqlite:///{tmp_path}/tasks.db") as m:
        task = m.create("Chat")
        with pytest.raises(mesh.Precondition, match=r"m\.stream"):
            next(m.stream(task))
        with pytest.raises(mesh.Precondition, match=r"task\.emit"):
            m.serve(lambda task: task.emit("a"), under="/", until_empty=True)


@pytest.mark.full
async def test_a_node_in_this_process_has_streams(tmp_path):
    async def handler(task):
        await task.emit("a")
        await task.emit(await task.receive())

    async with (
        mesh.open_node(founded(tmp_path / "home"), listen=(), mdns=False) as m,
        anyio.create_task_group() as group,
    ):
        task = await m.create("Chat")
        group.start_soon(lambda: m.serve(handler, under="/", linger="1m"))
        values = []
        async for item in m.stream(task):
            values.append(item.value)
            if item.value == "a":
                await m.send(task, "b")
        group.cancel_scope.cancel()

    assert values == ["a", "b"]


async def test_a_read_goes_on_after_a_timeout_and_ends_when_it_is_closed(node_home, jobs):
    async with mesh.connect(home=node_home) as m:
        task = await m.create("Chat", under=jobs)
        items = m.stream(task)
        with anyio.move_on_after(0.05):
            await anext(items)
        async with await m.claim(task) as claimed:
            await claimed.emit("a")
            assert (await anext(items)).value == "a"
            await items.aclose()
            await claimed.emit("b")

        assert [it async for it in items] == []
