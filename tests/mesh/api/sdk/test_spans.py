"""The spans of creations, runs and steps, as OpenTelemetry's own SDK receives them."""

import contextvars
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import anyio
import anyio.to_thread
import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.trace import SpanKind, StatusCode

import mesh
from mesh.api.sdk.runs import spans as sdk_spans
from mesh.testing import Cluster
from tests.mesh.api.sdk.stepping import serve
from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture
from tests.waiting import wait_until

# ruff: noqa: F811 - a test names its fixture
pytestmark = pytest.mark.integration


def fetch(value):
    return value


def broken(value):
    raise KeyError(value)


def test_one_trace_leads_through_steps_waits_and_children_on_other_machines(spans):
    def parent(task):
        task.step("fetch", fetch, 1)
        parts = task.map("parts", [1, 2], under="/Parts")
        assert task.confirm("Go on?")
        return [*parts, task.receive()]

    async def child(task):
        return await task.step("fetch", fetch, task.input)

    with (
        Cluster(["web", "worker"]) as cluster,
        ThreadPoolExecutor() as pool,
        cluster.connect("web") as web,
        cluster.connect("worker") as worker,
    ):
        orders = web.create("Orders", kind="swarm")
        web.create("Parts", kind="swarm")
        with spans.tracer.start_as_current_span("POST /orders"):
            order = web.create("Order", under=orders, input=1)
        cluster.converge()
        pool.submit(web.serve, child, under="/Parts")
        for resume in (partial(web.answer, order, "yes"), partial(web.send, order, 3), bool):
            worker.serve(parent, under="/Orders", until_empty=True)
            cluster.converge()
            resume()
            cluster.converge()
        assert web.result(order) == [1, 2, 3]
    run = ["POST /orders", "send", "process /Orders"]
    part = [*run, "task.map", "send", "process /Parts", "fetch"]
    assert [spans.ancestry(it) for it in spans.named("fetch")] == [[*run, "fetch"], part, part]
    runs = spans.named("process /Orders")
    assert [it.attributes["mesh.outcome"] for it in runs] == ["waiting", "waiting", "done"]
    assert [it.attributes["mesh.attempt"] for it in runs] == [1, 2, 3]
    assert {(it.kind, it.attributes["messaging.message.id"]) for it in runs} == {
        (SpanKind.CONSUMER, order.id)
    }
    assert len({it.context.trace_id for it in spans.all()}) == 1
    assert {it.status.status_code for it in spans.all()} == {StatusCode.UNSET}


def test_a_planted_secret_reaches_no_span(spans, m, jobs):
    secret = "plum-7731"

    def handler(task):
        task.step(f"read {secret}", lambda: "plum-7731")
        task.step(f"bound {secret}", partial(fetch, task.input))
        if task.confirm(f"Send {secret}?"):
            task.step(f"send {secret}", broken, secret)
        return secret

    token = context.attach(baggage.set_baggage("user", secret))
    created = [m.create(secret, under=jobs, input=secret, retries=0) for _ in range(2)]
    context.detach(token)
    serve(m, handler, jobs)
    m.answer(created[0], "yes")
    m.answer(created[1], "no")
    serve(m, handler, jobs)
    with pytest.raises(mesh.NotFound):
        m.create("Task", under=f"/{secret}")
    assert sorted(spans.outcomes()) == ["done", "failed", "waiting", "waiting"]
    assert "plum" not in spans.text()
    assert "baggage" not in m.show(created[1]).fields


def snooze():
    raise mesh.Snooze(3600)


def give_up():
    raise mesh.Fail("no")


def lose_the_task(m, task):
    m.cancel(task)
    while True:
        task.progress(1)


def exceed_the_budget(m, task):
    m.set_budget(task["parent"], cost=1, hard=True)
    task.spend(2)
    while True:
        task.progress(1)


@pytest.mark.parametrize(
    ("act", "outcome", "error"),
    [
        (lambda m, task: 1, "done", None),
        (lambda m, task: m.done(task) and None, "done", None),
        (lambda m, task: broken(1), "failed", "KeyError"),
        (lambda m, task: task.step("call", give_up), "failed", "Fail"),
        (lambda m, task: object(), "failed", "Fail"),
        (lambda m, task: m.fail(task), "failed", None),
        (lambda m, task: task.step("call", snooze), "deferred", None),
        (lambda m, task: m.release(task, later="1h"), "deferred", None),
        (lambda m, task: task.step("nap", task.sleep, "1h"), "waiting", None),
        (lambda m, task: task.ask("Which?"), "waiting", None),
        (lose_the_task, "lost", None),
        (exceed_the_budget, "stopped", None),
    ],
)
def test_only_a_failure_is_an_error(spans, m, jobs, node_home, *, act, outcome, error):
    m.create("Task", under=jobs, retries=0)
    with ThreadPoolExecutor() as pool, mesh.connect(home=node_home) as worker:
        pool.submit(worker.serve, partial(act, worker), under=jobs)
        wait_until(spans.outcomes)
    (run,) = spans.named("process")
    assert (run.attributes["mesh.outcome"], run.attributes.get("error.type")) == (outcome, error)
    assert (run.status.status_code is StatusCode.ERROR) == (outcome == "failed")
    assert outcome == "failed" or "ERROR" not in spans.text()


