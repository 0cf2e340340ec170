"""Steps, judged by the calls that their functions have seen."""

import asyncio
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import mesh
from mesh.api.sdk.steps import steps
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import stages
from tests.mesh.api.sdk.stepping import PLAN, Pair, Plan, serve
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


class Calls(list):
    """The ledger of a paid function."""

    def pay(self, name):
        self.append(name)
        return f"{name} {len(self)}"


@pytest.fixture
def calls():
    return Calls()


@pytest.fixture
def task(m, jobs):
    return m.create("Agent", under=jobs, retries=0)


def three_steps(kind, calls, failing):
    """Return a handler that fails once after each step in *failing*."""

    def check(name):
        if name in failing:
            failing.remove(name)
            raise mesh.Fail("a bad moment")

    def plain(task):
        return [(task.step(name, calls.pay, name), check(name))[0] for name in "abc"]

    async def awaiting(task):
        return [(await task.step(name, calls.pay, name), check(name))[0] for name in "abc"]

    return plain if kind == "plain" else awaiting


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_a_redriven_task_resumes_at_its_last_step(m, task, calls, kind):
    handler = three_steps(kind, calls, ["a", "b", "c"])
    for _ in range(3):
        serve(m, handler, task)
        assert [it.id for it in m.redrive(task)] == [task.id]
    serve(m, handler, task)
    assert (calls, m.result(task)) == (["a", "b", "c"], ["a 1", "b 2", "c 3"])
    assert [step["name"] for step in m.show(task)["steps"]] == ["a", "b", "c"]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_block_has_steps_too(node_home, m, task, calls, backend):
    async def main():
        async with mesh.connect(home=node_home) as own:
            async for claimed in own.work(under=task["parent"], until_empty=True):
                async with claimed:
                    claimed.result = await handler(claimed)

    handler = three_steps("async", calls, ["b"])
    anyio.run(main, backend=backend)
    m.redrive(task)
    anyio.run(main, backend=backend)
    assert (calls, m.result(task)) == (["a", "b", "c"], ["a 1", "b 2", "c 3"])


@pytest.mark.parametrize("start", ["fresh", "reopen failed", "reopen done", "fresh cancelled"])
def test_a_fresh_start_has_no_steps(m, task, calls, start):
    handler = three_steps("plain", calls, [] if start == "reopen done" else ["c"])
    serve(m, handler, task)
    if start == "fresh cancelled":
        m.redrive(task)
        m.cancel(task)
    m.redrive(task, fresh=True) if start.startswith("fresh") else m.ask("reopen", node=task.id)
    serve(m, handler, task)
    assert m.result(task) == ["a 4", "b 5", "c 6"]


def test_a_rejected_review_starts_without_steps(m, node_home, jobs, calls):
    task = m.create("Agent", under=jobs)
    m.ask("gate_add", name="review", on=jobs, human=True)
    handler = three_steps("plain", calls, [])
    serve(m, handler, task)
    with mesh.connect(home=node_home, session="reviewer") as reviewer:
        reviewer.ask("review", node=task.id, reject="Try again")
    serve(m, handler, task)
    assert calls == [*"abc", *"abc"]


def test_a_step_that_raises_stores_nothing(m, task, calls):
    def flaky():
        if calls.pay("flaky") == "flaky 1":
            raise mesh.Fail("no")
        return "ok"

    serve(m, lambda task: task.step("flaky", flaky), task)
    m.redrive(task)
    serve(m, lambda task: task.step("flaky", flaky), task)
    assert (m.result(task), calls) == ("ok", ["flaky", "flaky"])


def test_steps_are_numbered_when_called_and_within_their_step(m, task, calls):
    async def slow(name, seconds):
        await asyncio.sleep(seconds)
        return calls.pay(name)

    async def outer(task):
        return await task.step("call", calls.pay, "inner")

    async def handler(task):
        pair = [task.step("call", slow, "first", 0.05), task.step("call", slow, "second", 0)]
        second, first = await asyncio.gather(*reversed(pair))
        seen.append([first, second, await task.step("outer", outer, task)])
        seen[-1].append(await task.step("call", calls.pay, "third"))
        raise mesh.Fail("again")

    seen = []
    for _ in range(2):
        serve(m, handler, task)
        m.redrive(task)
    assert seen == [["first 2", "second 1", "inner 3", "third 4"]] * 2


