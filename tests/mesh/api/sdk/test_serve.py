"""What `serve` and `work()` promise beyond the contract of all workers."""

import asyncio
import multiprocessing
import signal
import socket
import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager, suppress
from decimal import Decimal
from functools import partial

import anyio
import pytest
import trio

import mesh
from mesh.api import calls
from mesh.api.sdk.connection import Request, SocketSession
from mesh.features.budgets.budget_shares import workers_of
from mesh.features.runs import loops, worker_queue
from mesh.features.runs.takers import Takers
from mesh.features.tasks.claiming import best_claims, ready
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.api.sdk.embedding import running
from tests.mesh.api.sdk.serving import fill, served, stages
from tests.waiting import until, wait_until

pytestmark = pytest.mark.integration


@pytest.fixture
def performed(monkeypatch):
    """Count the calls that sessions make, by operation."""
    counts, perform = Counter(), SocketSession.perform

    def counted(self, operation, arguments):
        counts[operation] += 1
        return perform(self, operation, arguments)

    monkeypatch.setattr(SocketSession, "perform", counted)
    return counts


# -- jobs ---------------------------------------------------------------------------------------


def test_each_job_has_a_thread_and_only_free_jobs_claim(m, jobs):
    claimed, tasks = [], fill(m, jobs, 90)
    together = threading.Barrier(45, lambda: claimed.append(m.backlog(under=jobs)["claimed"]), 30)
    m.serve(lambda _: together.wait(), under=jobs, jobs=45, until_empty=True)
    assert (claimed, set(stages(m, tasks))) == ([45, 45], {"done"})


def test_what_is_ready_together_is_sent_together(m, jobs, performed):
    async def handler(task):
        return task.attempt

    tasks = fill(m, jobs, 40)
    m.serve(handler, under=jobs, jobs=20, until_empty=True)
    assert {m.result(task) for task in tasks} == {1}
    assert performed["loop_take"] + performed["loop_report"] < 12


def test_jobs_keep_within_a_swarms_capacity_and_a_budgets_runs(m, jobs):
    m.update(jobs, set={"capacity": 2})
    m.ask("budget_set", node=jobs, runs=5)
    fill(m, jobs, 8)
    seen = []
    m.serve(
        lambda _: seen.append(m.backlog(under=jobs)["claimed"]),
        under=jobs,
        jobs=8,
        until_empty=True,
    )
    assert len(seen) == 5
    assert max(seen) <= 2


async def test_a_claim_in_flight_does_not_count_its_whole_swarm_as_claimed(tmp_path, monkeypatch):
    submit, seen = best_claims.submit_claim, []

    async def counting(context, *args, **more):
        seen.append(ready.count(context))
        await submit(context, *args, **more)

    monkeypatch.setattr(best_claims, "submit_claim", counting)
    async with running(tmp_path) as node:
        swarm = await node.create("narrow", kind="swarm", set={"capacity": 1})
        for _ in range(4):
            await node.create("x", under=swarm)
        await anext(node.work())
    assert [(counts["claimed"], counts["waiting"]) for counts in seen] == [(1, 3)]


def test_only_work_is_offered_a_goal(m, jobs):
    goal = m.create("goal", under=jobs, set={"breakdown": True})
    m.serve(lambda _: "met", under=jobs, until_empty=True)
    assert next(m.work(under=jobs, until_empty=True)).id == goal.id


async def test_loops_of_one_session_claim_side_by_side(tmp_path, monkeypatch):
    submit, waiting, taken = best_claims.submit_claim, [], []

    async def slow(*args, **more):
        waiting.append(args)
        await until(lambda: len(waiting) >= 5)
        await submit(*args, **more)

    async def loop():
        taken.append((await anext(node.work())).id)

    monkeypatch.setattr(best_claims, "submit_claim", slow)
    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        created = [(await node.create("x")).id for _ in range(5)]
        for _ in created:
            nursery.start_soon(loop)
    assert sorted(taken) == sorted(created)


# -- waiting ------------------------------------------------------------------------------------


