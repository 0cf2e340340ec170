"""A verdict agrees with what the handlers themselves have seen."""

import asyncio
import time

import pytest

from mesh.testing import Cluster
from mesh.testing.calls import RunCalls, StepCall, steps_of

REFUND = ("support: tool refund",)


def refund(key, *, may_be_retried=False):
    return StepCall(key, "refund", 0.0, may_be_retried, kind=REFUND, stored_key=key)


def keys_by_step(*runs):
    return {step.name: [call.key for _, call in step.calls] for step in steps_of(runs)}


def test_a_tool_that_two_sides_call_under_different_keys_is_one_step():
    found = keys_by_step(RunCalls([refund("a1")]), RunCalls([refund("b1"), refund("b2")]))
    assert found == {"refund": ["a1", "b1"], "refund (2)": ["b2"]}


def test_a_further_call_of_a_tool_whose_result_the_run_has_inherited_is_no_repeat():
    found = keys_by_step(RunCalls([refund("1")]), RunCalls([refund("2")], frozenset({"1"})))
    assert found == {"refund": ["1"], "refund (2)": ["2"]}


def test_parallel_calls_that_resume_in_another_order_keep_their_steps():
    found = keys_by_step(RunCalls([refund("1")]), RunCalls([refund("2"), refund("1")]))
    assert found == {"refund": ["1", "1"], "refund (2)": ["2"]}


def test_a_call_that_has_raised_is_not_repeated_by_another_call_of_its_tool():
    found = keys_by_step(RunCalls([refund("1", may_be_retried=True)]), RunCalls([refund("2")]))
    assert found == {"refund": ["1"], "refund (2)": ["2"]}


@pytest.mark.full
def test_results_of_several_lines_differ_and_the_text_shows_where(tmp_path):
    greeting = "Dear customer,\n" + "we are sorry. " * 20
    with Cluster(["a", "b"], virtual=True) as cluster:
        with cluster.connect("a") as a, cluster.connect("b") as b:
            a.create("Complaint", input="broken")
            a.create("Praise", input="fine")
            cluster.converge()
            cluster.partition("a", "b")
            for m, offer in ((a, "$30"), (b, "nothing")):
                endings = {"broken": f"We refund {offer}.", "fine": "Thank you."}
                m.serve(
                    lambda task, to=endings: greeting + to[task.input], under="/", until_empty=True
                )
        cluster.heal()
        verdict = cluster.verdict()
    (ends,) = verdict.differed.values()
    assert ends["a"] == f"done: {greeting}We refund $30."
    assert ends["b"] == f"done: {greeting}We refund nothing."
    (line,) = (it for it in str(verdict).splitlines() if "finally" in it)
    assert "$30. on a" in line
    assert "nothing. on b" in line
    picture = verdict.save(tmp_path).read_text()
    assert all(f"/test/{it} repeats (handler)" in picture for it in ("Complaint", "Praise"))


@pytest.mark.full
@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
def test_a_step_that_the_brake_has_cut_off_is_repeated_and_a_retry_or_question_is_not(is_async):
    paid = []

    def pay(task):
        paid.append(task.title)
        for _ in range(20):
            time.sleep(1)
            task.spend(cost=0.01)

    async def pay_async(task):
        paid.append(task.title)
        await asyncio.sleep(20)

    def handle(task):
        task.step("ask", lambda: task.confirm("Pay?"))
        task.step("pay", lambda: pay(task))

    async def handle_async(task):
        await task.step("ask", lambda: task.confirm("Pay?"))
        await task.step("pay", lambda: pay_async(task))

    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Order")
        cluster.start(
            "a", lambda m: m.serve(handle_async if is_async else handle, under="/", replay=True)
        )
        cluster.sleep(2)
        m.answer(*m.questions(), "yes")
        cluster.sleep(5)
        m.ask("pause", node=task, now=True)
        cluster.sleep(30)
        m.ask("resume", node=task)
        m.result(task, timeout_s=120)
        verdict = cluster.verdict()
    assert paid == ["Order", "Order"]
    causes = {step: [it.cause for it in calls] for (_, step), calls in verdict.repeated.items()}
    assert causes == {"pay": [None, "interruption"]}
    assert "the brake" in str(verdict)