PLAN_JSON = {
    "day": "2026-01-02", "at": "2026-01-02T03:00:00+00:00", "order": str(uuid.UUID(int=1)),
    "amount": "1.10", "file": "a/b", "colour": "red",
}  # fmt: skip


def test_every_run_gets_the_same_form(m, task):
    def handler(task):
        pair = task.step("pair", Pair, [PLAN], size=(1, 2), returns=Pair)
        seen.append((task.step("plan", lambda: PLAN), task.step("tuple", lambda: (1, 2)), pair))
        if len(seen) == 1:
            raise mesh.Fail("again")
        return PLAN

    seen = []
    serve(m, handler, task)
    m.redrive(task)
    serve(m, handler, task)
    assert seen == [(PLAN_JSON, [1, 2], Pair([PLAN], (1, 2)))] * 2
    assert m.result(task) == PLAN_JSON


def test_a_secret_is_masked_for_the_first_run_too(m, task, caplog, monkeypatch):
    secret = "sk-ant-api03-" + "aB3dE6gH9" * 10
    monkeypatch.setenv("MESH_TASK_ID", task.id)
    monkeypatch.setenv("ANTHROPIC_API_KEY", secret)
    serve(m, lambda task: secret in task.step("key", lambda: {"key": secret})["key"], task)
    assert m.result(task) is False
    assert secret not in str(m.show(task))
    assert "secret" in caplog.text


def test_a_long_result_is_stored_whole(m, task, calls):
    def handler(task):
        seen.append(task.step("long", lambda: calls.pay("long") + "é😀" * 100_000))
        raise mesh.Fail("again")

    seen = []
    for _ in range(2):
        serve(m, handler, task)
        m.redrive(task)
    assert seen == ["long 1" + "é😀" * 100_000] * 2


@pytest.mark.parametrize(
    ("step", "words"),
    [
        (lambda task: task.step("socket", object), "has no JSON form"),
        (lambda task: task.step("big", lambda: "x" * 300), "its steps exceed"),
        (lambda task: [task.step("n", int) for _ in range(4)], "limit of 3 steps"),
    ],
)
def test_a_step_that_cannot_be_stored_is_not_paid_for_again(m, jobs, monkeypatch, step, words):
    monkeypatch.setattr(steps, "STEPS_MAX", 3)
    monkeypatch.setattr(steps, "CHARACTERS_MAX", 200)
    task = m.create("Agent", under=jobs, retries=5)
    serve(m, step, task)
    with pytest.raises(mesh.TaskFailed, match=words):
        m.result(task)
    assert len(m.show(task)["attempts"]) == 1


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        (lambda task: task.step("a", "the result of a call"), "do not call it yourself"),
        (lambda task: task.step(print, 1), "invalid name"),
        (lambda task: task.step("a", asyncio.sleep, 0), "async function"),
        (lambda task: task.step("a", dict, returns=Plan), "does not fit Plan"),
    ],
)
def test_a_mistake_names_its_cause(m, task, mistake, words):
    serve(m, mistake, task)
    with pytest.raises(mesh.TaskFailed, match=words):
        m.result(task)


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_a_step_that_has_returned_is_kept_at_a_budgets_stop(m, jobs, task, calls, kind):
    def paid(task, name):
        task.spend(cost=1)
        return calls.pay(name)

    async def awaited(task, name):
        await task.spend(cost=1)
        return calls.pay(name)

    async def awaiting(task):
        return [await task.step(name, awaited, task, name) for name in "abc"]

    def plain(task):
        return [task.step(name, paid, task, name) for name in "abc"]

    handler = plain if kind == "plain" else awaiting
    m.set_budget(jobs, cost=1.5, hard=True)
    serve(m, handler, jobs)
    assert (calls, stages(m, [task])) == (["a", "b"], ["ready"])
    m.set_budget(jobs, cost=10, hard=True)
    serve(m, handler, jobs)
    assert (calls, m.show(task)["usage"]["cost_usd"]) == (["a", "b", "c"], 3)


def test_a_task_file_refuses_steps(tmp_path, calls):
    with mesh.connect(f"sqlite:{tmp_path / 'tasks.db'}") as m:
        m.create("Agent")
        with pytest.raises(mesh.MeshError, match=r"(?s)task\.step needs a node.*mesh migrate"):
            serve(m, three_steps("plain", calls, []), "/")
    assert calls == []


