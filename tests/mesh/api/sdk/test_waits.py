"""`result` and `map` share a connection, end with their session, and never wait in silence."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import mesh
from mesh.api.sdk import results
from mesh.api.sdk.connection import Request
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import fill
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture
def said(monkeypatch, caplog):
    """Wait for a task until the program's log has explained that, and return the line."""
    monkeypatch.setattr(results, "WAIT_S", 0.3)

    def wait(m, task):
        def lines():
            with pytest.raises(mesh.Unavailable):
                m.result(task, timeout_s=0.5)
            return [it for it in caplog.messages if it.startswith("no result yet")]

        caplog.clear()
        wait_until(lines)
        return caplog.messages[-1]

    return wait


def fail(task):
    raise mesh.Fail("the page is gone")


def test_a_failed_prerequisite_is_named_however_far_away(m, jobs, said):
    fetch = m.create("fetch", under=jobs)
    last = m.create("send", under=jobs, after=[m.create("sum up", under=jobs, after=[fetch])])
    m.serve(fail, under=jobs, until_empty=True)
    assert f"mesh redrive {fetch.short}" in said(m, last)
    with pytest.raises(mesh.TaskFailed, match="the page is gone") as caught:
        m.result(last, raise_if_stuck=True)
    assert caught.value.stage == "failed"


def test_a_cancelled_project_is_named(m, said):
    project = m.create("Pages", kind="project")
    task = m.create("x", under=project)
    m.cancel(project)
    assert f"mesh reopen {project.short}" in said(m, task)
    with pytest.raises(mesh.TaskFailed) as caught:
        m.result(task, raise_if_stuck=True)
    assert caught.value.stage == "cancelled"


@pytest.mark.parametrize(
    ("operation", "arguments", "remedy"),
    [
        ("pause", {}, "mesh resume"),
        ("ask", {"text": "Which?"}, "mesh questions"),
        ("update", {"status": "blocked"}, "mesh reopen"),
    ],
)
def test_a_prerequisite_that_waits_for_a_person_is_named(
    m, jobs, said, *, operation, arguments, remedy
):
    first = m.create("first", under=jobs)
    m.ask(operation, node=first.id, **arguments)
    assert remedy in said(m, m.create("second", under=jobs, after=[first]))


def test_a_review_is_named(m, jobs, said):
    m.ask("gate_add", name="read", human=True, on=jobs)
    [task] = fill(m, jobs, 1)
    m.serve(bool, under=jobs, until_empty=True)
    assert "mesh review" in said(m, task)


def test_each_question_of_one_wait_is_named_once(node_home, jobs, monkeypatch, caplog):
    def lines():
        return [it for it in caplog.messages if "mesh questions" in it]

    def tell(self, causes):
        real_tell(self, causes)
        explanations.append(causes)

    def explained_twice_more():
        count = len(explanations)
        wait_until(lambda: len(explanations) >= count + 2)

    real_tell, explanations = results.ResultWaits._tell, []
    monkeypatch.setattr(results.ResultWaits, "_tell", tell)
    monkeypatch.setattr(results, "WAIT_S", 0.3)
    with ThreadPoolExecutor() as pool, mesh.connect(home=node_home) as m:
        task = m.create("x", under=jobs)
        pool.submit(m.result, task)
        for count, question in enumerate(["Which order?", "Refund it?"], 1):
            m.ask("ask", node=task.id, text=question)
            wait_until(lambda count=count: len(lines()) >= count)
            explained_twice_more()
            assert len(lines()) == count
            m.answer(task, "yes")


def test_a_crashed_serve_is_named(m, jobs, said):
    with pytest.raises(mesh.UsageError):
        m.serve(lambda first, second: None, under=jobs)
    assert "serve has stopped: the handler cannot be called" in said(m, *fill(m, jobs, 1))


def test_the_late_takeover_of_a_node_that_hears_no_other_is_named(said):
    with Cluster(["heir", "lost"], beat_s=0.5) as cluster, cluster.connect("heir") as heir:
        with cluster.connect("lost", session="agent") as lost:
            task = lost.claim(lost.create("x"))
        cluster.converge()
        cluster.partition(["heir"], ["lost"])
        wait_until(lambda: f"mesh release --force {task.short}" in said(heir, task))


def test_a_map_below_a_cancelled_swarm_ends(m, jobs):
    def inputs():
        yield from range(150)
        m.cancel(jobs)
        yield from range(10**9)

    outcomes = list(m.map(inputs(), under=jobs))
    assert {done.stage for done in outcomes} == {"cancelled"}
    assert 150 < len(outcomes) <= 300
    with pytest.raises(mesh.TaskFailed) as caught:
        _ = outcomes[0].result
    assert f"mesh reopen {jobs[:8]}" in caught.value.hint


def test_many_waits_share_one_connection(node_home, jobs, monkeypatch):
    async def send(self):
        lines[self._socket] = self._line
        live = [line for socket, line in lines.items() if socket.fileno() >= 0]
        most.append((len(live), sum("values_results" in line for line in live)))
        await real_send(self)

    async def read(self):
        response = await real_read(self)
        if "told" not in response:
            lines[self._socket] = ""  # The session may keep the connection for its next call.
        return response

    async def main():
        async def ask(number):
            return await m.result(await m.create("x", under=jobs, input=number))

        async def echo(task):
            return task.input

        async with mesh.connect(home=node_home) as m:
            serving = asyncio.create_task(m.serve(echo, under=jobs, jobs=10))
            found = await asyncio.gather(*map(ask, range(200)))
            serving.cancel()
            return found

    real_send, real_read, lines, most = Request.send, Request.read, {}, []
    monkeypatch.setattr(Request, "send", send)
    monkeypatch.setattr(Request, "read", read)
    assert asyncio.run(main()) == list(range(200))
    assert max(count for count, _ in most) < 45
    assert max(waiting for _, waiting in most) == 1


def test_one_waits_error_does_not_end_the_others(node_home, jobs):
    async def main():
        async with mesh.connect(home=node_home) as m:
            task = await m.create("x", under=jobs)
            good = asyncio.create_task(m.result(task))
            with pytest.raises(mesh.Precondition):
                await m.result(jobs)
            await m.done(task, result="yes")
            return await good

    assert asyncio.run(main()) == "yes"


def test_the_calls_of_other_threads_end_with_their_session(node_home, jobs):
    with ThreadPoolExecutor() as pool:
        with mesh.connect(home=node_home) as m:
            waits = [
                pool.submit(m.result, m.create("x", under=jobs)),
                pool.submit(next, m.work(under=m.create("Empty", kind="swarm"))),
            ]
            state = m.session.state
            wait_until(lambda: state.waits._blocked and state._loops)
        for wait in waits:
            with pytest.raises(mesh.Unavailable):
                wait.result(60)


def test_another_asyncio_task_may_leave_the_block(node_home):
    async def fixture():
        async with mesh.connect(home=node_home) as m:
            yield m

    async def advance():
        return await anext(generator, None)

    generator = fixture()
    with asyncio.Runner() as runner:
        assert runner.run(runner.run(advance()).create("x")).title == "x"
        assert runner.run(advance()) is None
        assert not asyncio.all_tasks(runner.get_loop())


async def test_maps_that_begin_to_wait_at_different_times_wake_together(autojump_clock):
    waits = results.ResultWaits(link=None)
    await waits._explain_quiet_waits()
    for _ in range(3):
        await anyio.sleep(1)
        assert anyio.current_time() + waits.until_reading_s() == results.WAIT_S
    await anyio.sleep(results.WAIT_S)
    assert waits.until_reading_s() == results.WAIT_S
