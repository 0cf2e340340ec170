"""What the manual says of handlers and blocks."""

import asyncio
import inspect
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import anyio
import pytest
import trio

import mesh

pytestmark = pytest.mark.full


# -- outcomes -----------------------------------------------------------------------------------


def test_a_task_is_finished_with_the_returned_value_or_its_result(m, jobs):
    """A handler that returns normally is finished with the returned value, or `task.result`."""

    def handler(task):
        task.result = "set"
        return task.input

    values = [0, False, "", [], {}, None]
    tasks = [m.create("Echo", under=jobs, input=value) for value in values]
    m.serve(handler, under=jobs, until_empty=True)
    assert repr([m.result(task) for task in tasks]) == repr([*values[:-1], "set"])


def test_an_exception_is_logged_suppressed_and_retried(m, jobs, plain, caplog):
    """It fails and is retried. The exception is logged to the `mesh` logger and suppressed."""

    def handler(task):
        if task.attempt == 1:
            raise error
        return "again"

    error, task = ValueError("no"), m.create("Flaky", under=jobs)
    plain(handler)
    [record] = [it for it in caplog.records if it.levelno == logging.ERROR]
    assert (record.name, record.exc_info[1], m.result(task)) == ("mesh", error, "again")


@pytest.mark.parametrize("reason", ["no text", "", " two\n\n  lines\n", "x" * 1000], ids=len)
def test_the_reason_of_a_fail_reaches_the_submitter(m, jobs, reason):
    """`Fail(reason)` fails a task at once, and reading its result raises with stage and reason."""

    def handler(task):
        runs.append(task.attempt)
        raise mesh.Fail(reason)

    runs, task = [], m.create("Bad", under=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    with pytest.raises(mesh.TaskFailed) as caught:
        m.result(task)
    assert (runs, caught.value.stage, caught.value.reason) == ([1], "failed", reason)


def test_many_fails_and_snoozes_hold_no_other_task_up(m, jobs, caplog):
    """`Snooze` uses no attempt, `Fail` is not retried, and the other tasks go on."""

    def handler(task):
        runs.append(task.input)
        if task.input < 25:
            raise mesh.Fail("no text")
        if task.attempt == 1:
            raise mesh.Snooze(1, "too many requests")

    runs = []
    tasks = [m.create("T", under=jobs, input=n, set={"max_retries": 0}) for n in range(30)]
    m.serve(handler, under=jobs, until_empty=True)
    assert sorted(runs) == sorted([*range(30), *range(25, 30)])
    assert [m.show(task)["stage"] for task in tasks] == ["failed"] * 25 + ["done"] * 5


def test_a_few_tasks_that_fail_alike_run_once_for_each_attempt(m, jobs, plain):
    """A handler that raises is retried as often as its task allows, and the task then fails."""

    def handler(task):
        runs.append(task.id)
        raise KeyError("text")

    runs = []
    tasks = [m.create("T", under=jobs, set={"max_retries": 1}) for _ in range(5)]
    plain(handler)
    assert sorted(runs) == sorted(task.id for task in tasks * 2)
    assert {m.show(task)["stage"] for task in tasks} == {"failed"}


def test_a_cancelled_serve_releases_its_tasks(m, jobs, run):
    """If `serve` is cancelled, the run is stopped and the task is released."""

    async def main(session):
        async def handler(_):
            scope.cancel()
            try:
                await anyio.sleep_forever()
            finally:
                ended.append(True)

        with anyio.CancelScope() as scope:
            await session.serve(handler, under=jobs)
        return (await session.show(task))["stage"]

    ended, task = [], m.create("Long", under=jobs)
    assert (run(main), ended) == ("ready", [True])


def test_a_closing_session_does_not_wait_for_a_thread(home, m, jobs):
    """A notebook's `serve` in a thread ends with its session, and its task is released."""

    def handler(_):
        began.set()
        may_end.wait()

    began, may_end, task = threading.Event(), threading.Event(), m.create("Long", under=jobs)
    with ThreadPoolExecutor() as pool:
        with mesh.connect(home=home) as own:
            serving = pool.submit(own.serve, handler, under=jobs)
            assert began.wait(30)
        stage = m.show(task)["stage"]
        may_end.set()
        assert (serving.result(), stage) == (None, "ready")


def test_an_idle_serve_in_a_thread_ends_quietly_with_its_session(home, jobs):
    """`serve` runs until the block ends, and threads can share a plain session."""
    for _ in range(10):
        with ThreadPoolExecutor() as pool, mesh.connect(home=home) as own:
            serving = pool.submit(own.serve, lambda _: "done", under=jobs, jobs=8)
            assert own.result(own.create("One", under=jobs)) == "done"
        assert serving.result() is None


# -- stops --------------------------------------------------------------------------------------


@pytest.mark.parametrize("call", ["spend", "progress"])
def test_plain_code_meets_stopped_also_in_its_clean_up(m, jobs, plain, until, call):
    """In plain code `task.is_lost` becomes true, and `spend` and `progress` raise `Stopped`."""

    def handler(task):
        m.cancel(task)
        until(lambda: task.is_lost)
        try:
            try:
                task.progress(50)
            finally:
                task.spend(cost=0.25) if call == "spend" else task.progress(0, "giving up")
        except mesh.Stopped:
            undone.append(task.id)
            raise

    undone, task = [], m.create("Booking", under=jobs)
    plain(handler)
    assert (undone, m.show(task)["stage"]) == ([task.id], "cancelled")


def test_a_spend_after_a_question_raises_stopped_and_is_recorded(m, jobs, run):
    """`task.spend` records first, and then raises `Stopped` if the run must end."""

    async def handler(task):
        try:
            try:
                await task.ask("Go on?")
            finally:
                await task.spend(cost=0.25)
        except mesh.Stopped:
            caught.append(task.id)
            raise

    caught, task = [], m.create("Draft", under=jobs)
    run(lambda session: session.serve(handler, under=jobs, until_empty=True))
    assert (caught, m.ask("report", node=jobs)["usage"]["cost_usd"]) == ([task.id], 0.25)


def test_the_call_that_reaches_a_budget_is_recorded_and_runs_again(m, jobs, plain, caplog):
    """It is stopped with a warning, runs again later, and uses no attempt."""

    def handler(task):
        runs.append(1)
        task.spend(cost=0.5)
        task.spend(cost=0.5)
        return "paid"

    runs, task = [], m.create("Call", under=jobs, set={"max_retries": 0})
    m.set_budget(jobs, cost=1, hard=True)
    plain(handler)
    assert [it for it in caplog.records if it.name == "mesh" and task.short in it.getMessage()]
    m.set_budget(jobs, cost=5, hard=True)
    plain(handler)
    cost = m.ask("report", node=jobs)["usage"]["cost_usd"]
    assert (runs, cost, m.result(task)) == ([1, 1], 2, "paid")


def test_a_last_call_keeps_its_answer_despite_the_brake(m, jobs, plain, until):
    """With `last=True` the run goes on to return its result, despite a budget or the brake."""

    def handler(task):
        m.ask("pause", node=jobs, now=True, session="ana")
        until(lambda: task.is_lost)
        task.spend(cost=0.1, last=True)
        return "paid"

    task = m.create("Call", under=jobs)
    plain(handler)
    assert m.result(task, timeout_s=0) == "paid"


@pytest.mark.parametrize("operation", ["cancel", "archive", "release"])
def test_a_withdrawn_task_gets_no_result_from_plain_code(home, m, jobs, plain, *, until, operation):
    """A task that is cancelled, archived or released by a person gets no result from this run."""

    def handler(task):
        if task.attempt == 1:
            force = {"force": True} if operation == "release" else {}
            pool.submit(ana.ask, operation, node=task.id, **force).result()
            until(lambda: task.is_lost)
        return f"run {task.attempt}"

    task = m.create("Call", under=jobs)
    with ThreadPoolExecutor() as pool, mesh.connect(home=home, session="ana") as ana:
        plain(handler)
    result = m.show(task)["result"]
    assert (result and result["text"]) == ("run 2" if operation == "release" else None)


def test_async_code_that_catches_a_stop_does_not_complete_its_task(m, jobs, run):
    """Catching `Stopped` and returning does not complete the task."""

    async def main(session):
        async for task in session.work(under=jobs, until_empty=True):
            async with task:
                await task.spend(cost=0.1)
                with suppress(mesh.Stopped):
                    await task.spend(cost=2)
                task.result = "a fallback"

    task = m.create("Call", under=jobs)
    m.set_budget(jobs, cost=1, hard=True)
    run(main)
    assert m.show(task).status == "pending"


@pytest.mark.parametrize("kind", ["serve", "work"])
def test_async_code_that_swallows_a_stop_is_cancelled(m, jobs, run, kind):
    """A hard budget stops the run, and async code is cancelled within about a second."""

    async def handler(task):
        await task.spend(cost=0.1)
        try:
            await task.spend(cost=2)
        except Exception:  # noqa: BLE001 - as around any call of a model
            steps.append("caught")
        await anyio.sleep(5)
        steps.append("went on")

    async def work(session):
        async for task in session.work(under=jobs, until_empty=True):
            async with task:
                await handler(task)

    steps = []
    m.create("Call", under=jobs)
    m.set_budget(jobs, cost=1, hard=True)
    run(work if kind == "work" else lambda it: it.serve(handler, under=jobs, until_empty=True))
    assert steps == ["caught"]


def test_neither_budget_nor_brake_stops_a_claim_by_hand(m, jobs):
    """Neither budgets nor the brake stop a task from `m.claim`."""
    m.set_budget(jobs, cost=1, hard=True)
    with m.claim(m.create("Mine", under=jobs)) as task:
        m.ask("pause", node=jobs, now=True, session="ana")
        task.spend(cost=2)
        task.progress(50)
        task.result = "mine"
    assert (task.is_lost, m.result(task, timeout_s=0)) == (False, "mine")


@pytest.mark.parametrize("has_noticed", [False, True])
def test_the_block_of_a_cancelled_claim_ends_with_conflict(m, jobs, until, has_noticed):
    """If a task from `m.claim` was cancelled, the end of its block raises `Conflict`."""
    task = m.claim(m.create("Mine", under=jobs))
    with pytest.raises(mesh.Conflict), task:
        m.ask("cancel", node=task.id, session="ana")
        until(lambda: not has_noticed or task.is_lost)
        task.report(100)
        task.result = "reached"
    assert task.result == "reached"


def test_until_empty_waits_for_a_rate_but_not_for_a_pause(m, jobs, plain):
    """It ends when no task is ready, claimed, deferred or waiting for a rate."""
    tasks = [m.create("T", under=jobs) for _ in range(3)]
    m.ask("pause", node=tasks[2].id, session="ana")
    m.set_rate(jobs, "1/1s")
    plain(lambda _: "done")
    assert [m.show(task)["stage"] for task in tasks] == ["done", "done", "paused"]


# -- questions ----------------------------------------------------------------------------------


def test_each_text_is_asked_once_and_then_returns_its_answer(m, jobs, plain):
    """The handler runs again from its start, and with `again=False` a text keeps its answer."""
    task = m.create("Refund", under=jobs, set={"max_retries": 0})
    for text, answer in [("Refund?", "yes"), ("How much?", "12")]:
        plain(
            lambda it: [it.ask(text, again=False) for text in ("Refund?", "How much?", "Refund?")]
        )
        [question] = m.questions(under=jobs)
        assert question["text"] == text
        m.answer(question["task"], answer)
    plain(lambda it: [it.ask(text, again=False) for text in ("Refund?", "How much?", "Refund?")])
    assert m.result(task, timeout_s=0) == ["yes", "12", "yes"]


def test_a_handler_may_answer_the_question_of_another_task(m, jobs):
    """`m.answer(question["task"], "yes")` answers."""

    def handler(task):
        if task.title == "Refund":
            return task.ask("Refund?")
        return [m.answer(it["task"], "yes").id for it in m.questions(under=jobs)]

    task = m.create("Refund", under=jobs, priority=0)
    m.create("Supervise", under=jobs, priority=4)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.result(task, timeout_s=0) == "yes"


@pytest.mark.parametrize("name", ["ask", "progress", "report", "spend"])
def test_the_methods_of_a_task_are_coroutine_functions(name):
    """The reference has them as `async`. Agent frameworks await a tool only if it is."""
    assert inspect.iscoroutinefunction(getattr(mesh.Task, name))


# -- jobs, threads and sessions -----------------------------------------------------------------


@pytest.mark.parametrize("runner", [lambda main: asyncio.run(main()), trio.run, anyio.run])
def test_a_plain_handler_may_run_an_event_loop_and_open_a_session(home, m, jobs, run, runner):
    """A plain `def` runs in threads."""

    def handler(task):
        async def main():
            async with mesh.connect(home=home) as own:
                return (await own.show(task)).title

        with mesh.connect(home=home) as own:
            return [own.show(task).title, runner(main)]

    task = m.create("Nested", under=jobs, set={"max_retries": 0})
    run(lambda session: session.serve(handler, under=jobs, until_empty=True))
    assert m.result(task) == ["Nested", "Nested"]


def test_a_handler_keeps_its_job_while_it_waits_for_a_result(m, jobs, run):
    """So does any handler while it waits in `map` or `result`."""

    async def handler(session, task):
        if task.title == "Parent":
            child = await session.create("Child", under=jobs, key=task.id)
            with pytest.raises(mesh.Unavailable):
                await session.result(child, timeout_s=0.2)
        order.append(task.title)

    order = []
    m.create("Parent", under=jobs)
    run(lambda session: session.serve(partial(handler, session), under=jobs, until_empty=True))
    assert order == ["Parent", "Child"]


def test_a_handler_on_a_file_may_submit_to_a_mesh_and_back(m, jobs, tmp_path):
    """A `key` makes `create` repeatable, on a mesh and on a file."""
    with mesh.connect(f"sqlite:{tmp_path / 'tasks.db'}") as file:
        file.create("In the file", set={"max_retries": 0})
        file.serve(
            lambda it: m.create("Copy", under=jobs, key=it.id, input=1).id,
            under="/",
            until_empty=True,
        )
        m.serve(lambda it: file.create("Back", key=it.id, input=2).id, under=jobs, until_empty=True)
        assert [it.status for it in m.list(under=jobs, kind="task")] == ["completed"]
        assert [it.title for it in file.ready()] == ["Back"]


def test_threads_share_the_work_of_a_plain_session(m, jobs):
    """Several loops can share a session, and threads can share a plain one."""

    def loop():
        for task in m.work(under=jobs, until_empty=True):
            with task:
                together.wait(30)
                done.append(task.id)

    done, together = [], threading.Barrier(4)
    tasks = [m.create("T", under=jobs) for _ in range(8)]
    with ThreadPoolExecutor(4) as pool:
        for future in [pool.submit(loop) for _ in range(4)]:
            future.result()
    assert sorted(done) == sorted(task.id for task in tasks)


def test_a_named_session_is_offered_its_claims_again(home, m, jobs):
    """A named session keeps its claims, until its next `work()` or `serve` offers them again."""
    task = m.create("Kept", under=jobs)
    with mesh.connect(home=home, session=jobs) as first:
        first.claim(task)
    assert m.show(task).status == "claimed"
    with mesh.connect(home=home, session=jobs) as second:
        second.serve(lambda _: "resumed", under=jobs, until_empty=True)
    assert m.result(task, timeout_s=0) == "resumed"


def test_a_plain_session_has_further_agents(m, jobs):
    """A plain `with` gives the same methods. For separate agents, use `m.agent("fixer")`."""
    task = m.agent("fixer").claim(m.create("Fix", under=jobs))
    with pytest.raises(mesh.Conflict):
        m.agent().claim(task)
    with task:
        task.result = "fixed"
    assert m.show(task)["result"]["by"].startswith("fixer")


def test_the_cost_of_an_item_is_asked_for(m, jobs):
    """`m.ask("report", node=item)` has the whole cost of a subtree, or of one task."""
    task = m.create("Call", under=jobs)
    m.serve(lambda it: it.spend(cost=0.5), under=jobs, until_empty=True)
    assert m.ask("report", node=task)["usage"]["cost_usd"] == 0.5


def test_tokens_without_a_hard_budget_have_no_cost(m, jobs):
    """A hard budget estimates the cost of tokens; the report has what was recorded."""
    m.create("Call", under=jobs)
    m.serve(
        lambda task: task.spend(model="gpt-4o", input_tokens=900, output_tokens=40),
        under=jobs,
        until_empty=True,
    )
    usage = m.ask("report", node=jobs)["usage"]
    assert (usage["input_tokens"], usage["output_tokens"], usage["cost_usd"]) == (900, 40, None)
