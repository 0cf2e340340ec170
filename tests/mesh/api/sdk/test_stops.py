"""How each kind of Python code is stopped, and what it keeps."""

import asyncio
import contextvars
import gc
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from functools import partial

import anyio
import anyio.lowlevel
import pytest

import mesh
from mesh.api.sdk.runs import interruption, serving
from mesh.features.runs import loops
from tests.mesh.api.sdk.serving import MESH, fill, stages
from tests.waiting import until, wait_until

pytestmark = pytest.mark.integration


async def in_serve(m, handler, under):
    await m.serve(handler, under=under, until_empty=True)


async def in_block(m, handler, under):
    async for task in m.work(under=under, until_empty=True):
        async with task:
            await handler(task)


@pytest.fixture(params=[in_serve, in_block])
def run(request, node_home, jobs):
    async def main(handler):
        async with mesh.connect(home=node_home) as m:
            await request.param(m, handler, jobs)

    return lambda handler, backend="asyncio": anyio.run(main, handler, backend=backend)


@pytest.mark.parametrize("stop", ["cancel", "brake", "budget"])
def test_a_stopped_asyncio_run_cleans_up(m, jobs, run, stop, caplog):
    async def handler(task):
        try:
            if stop == "budget":
                await task.spend(cost=0.1)
                await task.spend(cost=2)
            elif stop == "brake":
                await asyncio.to_thread(m.ask, "pause", node=jobs, now=True)
            else:
                await asyncio.to_thread(m.cancel, task)
            await asyncio.sleep(60)
        finally:
            for step in range(3):
                await asyncio.sleep(0.01)
                cleaned.append(step)

    m.set_budget(jobs, cost=1, hard=True)
    cleaned, _ = [], fill(m, jobs, 1)
    run(handler)
    assert cleaned == [0, 1, 2]
    assert "still running" not in caplog.text


async def survive_a_task_group():
    async def fail():
        await asyncio.sleep(0.01)
        raise ConnectionError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())


def test_a_run_that_has_survived_a_task_group_is_cancelled_and_its_loop_goes_on(
    m, jobs, run, caplog
):
    async def handler(task):
        await survive_a_task_group()
        try:
            m.cancel(task)
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.01)
            cleaned.append(task.id)

    cleaned, _ = [], fill(m, jobs, 2)
    run(handler)
    assert len(cleaned) == 2
    assert not caplog.records


def test_a_stop_does_not_swallow_the_cancellation_of_a_blocks_own_task(node_home, m, jobs):
    async def handler(task):
        try:
            asyncio.current_task().cancel()
            await asyncio.sleep(60)
        finally:
            m.cancel(task)
            await asyncio.sleep(60)

    async def main():
        async with mesh.connect(home=node_home) as own:
            worker = asyncio.create_task(in_block(own, handler, jobs))
            await asyncio.wait([worker])
            assert worker.cancelled()

    fill(m, jobs, 1)
    asyncio.run(main())


@pytest.mark.parametrize("second", ["in a branch", "in the clean-up"])
def test_a_second_stopped_does_not_cut_off_a_clean_up(m, jobs, run, second):
    async def call(task, turn):
        await turn.wait()
        await task.spend(cost=2)

    async def handler(task):
        await task.spend(cost=0.1)
        first_turn, second_turn = asyncio.Event(), asyncio.Event()
        branches = [asyncio.create_task(call(task, it)) for it in (first_turn, second_turn)]
        first_turn.set()
        try:
            await asyncio.gather(*branches)
        finally:
            if second == "in a branch":
                second_turn.set()
                await asyncio.wait([branches.pop()])
            else:
                branches.pop().cancel()
                with suppress(mesh.Stopped):
                    await task.progress(0, "giving up")
            gc.collect()
            await asyncio.sleep(0.1)
            cleaned.append(task.id)

    m.set_budget(jobs, cost=1, hard=True)
    cleaned, [task] = [], fill(m, jobs, 1)
    run(handler)
    assert cleaned == [task.id]


def test_a_shielded_scope_finishes_with_a_warning_if_it_is_long(m, jobs, run, monkeypatch, caplog):
    async def handler(task):
        try:
            with anyio.CancelScope(shield=True):
                m.cancel(task)
                await until(lambda: "still in a shielded scope" in caplog.text)
                seen.append("credited")
            await asyncio.sleep(0)
            seen.append("went on")
        finally:
            await asyncio.sleep(0)
            seen.append("cleaned")

    monkeypatch.setattr(interruption, "CLEAN_UP_S", 0.5)
    seen, _ = [], fill(m, jobs, 1)
    run(handler)
    assert seen == ["credited", "cleaned"]