async def test_idle_agents_share_one_search_and_an_assignee_is_woken(tmp_path, monkeypatch):
    searchers, search, taken = [], worker_queue.claim_some, []

    def counted(wanted, *args, **more):
        searchers.append(wanted.context.session)
        return search(wanted, *args, **more)

    async def agent(name):
        await anext(node.agent(name).work(under=quiet))
        taken.append(name)

    monkeypatch.setattr(worker_queue, "claim_some", counted)
    monkeypatch.setattr(worker_queue, "_FOLLOWER_POLL_S", 600)
    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        quiet = await node.create("quiet", kind="project", set={"respect_assignees": True})
        # Without any task, the agents would not even wake for the changes below.
        await node.set_status(await node.create("blocked", under=quiet), "blocked")
        for number in range(70):
            nursery.start_soon(agent, f"agent{number}")
        await until(lambda: len(set(searchers)) == 70)
        for _ in range(3):
            searchers.clear()
            await node.create("elsewhere")
            await until(lambda: searchers)
            assert len(set(searchers)) == node.status()["subscribers"] == 1
        follower = min({"agent1", "agent2"} - {*searchers})
        await node.create("x", under=quiet, set={"assignees": [follower]})
        await until(lambda: taken)
        assert taken == [follower]
        nursery.cancel_scope.cancel()


def test_a_held_claim_is_told_of_its_loss_without_asking_again(m, jobs, performed):
    task = m.claim(m.create("x", under=jobs))
    performed.clear()
    with task:
        wait_until(lambda: performed)
        m.update(task, set={"description": "no news"})
        m.set_status(task, "pending")
        wait_until(lambda: task.is_lost)
        assert performed == {"loop_watch": 1, "update": 2}