def test_another_machine_resumes_after_a_death(calls):
    with Cluster(["hub", "heir", "lost"], beat_s=0.5) as cluster:
        with cluster.connect("lost") as lost:
            task = lost.create("Agent")
            claimed = next(lost.work())
            for name in "ab":
                claimed.step(name, calls.pay, name)
            cluster.converge()
            cluster.kill("lost")
        with cluster.connect("heir") as heir:
            handler = three_steps("async", calls, [])
            wait_until(lambda: serve(heir, handler, "/") or stages(heir, [task]) == ["done"])
            assert (calls, heir.result(task)) == (["a", "b", "c"], ["a 1", "b 2", "c 3"])


def test_the_lines_of_a_partition_are_not_mixed():
    def handler(task):
        return [task.step(name, lambda: "new") for name in "abcde"]

    with (
        Cluster(["hub", "server", "laptop"], beat_s=0.5) as cluster,
        cluster.connect("laptop") as laptop,
        cluster.connect("server") as server,
    ):
        task = laptop.create("Agent")
        first = next(laptop.work())
        first.step("a", lambda: "shared")
        cluster.converge()
        cluster.partition("laptop")
        for name in "be":
            first.step(name, lambda: "laptop")
        second = next(server.work())
        for name in "abcd":
            second.step(name, lambda: "server")
        cluster.heal()
        cluster.converge()
        server.release(second)
        wait_until(lambda: serve(server, handler, "/") or stages(server, [task]) == ["done"])
        assert server.result(task) == ["shared", "server", "server", "server", "new"]


# -- task.map ---------------------------------------------------------------------------------


@pytest.fixture
def below(m, jobs):
    return m.create("Calls", under=jobs, kind="project").id


def coordinator(kind, below, calls, inputs=(3, 1, 3, 2), failing=()):
    def child(task):
        calls.append(task.input)
        if task.input in failing:
            raise mesh.Fail("a bad input")
        return task.input * 10

    def plain(task):
        return child(task) if task.input else task.map("times", inputs, under=below)

    async def awaiting(task):
        if task.input:
            await task.spend(cost=0.5)
            return child(task)
        return await task.map("times", inputs, under=below)

    return plain if kind == "plain" else awaiting


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_coordinators_do_not_starve_their_calls(m, jobs, below, calls, kind):
    m.update(jobs, set={"agents_max": 1})
    tasks = [m.create(f"Agent {number}", under=jobs, priority=1) for number in range(3)]
    serve(m, coordinator(kind, below, calls), jobs, jobs=1)
    assert [m.result(task) for task in tasks] == [[30, 10, 30, 20]] * 3
    assert Counter(calls) == {3: 6, 1: 3, 2: 3}


def test_a_map_is_redriven_with_its_task_and_reuses_unchanged_inputs(m, jobs, task, below, calls):
    serve(m, coordinator("async", below, calls, failing=[2]), jobs)
    with pytest.raises(mesh.TaskFailed, match="a bad input"):
        m.result(task)
    m.redrive(task)
    serve(m, coordinator("async", below, calls, inputs=(4, 2, 1, 3)), jobs)
    assert m.result(task) == [40, 20, 10, 30]
    assert Counter(calls) == {3: 2, 1: 1, 2: 2, 4: 1}
    assert m.show(task)["mapped"]["usage"]["cost_usd"] == 3


def test_a_fresh_start_maps_again_and_leaves_the_old_children(m, jobs, task, below, calls):
    serve(m, coordinator("plain", below, calls, inputs=(1, 2), failing=[2]), jobs)
    m.redrive(task, fresh=True)
    serve(m, coordinator("plain", below, calls, inputs=(1, 2)), jobs)
    assert (m.result(task), Counter(calls)) == ([10, 20], {1: 2, 2: 2})


def test_cancelling_a_task_cancels_its_children(m, task, calls):
    unserved = m.create("Calls", kind="project")
    with ThreadPoolExecutor() as pool:
        serving = pool.submit(serve, m, coordinator("async", unserved, calls), task)
        wait_until(lambda: m.show(task).get("mapped", {}).get("tasks") == 4)
        children = m.list(under=unserved, kind="task")
        m.cancel(task)
        serving.result()
    assert stages(m, children) == ["cancelled"] * 4