def test_a_run_is_cancelled_between_two_shielded_scopes(m, jobs, run):
    async def handler(task):
        for _ in range(9):
            with anyio.CancelScope(shield=True):
                transfers.append(m.cancel(task))
                await until(lambda: task.is_lost)
                await asyncio.sleep(0.01)
            await asyncio.sleep(0)

    transfers, _ = [], fill(m, jobs, 1)
    run(handler)
    assert len(transfers) == 1


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_long_clean_up_after_a_question_is_not_blamed_for_catching(
    m, jobs, run, backend, *, monkeypatch, caplog
):
    async def handler(task):
        try:
            await task.ask("Refund it?")
        finally:
            await anyio.sleep(60)

    monkeypatch.setattr(interruption, "CLEAN_UP_S", 0.1)
    tasks = fill(m, jobs, 1)
    run(handler, backend)
    assert stages(m, tasks) == ["needs_answer"]
    assert "its clean-up was cancelled" in caplog.text
    assert "caught" not in caplog.text


def test_a_clean_up_that_hangs_is_cancelled_again(m, jobs, run, monkeypatch, caplog):
    async def handler(task):
        m.cancel(task)
        try:
            await asyncio.sleep(60)
        finally:
            for _ in range(3):
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(60)

    monkeypatch.setattr(interruption, "CLEAN_UP_S", 0.1)
    tasks = fill(m, jobs, 1)
    run(handler)
    assert stages(m, tasks) == ["cancelled"]
    assert "still running" in caplog.text


@pytest.mark.parametrize("end", ["of serve", "of the program"])
def test_the_end_of_serve_lets_a_handler_clean_up(node_home, m, jobs, end, caplog):
    async def handler(_):
        await survive_a_task_group()
        try:
            seen.append("began")
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.05)
            seen.append("cleaned")

    async def main():
        async with mesh.connect(home=node_home) as own:
            background = asyncio.create_task(own.serve(handler, under=jobs))
            await until(lambda: seen)
            background.cancel()
            await asyncio.wait([background])
            assert background.cancelled()

    async def serve():
        async with mesh.connect(home=node_home) as own:
            await own.serve(handler, under=jobs)

    async def leave_it_running():
        left.append(asyncio.create_task(serve()))
        await until(lambda: seen)

    seen, left, tasks = [], [], fill(m, jobs, 1)
    asyncio.run(main() if end == "of serve" else leave_it_running())
    assert (seen, stages(m, tasks)) == (["began", "cleaned"], ["ready"])
    assert "still running" not in caplog.text


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_plain_call_that_the_end_of_serve_cuts_off_raises_stopped(
    node_home, m, jobs, backend, monkeypatch
):
    async def hang(*_):
        is_waiting.set()
        await anyio.sleep_forever()

    def handler(task):
        try:
            task.progress(50)
        except Exception as error:  # noqa: BLE001 - its class is what is tested
            raised.append(type(error))

    async def main():
        async with mesh.connect(home=node_home) as own, anyio.create_task_group() as group:
            monkeypatch.setattr(own, "progress", hang)
            group.start_soon(partial(own.serve, handler, under=jobs))
            await anyio.to_thread.run_sync(is_waiting.wait)
            group.cancel_scope.cancel()

    raised, is_waiting, _ = [], threading.Event(), fill(m, jobs, 1)
    anyio.run(main, backend=backend)
    wait_until(lambda: raised)
    assert raised == [mesh.Stopped]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_run_that_swallows_its_question_is_cancelled(
    m, jobs, run, backend, *, monkeypatch, caplog
):
    async def handler(task):
        with suppress(Exception):
            await task.ask("Refund it?")
        await anyio.sleep(60)
        refunded.append(task.id)

    monkeypatch.setattr(interruption, "CLEAN_UP_S", 0.1)
    refunded, tasks = [], fill(m, jobs, 1)
    run(handler, backend)
    assert (refunded, stages(m, tasks)) == ([], ["needs_answer"])
    assert "confirm" in caplog.text


def test_async_code_that_ignores_a_stop_pays_for_one_more_call(m, jobs, run):
    async def handler(task):
        for _ in range(9):
            calls.append(1)
            with suppress(Exception):
                await task.spend(cost=1)

    m.set_budget(jobs, cost=2)
    calls, [task] = [], fill(m, jobs, 1)
    run(handler)
    assert (len(calls), m.show(task)["usage"]["cost_usd"]) == (3, 3)


def serve_plain(m, handler, under):
    m.serve(handler, under=under, until_empty=True)


def work_plain(m, handler, under):
    for task in m.work(under=under, until_empty=True):
        with task:
            task.result = handler(task)


PLAIN = pytest.mark.parametrize("plain", [serve_plain, work_plain])