def test_a_node_without_room_for_waiting_calls_is_polled(m, jobs, monkeypatch):
    async def handler(task):
        await task.session.ask("pause", node=task.input, now=True)
        await anyio.sleep(60)

    monkeypatch.setattr(calls, "CONCURRENT_LONG_POLLS_MAX", 0)
    task = m.create("x", under=jobs, input=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.show(task).stage == "paused"


async def test_a_call_that_is_cancelled_as_its_reply_arrives_logs_nothing(
    tmp_path, monkeypatch, caplog
):
    async def main():
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind("node")
            listener.listen()
            async with Request("node", "status", {}) as request:
                reading = asyncio.create_task(request.read())
                await anyio.wait_all_tasks_blocked()
                with listener.accept()[0] as node:
                    node.send(b"{}\n")
                    asyncio.get_running_loop().call_soon(reading.cancel)
                    await asyncio.wait([reading])

    monkeypatch.chdir(tmp_path)
    await trio.to_thread.run_sync(asyncio.run, main())
    assert caplog.records == []


# -- handlers -----------------------------------------------------------------------------------


class Unprintable(Exception):
    def __str__(self):
        raise TypeError


@pytest.mark.parametrize("is_async", [False, True])
def test_whatever_a_handler_raises_fails_only_its_task(m, jobs, is_async, caplog):
    # xdist cannot send a captured log that has a lone surrogate.
    caplog.set_level("CRITICAL", logger="mesh")
    errors = [
        MemoryError(),
        SystemExit(3),
        StopIteration(),
        asyncio.CancelledError(),
        Unprintable(),
    ]
    errors += [ValueError("\ud800" * 99_999), mesh.Unavailable("x"), mesh.Snooze(1, "x" * 99_999)]

    def plain(task):
        if errors:
            raise errors.pop()

    async def coroutine(task):
        plain(task)

    tasks = fill(m, jobs, len(errors) + 1)
    m.serve(coroutine if is_async else plain, under=jobs, until_empty=True)
    assert Counter(stages(m, tasks)) == {"failed": 8, "done": 1}


def test_a_task_that_failed_for_good_can_be_redriven(m, jobs):
    def handler(task):
        if task.attempt < 3:
            raise mesh.Fail("not yet", retry=task.attempt == 2)
        return task.attempt

    task = m.create("x", under=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.show(task).stage == "failed"
    m.ask("redrive", node=task.id)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.result(task) == 3


def test_a_lambda_may_pass_its_task_to_a_coroutine(m, jobs):
    async def handler(task, word):
        await task.spend(cost=1)
        await task.report(5)
        await task.report(6)
        return word

    [task] = fill(m, jobs, 1)
    m.serve(lambda it: handler(it, "yes"), under=jobs, until_empty=True)
    assert (m.result(task), m.show(task)["usage"]["cost_usd"]) == ("yes", 1)


def test_mistakes_are_refused_before_any_claim(m, jobs):
    tasks = fill(m, jobs, 1)
    for handler, count in ((None, 1), (lambda: 1, 1), (lambda _: (yield), 1), (id, 0), (id, "2")):
        with pytest.raises(mesh.UsageError):
            m.serve(handler, under=jobs, jobs=count)
    with pytest.raises(mesh.NotFound):
        m.serve(id, under="/Nowhere")
    assert stages(m, tasks) == ["ready"]


@pytest.mark.parametrize(
    "stop", [lambda task: task.ask("Why?"), lambda task: [task.spend(cost=2) for _ in range(2)]]
)
def test_catching_a_stop_does_not_complete_the_task(m, jobs, stop):
    def handler(task):
        with suppress(Exception):
            stop(task)
        return "a fallback"

    m.ask("budget_set", node=jobs, cost=1, hard=True)
    [task] = fill(m, jobs, 1)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.show(task).status in {"blocked", "pending"}


def test_the_answer_of_a_last_call_is_kept_beyond_the_budget(m, jobs):
    def handler(task):
        if task.title == "1":
            wait_until(lambda: task.is_lost)
        task.spend(cost=2, last=True)
        return "paid"

    m.set_budget(jobs, cost=1, hard=True)
    tasks = fill(m, jobs, 3)
    m.serve(handler, under=jobs, jobs=2, until_empty=True)
    assert stages(m, tasks) == ["done", "done", "ready"]


def test_a_stopped_thread_keeps_its_job(m, jobs):
    def handler(task):
        if not ready:
            m.cancel(task)
            wait_until(lambda: task.is_lost)
        ready.append(m.backlog(under=jobs)["ready"])

    ready, tasks = [], fill(m, jobs, 2)
    m.serve(handler, under=jobs, until_empty=True)
    assert (ready, sorted(stages(m, tasks))) == ([1, 0], ["cancelled", "done"])


@pytest.mark.full
def test_a_run_ends_at_its_max_duration(m, jobs):
    tasks = fill(m, jobs, 1, max_duration="1s")
    m.serve(lambda _: anyio.sleep_forever(), under=jobs, until_empty=True)
    assert stages(m, tasks) == ["failed"]


def test_spending_adds_up_and_tokens_without_a_cost_are_estimated(m, jobs, caplog):
    m.ask("budget_set", node=jobs, cost=100, hard=True)
    with m.claim(m.create("x", under=jobs)) as task:
        task.spend(cost=Decimal("0.25"))
        for wrong in (-1, float("nan"), "1", None):
            with pytest.raises(mesh.UsageError):
                task.spend(cost=wrong)
        task.spend(output_tokens=100_000)
        task.spend(cost=0.25, output_tokens=7)
    assert len(caplog.records) == 1, "the unknown price is named once"
    usage = m.show(task)["usage"]
    assert (usage["cost_usd"], usage["estimated_cost_usd"], usage["tokens"]) == (0.5, 3.5, 100_007)


async def test_loops_have_a_share_of_hard_budgets_until_their_session_closes(tmp_path):
    async with running(tmp_path) as node:
        top = await node.create("top", kind="project")
        await node.ask("budget_set", node=top.id, cost=1, hard=True)
        for name in "ab":
            part = await node.create(name, kind="project", under=top)
            await node.agent(name).serve(id, under=part, until_empty=True)
        assert [*map(id_text, workers_of(node, node.node_key).values())] == [top.id]
        await node.leave()
        assert workers_of(node, node.node_key) == {}


async def test_reports_know_which_tasks_a_loop_would_take(tmp_path):
    async with running(tmp_path) as node:
        waiting = [await node.create(title) for title in "ab"][-1]
        context = Context(node, is_running=True)
        _held = await anext(node.work())
        assert Takers(context).refusals(id_bytes(waiting.id)) is None
        await node.leave()
        assert Takers(context).refusals(id_bytes(waiting.id)) == []


def test_a_task_file_ends_the_loop_rather_than_fail_every_task(tmp_path):
    with mesh.connect(f"sqlite:{tmp_path}/t.db") as m:
        tasks = fill(m, None, 2)
        with pytest.raises(mesh.Precondition):
            m.serve(lambda task: task.spend(cost=1), under="/", until_empty=True)
        assert stages(m, tasks) == ["ready", "ready"]


# -- lost responses, restarts and signals -------------------------------------------------------


@pytest.mark.parametrize("lost", ["loop_take", "loop_report"])
def test_a_lost_response_neither_strands_nor_repeats_a_task(m, jobs, monkeypatch, lost):
    perform, losses, runs = SocketSession.perform, [lost], []

    async def lossy(self, operation, arguments):
        response = await perform(self, operation, arguments)
        if operation in losses:
            raise mesh.Unknown(losses.pop())
        return response

    monkeypatch.setattr(SocketSession, "perform", lossy)
    monkeypatch.setattr(loops, "STRAY_S", 0)
    tasks = fill(m, jobs, 3)
    m.serve(lambda task: runs.append(task.title), under=jobs, jobs=3, until_empty=True)
    assert (sorted(runs), stages(m, tasks)) == (["0", "1", "2"], ["done"] * 3)


@pytest.mark.full
async def test_serve_and_map_outlast_a_restart_of_their_node(tmp_path):
    home, runs, results, restarted = tmp_path / "a", [], [], trio.Event()

    async def handler(task):
        runs.append(task.input)
        await restarted.wait()
        return task.input

    async def program():
        async with mesh.connect(home=home) as m, trio.open_nursery() as inner:
            inner.start_soon(partial(m.serve, handler, under="/", jobs=5))
            found = [done.result for n in (0, 3) async for done in m.map(range(n, n + 3))]
            inner.cancel_scope.cancel()
        results.extend(found)

    async with trio.open_nursery() as nursery:
        async with served(home):
            nursery.start_soon(program)
            await until(lambda: len(runs) == 3)
        restarted.set()
        async with served(home):
            await until(lambda: results)
    assert sorted(runs) == sorted(results) == list(range(6))


PROGRAM = """
import anyio, os, signal, sys, time, mesh
home, under, style, session = sys.argv[1:]
signal.signal(signal.SIGINT, signal.default_int_handler)
def handler(task):
    if task.title == "poison":
        os._exit(9)
    print("started", flush=True)
    time.sleep(task.input or 600)
async def main():
    async with mesh.connect(home=home, session=session) as m:
        await m.serve(handler, under=under, jobs=3, until_empty=True, grace=0)
if style == "own handler":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
if style in ("trio", "asyncio"):
    anyio.run(main, backend=style)
else:
    with mesh.connect(home=home, session=session) as m:
        m.serve(handler, under=under, jobs=3, until_empty=True, grace=0)
"""


@contextmanager
def program(*arguments):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, *arguments], stdout=subprocess.PIPE
    ) as it:
        try:
            yield it
        finally:
            it.kill()