def test_a_map_below_its_own_task_is_refused(m, task):
    serve(m, lambda claimed: claimed.map("times", [1], under=claimed), task)
    with pytest.raises(mesh.TaskFailed, match="subtasks would block it"):
        m.result(task)


def test_a_map_without_the_permission_to_create_is_denied(tmp_path):
    def coordinate(claimed):
        with pytest.raises(mesh.Denied):
            claimed.map("times", [1], under=elsewhere)
        return "denied"

    with mesh.init(home=tmp_path / "hub", listen=[("127.0.0.1", 0)], mdns=False) as m:
        jobs, elsewhere = (m.create(title, kind="swarm") for title in ("Jobs", "Calls"))
        task = m.create("Agent", under=jobs)
        ticket = m.invite(role="worker", under=jobs, reads_all=True)
        with mesh.join(ticket, home=tmp_path / "confined", listen=[], mdns=False) as worker:
            serve(worker, coordinate, task)
            assert m.result(task, timeout_s=30) == "denied"
        assert m.list(under=elsewhere, kind="task") == []


def test_options_become_fields(m, jobs, tmp_path):
    (tmp_path / "a.txt").write_text("a")
    created = m.create(
        "t", under=jobs, input=1, timeout="90s", retries=1, attach=tmp_path / "a.txt"
    )
    assert [it["name"] for it in m.show(created)["files"]] == ["a.txt"]

    def handler(task):
        if task.input:
            return [task["fields"][name] for name in ("max_duration", "max_retries")]
        return task.map("m", [1], under=jobs, timeout=60, retries=2, priority=1)

    parent = m.create("parent", under=jobs)
    serve(m, handler, jobs)
    assert (m.result(created), m.result(parent)) == ([90, 1], [[60, 2]])


def test_a_run_that_only_resumes_does_not_clear_a_broken_worker(m, jobs, caplog):
    def run_next():
        with next(loop) as task:
            task.step("call", call)
            if task.attempt == 1:
                raise mesh.Fail("to be resumed")
        order.append(task.title)

    def call():
        if order:
            raise PermissionError("the key is wrong")

    order, loop = [], m.work(under=jobs)
    tasks = [m.create(it, under=jobs, priority=0, retries=0) for it in ("Resumed", "Fails twice")]
    for _ in range(25):
        m.create("Sound", under=jobs, priority=4)
    for again in (None, None, *tasks, None, None):
        if again:
            m.redrive(again)
        run_next()
    assert order == ["Resumed", "Fails twice"] * 2 + ["Sound"] * 2
    assert "this worker pauses" in caplog.text


@pytest.mark.parametrize("first", ["fetch", "fetch {}"])
def test_parallel_branches_cannot_get_each_others_results(m, task, first):
    async def one(task, name, seconds):
        await task.step(first.format(name), asyncio.sleep, seconds)
        return await task.step("summarize", lambda: name)

    async def handler(task):
        await task.step("plan", int)
        return await asyncio.gather(one(task, "A", 0.2), one(task, "B", 0))

    for _ in range(2):
        serve(m, handler, task)
        with pytest.raises(mesh.TaskFailed, match="parallel branches"):
            m.result(task)
        m.redrive(task)


def test_tasks_that_follow_each_other_may_use_one_name(m, task):
    async def tool(task, turn):
        return await task.step("tool", str, turn)

    async def handler(task):
        turns = [await asyncio.create_task(tool(task, turn)) for turn in (1, 2)]
        return [
            await tool(task, 0),
            *turns,
            await asyncio.create_task(tool(task, 3)),
            await tool(task, 4),
        ]

    serve(m, handler, task)
    assert m.result(task) == ["0", "1", "2", "3", "4"]


def test_a_failed_run_waits_for_the_steps_beside_its_error(m, jobs, calls):
    async def paid(name):
        calls.append(name)
        if calls == ["bad"]:
            raise ValueError("the request is malformed")
        await asyncio.sleep(1.5 * (name == "slow"))

    async def handler(task):
        await asyncio.gather(*(task.step(name, paid, name) for name in ("bad", "slow")))

    task = m.create("Agent", under=jobs)
    serve(m, handler, jobs)
    assert (calls, stages(m, [task])) == (["bad", "slow", "bad"], ["done"])