@PLAIN
def test_plain_code_that_ignores_a_stop_pays_for_one_more_call(m, jobs, plain):
    def handler(task):
        for _ in range(9):
            calls.append(1)
            with suppress(Exception):
                task.spend(cost=1)

    m.set_budget(jobs, cost=2)
    calls, [task] = [], fill(m, jobs, 1)
    plain(m, handler, jobs)
    assert (len(calls), m.show(task)["usage"]["cost_usd"]) == (3, 3)


@PLAIN
def test_a_retry_by_recursion_is_ended_too(m, jobs, plain):
    def handler(task):
        calls.append(1)
        try:
            task.spend(cost=0.5)
            task.spend(cost=0.5)
        except Exception:  # noqa: BLE001 - as a careless retry does
            handler(task)

    m.set_budget(jobs, cost=1)
    calls, [task] = [], fill(m, jobs, 1)
    plain(m, handler, jobs)
    assert (len(calls), m.show(task)["usage"]["cost_usd"]) == (5, 3)


@PLAIN
@pytest.mark.parametrize("looks", [False, True])
def test_plain_code_keeps_its_result_unless_it_has_noticed_the_brake(m, jobs, plain, looks):
    def handler(task):
        m.ask("pause", node=jobs, now=True, session="ana")
        wait_until(lambda: task._run.attempt.must_terminate)
        return "skipped" if looks and task.is_lost else "sent"

    tasks = fill(m, jobs, 1)
    plain(m, handler, jobs)
    assert stages(m, tasks) == ["paused" if looks else "done"]


@PLAIN
def test_a_run_that_archives_its_own_task_completes_it(m, jobs, plain):
    def handler(task):
        m.archive(task)
        wait_until(lambda: task._run.watched() is None)
        return "small.png"

    [task] = fill(m, jobs, 1)
    plain(m, handler, jobs)
    assert m.show(task)["result"]["text"] == "small.png"


def test_a_task_is_not_offered_while_its_stopped_run_goes_on(m, jobs):
    def handler(task):
        order.append(f"began {task.attempt}")
        if task.attempt == 1:
            m.set_status(task, "pending")
            wait_until(lambda: task.is_lost)
            order.extend(m.ask("loop_take", under=jobs, session="other")["tasks"])
        order.append(f"ended {task.attempt}")

    order, _ = [], fill(m, jobs, 1)
    m.serve(handler, under=jobs, jobs=5, until_empty=True)
    assert order == ["began 1", "ended 1", "began 2", "ended 2"]


def test_jobs_that_are_held_show_until_their_handlers_return(m, jobs, monkeypatch, caplog):
    def handler(task):
        if task.title == "0":
            m.cancel(task)
            wait_until(lambda: "1 of its 1 jobs are held" in str(m.ask("report", node=jobs)))

    monkeypatch.setattr(serving, "HELD_S", 0)
    tasks = [m.create(title, under=jobs, priority=int(title)) for title in "01"]
    m.serve(handler, under=jobs, until_empty=True)
    assert stages(m, tasks) == ["cancelled", "done"]
    assert "1 of 1 jobs take no tasks" in caplog.text
    assert "are held" not in str(m.ask("report", node=jobs))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_panic_fails_only_its_task(m, jobs, is_async):
    class PanicException(BaseException):
        pass

    def plain(task):
        if task.title == "0":
            raise PanicException("stack overflow")

    async def coroutine(task):
        plain(task)

    tasks = fill(m, jobs, 3)
    m.serve(coroutine if is_async else plain, under=jobs, until_empty=True)
    assert stages(m, tasks) == ["failed", "done", "done"]


def test_a_handler_that_cancels_its_own_task_fails_alone(m, jobs):
    async def handler(task):
        if task.title == "0":
            asyncio.current_task().cancel()
            await asyncio.sleep(60)

    tasks = fill(m, jobs, 2)
    m.serve(handler, under=jobs, until_empty=True)
    assert stages(m, tasks) == ["failed", "done"]


def test_a_plain_handler_gets_the_context_of_serve_and_may_start_an_event_loop(m, jobs):
    async def model_name():
        await anyio.lowlevel.checkpoint()
        return model.get()

    model, [task] = contextvars.ContextVar("model"), fill(m, jobs, 1)
    model.set("chosen")
    m.serve(lambda _: anyio.run(model_name), under=jobs, until_empty=True)
    assert m.result(task) == "chosen"


def test_a_named_loop_leaves_the_claim_of_a_living_process(node_home, m, jobs, monkeypatch):
    monkeypatch.setattr(loops, "STRAY_S", 0)
    with mesh.connect(home=node_home, session="fixer") as first:
        first.claim(m.create("by hand", under=jobs))
        first.ask("claim", node=m.create("by a call", under=jobs).id)
        assert m.ask("loop_strays", under=jobs, session="fixer") == []