@pytest.mark.full
@pytest.mark.parametrize(
    ("style", "number", "code"),
    [
        *((style, signal.SIGTERM, 143) for style in ("plain", "asyncio", "trio")),
        *((style, signal.SIGINT, -signal.SIGINT) for style in ("plain", "asyncio", "trio")),
        ("own handler", signal.SIGTERM, 7),
    ],
)
def test_a_signal_gives_the_tasks_back(node_home, m, jobs, *, style, number, code):
    tasks = fill(m, jobs, 1)
    # The node releases nothing of a named session.
    with program(node_home, jobs, style, "named") as process:
        assert process.stdout.readline()
        process.send_signal(number)
        assert process.wait(30) == code
    assert stages(m, tasks) == ["ready"]


@pytest.mark.full
def test_a_named_agent_gets_back_only_the_tasks_of_a_dead_process(node_home, m, jobs):
    [left] = fill(m, jobs, 1)
    with mesh.connect(home=node_home, session="twin") as twin:
        own = twin.claim(m.create("by hand"))
        with program(node_home, jobs, "plain", "twin") as process:
            assert process.stdout.readline()
            assert twin.ask("loop_strays", under=jobs) == []
        m.move(own, under=jobs)
        assert next(twin.work(under=jobs)).id == left.id
        assert twin.show(own)["claim"]["won"]


@pytest.mark.full
def test_a_task_that_kills_its_process_fails_alone(node_home, m, jobs):
    titles = ("one", "poison", "other")
    tasks = [m.create(title, under=jobs, input=0.5, set={"max_retries": 0}) for title in titles]
    for code in (9, 9, 9, 0):
        with program(node_home, jobs, "plain", "") as process:
            assert process.wait(60) == code
        wait_until(lambda: not m.backlog(under=jobs)["claimed"])
    assert stages(m, tasks) == ["done", "failed", "done"]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_is_refused_at_once_and_keeps_its_signals(m, jobs):
    def child(task):
        for call in (partial(task.progress, 1), partial(m.show, task)):
            with pytest.raises(mesh.Precondition):
                call()
        signal.raise_signal(signal.SIGTERM)

    def handler(task):
        process = multiprocessing.get_context("fork").Process(
            target=child, args=[task], daemon=True
        )
        process.start()
        process.join(30)
        return process.exitcode

    [task] = fill(m, jobs, 1)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.result(task) == -signal.SIGTERM