def test_a_failed_run_leaves_no_span_behind_for_the_next_task(spans, m, jobs):
    for number in range(3):
        m.create("Task", under=jobs, input=number, retries=0)
    with spans.tracer.start_as_current_span("start-up") as outer:
        for task in m.work(under=jobs, until_empty=True):
            with task:
                task.step("call", broken if task.input == 1 else fetch, 1)
            assert trace.get_current_span() is outer
    run = f"process {m.show(jobs)['path']}"
    assert [spans.ancestry(it) for it in spans.named("fetch")] == [["send", run, "fetch"]] * 2
    assert spans.named("broken")[0].attributes["error.type"] == "KeyError"
    assert len({it.context.trace_id for it in spans.named("process")}) == 3


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_steps_in_tasks_and_threads_nest_below_their_run(spans, m, jobs, node_home, backend):
    def in_thread():
        mesh.current_task().step("thread", fetch, 1)

    async def outer(task):
        await anyio.to_thread.run_sync(in_thread)

    async def handler(task):
        async with anyio.create_task_group() as group:
            group.start_soon(task.step, "outer", outer, task)
            group.start_soon(task.step, "beside", fetch, 2)

    async def main():
        async with mesh.connect(home=node_home) as session:
            await session.create("Task", under=jobs)
            await session.serve(handler, under=jobs, until_empty=True)

    anyio.run(main, backend=backend)
    below_run = sorted(spans.ancestry(it)[2:] for it in spans.named("fetch"))
    assert below_run == [["fetch"], [outer.__qualname__, "fetch"]]


def test_a_step_in_a_pool_without_the_context_stays_in_the_trace(spans, m, jobs):
    def handler(task):
        with ThreadPoolExecutor() as pool:
            return pool.submit(task.step, "call", fetch, 1).result()

    m.create("Task", under=jobs)
    serve(m, handler, jobs)
    assert len(spans.ancestry(spans.named("fetch")[0])) == 3


def test_a_block_may_end_in_another_context(spans, m, jobs):
    task = m.claim(m.create("Task", under=jobs))
    contextvars.copy_context().run(task.__enter__)
    task.__exit__(None, None, None)
    assert spans.outcomes() == ["done"]


@pytest.mark.parametrize("traceparent", [None, "nonsense", 7])
def test_a_task_without_a_valid_context_begins_a_trace(spans, m, jobs, traceparent):
    task = m.create("Task", under=jobs)
    m.update(task, set={"traceparent": traceparent})
    with spans.tracer.start_as_current_span("start-up"):
        serve(m, lambda task: 1, jobs)
    (run,) = spans.named("process")
    assert (run.parent, run.links, m.result(task)) == (None, (), 1)


def test_a_late_run_begins_a_trace_that_links_to_the_creation(spans, m, jobs, monkeypatch):
    monkeypatch.setattr(sdk_spans, "SAME_TRACE_S", 0)
    m.create("Task", under=jobs)
    serve(m, lambda task: 1, jobs)
    (run,) = spans.named("process")
    assert run.parent is None
    assert run.links[0].context.span_id == spans.named("send")[0].context.span_id


def test_the_programs_own_context_is_kept(spans, m, jobs):
    own = f"00-{1:032x}-{2:016x}-01"
    m.create("Task", under=jobs, input=1, set={"traceparent": own})
    serve(m, lambda task: 1, jobs)
    assert spans.named("process")[0].context.trace_id == 1


def test_a_repeated_creation_changes_nothing(spans, m, jobs, node_home):
    first = m.create("Task", under=jobs, key="one", input=1)
    with ThreadPoolExecutor() as pool, mesh.connect(home=node_home) as worker:
        pool.submit(worker.serve, lambda task: task.input, under=jobs, jobs=8)
        assert len(list(m.map(range(101), under=jobs, key="rows"))) == 101
    before = [it.fields for it in m.list(under=jobs, limit=200)]
    assert m.create("Task", under=jobs, key="one", input=1).id == first.id
    assert len(list(m.map(range(101), under=jobs, key="rows"))) == 101
    assert [it.fields for it in m.list(under=jobs, limit=200)] == before
    assert spans.named("send")[1].attributes["messaging.batch.message_count"] == 100


def test_creations_with_one_key_on_both_sides_of_a_partition_are_one_task(spans):
    with Cluster(["a", "b"]) as cluster, cluster.connect("a") as a, cluster.connect("b") as b:
        cluster.partition("a", "b")
        task, _ = (side.create("Task", key="one", input=1) for side in (a, b))
        cluster.heal()
        cluster.converge()
        assert a.show(task).fields == b.show(task).fields and not a.show(task)["flags"]
        a.serve(lambda task: task.input, under="/", until_empty=True)
        assert a.result(task) == 1


def test_a_task_file_carries_the_context(spans, tmp_path):
    with mesh.connect(f"sqlite:///{tmp_path}/tasks.db") as m:
        m.create("Task", input=1)
        m.serve(lambda task: 1, under="/", until_empty=True)
    assert spans.ancestry(spans.named("process")[0]) == ["send", "process /"]


@pytest.mark.parametrize("disabled", ["mesh", "redis, mesh", "*"])
def test_the_variable_turns_spans_off(spans, m, jobs, monkeypatch, disabled):
    monkeypatch.setenv("OTEL_PYTHON_DISABLED_INSTRUMENTATIONS", disabled)
    task = m.create("Task", under=jobs)
    serve(m, lambda task: task.step("call", fetch, 1), jobs)
    assert not spans.all() and "traceparent" not in m.show(task).fields


def test_without_a_provider_nothing_is_stored(m, jobs):
    assert "traceparent" not in m.create("Task", under=jobs).fields


@pytest.mark.new_interpreter
def test_the_sdk_does_not_import_opentelemetry(node_home, jobs):
    program = f"""
import sys, mesh
with mesh.connect(home={str(node_home)!r}) as m:
    m.create("Task", under={jobs!r})
    m.serve(lambda task: task.step("call", int), under={jobs!r}, until_empty=True)
sys.exit("opentelemetry" in sys.modules)
"""
    subprocess.run([sys.executable, "-c", program], check=True)