def test_a_closed_sessions_earlier_claim_does_not_disown_a_later_one(
    node_home, m, jobs, monkeypatch
):
    monkeypatch.setattr(loops, "STRAY_S", 0)
    [task] = fill(m, jobs, 1)
    with mesh.connect(home=node_home, session="mender") as own:
        earlier = own.claim(task).attempt
        own.release(task)
        own.claim(task)
        own.ask("loop_watch", claims=[[task.id, earlier]])
        assert own.ask("loop_strays", under=jobs) == []


def test_plain_drain_names_the_loops_that_it_leaves(node_home, m, jobs):
    def drain(*options):
        words = [MESH, "--home", node_home, "drain", *options]
        return subprocess.run(words, capture_output=True, text=True, check=True)

    [task] = fill(m, jobs, 1)
    idle = threading.Thread(target=m.serve, args=[bool], kwargs={"under": jobs})
    idle.start()
    m.result(task)
    assert "drain --all" in drain().stderr
    assert idle.is_alive()
    drain("--all", "--wait")
    idle.join(60)
    assert not idle.is_alive()


GRACEFUL = """
import sys, mesh
def handler(task):
    print("started", flush=True)
    return sys.stdin.readline()
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(handler, under=sys.argv[2], grace=sys.argv[3])
"""


@pytest.mark.parametrize(("grace", "first"), [("1m", "done"), ("1s", "ready")])
def test_sigterm_lets_running_tasks_finish_within_the_grace(node_home, m, jobs, grace, first):
    tasks = [m.create(title, under=jobs, priority=int(title)) for title in "01"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", GRACEFUL, node_home, jobs, grace], **pipes) as it:
        assert it.stdout.readline()
        it.send_signal(signal.SIGTERM)
        assert b"no new task" in it.stderr.readline()
        if first == "done":
            it.stdin.write(b"answer\n")
            it.stdin.flush()
        assert it.wait(60) == 143
    assert stages(m, tasks) == [first, "ready"]


OWN_SIGNAL_HANDLER = """
import anyio, asyncio, functools, signal, sys, time, mesh
home, under, backend, place, style = sys.argv[1:]
def leave(code, number, frame):
    signal.signal(number, signal.SIG_DFL)
    sys.exit(code)
async def compute():
    print("started", flush=True)
    # Python handles a signal that arrives just before a sleep only when that sleep has ended.
    while True:
        time.sleep(0.05)
async def handler(task):
    if task.title == "0":
        sys.exit(3)
    if place == "handler":
        await compute()
    elif place == "gather":
        await asyncio.gather(compute())
    else:
        async with anyio.create_task_group() as group:
            group.start_soon(compute)
async def main():
    async with mesh.connect(home=home, session="named") as m:
        await m.serve(handler, under=under)
manuals = lambda *_: sys.exit(143)
signal.signal(signal.SIGTERM, manuals if style == "manual" else functools.partial(leave, 143))
anyio.run(main, backend=backend)
"""


@pytest.mark.parametrize(
    "how",
    [
        "asyncio handler manual",
        "asyncio handler partial",
        "asyncio gather manual",
        "asyncio group manual",
        "trio handler manual",
        "trio group manual",
    ],
)
def test_a_signal_handlers_exit_ends_the_program_and_a_handlers_only_its_task(
    node_home, m, jobs, how
):
    tasks = [m.create(it, under=jobs, priority=int(it), set={"max_retries": 0}) for it in "012"]
    words = [sys.executable, "-c", OWN_SIGNAL_HANDLER, node_home, jobs, *how.split()]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            process.terminate()
            assert process.wait(60) == 143
        finally:
            process.kill()
    assert stages(m, tasks) == ["failed", "ready", "ready"]


def test_a_thread_that_ignores_the_end_of_its_serve_pays_for_one_more_call(node_home, m, jobs):
    def handler(task):
        try:
            for _ in range(9):
                calls.append(1)
                has_ended.wait()
                with suppress(Exception):
                    task.spend(cost=1)
        finally:
            has_returned.set()

    async def main():
        async with mesh.connect(home=node_home) as own:
            background = asyncio.create_task(own.serve(handler, under=jobs))
            await until(lambda: calls)
            background.cancel()
            await asyncio.wait([background])
            has_ended.set()
            await until(has_returned.is_set)

    calls, has_ended, has_returned = [], threading.Event(), threading.Event()
    fill(m, jobs, 1)
    asyncio.run(main())
    assert len(calls) == 2
