"""`task.patched` keeps a task that is past the call on its old path, also after a rollback."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

import mesh
from tests.deployments.desk import open_desk

pytestmark = pytest.mark.full


def versions(desk, before=lambda task: None, after=lambda task: None):
    """Return a handler without and one with the step `fee`, between *before* and *after*."""

    def handler(task, is_new):
        before(task)
        has_fee = is_new and task.patched("fee")
        if has_fee:
            desk.step(task, "fee")
        after(task)
        return has_fee

    return lambda task: handler(task, False), lambda task: handler(task, True)


def receive(task):
    task.receive()


def failing_step(task):
    try:
        task.step("live", lambda: 1 / 0)
    except ZeroDivisionError:
        task.receive()


def wait_in_a_step(task):
    task.step("outer", task.receive)


def step_and_wait(task):
    task.step("mail", dict)
    task.receive()


@pytest.mark.parametrize(
    "wait",
    [
        receive,
        lambda task: task.sleep("1m"),
        lambda task: task.confirm("Go on?"),
        failing_step,
        wait_in_a_step,
        step_and_wait,
    ],
    ids=["receive", "sleep", "confirm", "error", "nested", "step"],
)
@pytest.mark.parametrize("place", ["before", "after"])
def test_only_a_task_that_waits_before_the_call_takes_the_new_path(desk, wait, place):
    old, new = versions(desk, **{place: wait})
    task = desk.create()
    desk.serve(old)
    if desk.m.show(task)["wait"]["code"] == "receiving":
        desk.m.send(task, "go")
    desk.answer_all()
    desk.serve(new, 70)
    is_new = place == "before"
    assert (desk.result(task), desk.paid["fee"]) == (is_new, is_new)
    assert desk.outcome(task) == ("done", [])


def test_records_within_a_finished_step_count_as_reached(desk):
    def before(task):
        task.step("outer", lambda: failing_step(task))
        task.receive()

    old, new = versions(desk, before)
    task = desk.create()
    desk.m.send(task, 1)
    desk.serve(old)
    desk.m.send(task, 2)
    desk.serve(new)
    assert desk.result(task) is True


def test_a_new_step_before_the_call_does_not_hide_an_open_wait_after_it(desk):
    old, _ = versions(desk, after=lambda task: task.receive())
    _, new = versions(desk, lambda task: desk.step(task, "log"), lambda task: task.receive())
    task = desk.create()
    desk.serve(old)
    desk.m.send(task, 1)
    desk.serve(new)
    assert (desk.result(task), desk.paid) == (False, {"log": 1})


def three_waits(task):
    for _ in range(3):
        task.receive()


def test_a_true_answer_lasts_through_later_runs(desk):
    _, new = versions(desk, after=three_waits)
    task = desk.create()
    for number in range(3):
        desk.serve(new)
        desk.m.send(task, number)
    desk.serve(new)
    assert (desk.result(task), desk.paid, desk.outcome(task)) == (True, {"fee": 1}, ("done", []))


@pytest.mark.parametrize("has_old_code_run", [False, True])
def test_the_answer_becomes_false_once_old_code_has_gone_past_the_call(desk, has_old_code_run):
    old, new = versions(desk, after=three_waits)
    task = desk.create()
    desk.serve(new)
    if has_old_code_run:
        desk.m.send(task, 0)
    desk.serve(old)
    for number in range(1 + (not has_old_code_run)):
        desk.m.send(task, number)
        desk.serve(new)
    desk.m.send(task, "last")
    desk.serve(new)
    assert (desk.result(task), desk.paid) == (not has_old_code_run, {"fee": 1})
    assert desk.outcome(task) == ("done", ["steps_mixed"] if has_old_code_run else [])


def test_a_step_that_is_stored_before_the_call_leaves_a_true_answer(desk):
    _, new = versions(desk, after=lambda task: task.receive(name="last"))
    _, newer = versions(
        desk, lambda task: task.sleep("1m", name="pause"), lambda task: task.receive(name="last")
    )
    task = desk.create()
    desk.serve(new)
    desk.m.send(task, 1)
    desk.serve(newer, 70)
    assert (desk.result(task), desk.outcome(task)) == (True, ("done", []))


def test_a_loop_keeps_its_first_answer_until_the_task_restarts(desk):
    def chat(task, is_new=True):
        answers = task.input or []
        for _ in range(2):
            task.receive()
            answers = [*answers, is_new and task.patched("fee")]
            task.step("reply", dict)
        return answers if len(answers) == 4 else task.restart(answers)

    task = desk.create()
    desk.m.send(task, 0)
    desk.serve(lambda task: chat(task, is_new=False))
    for number in range(3):
        desk.m.send(task, number)
        desk.serve(chat)
    assert desk.result(task) == [False, False, True, True]


def test_code_that_has_dropped_the_call_goes_on_without_a_flag(desk):
    def final(task):
        desk.step(task, "fee")
        return task.receive()

    task = desk.create()
    desk.serve(versions(desk, after=lambda task: task.receive())[1])
    desk.m.send(task, 1)
    desk.serve(final)
    assert (desk.paid, desk.outcome(task)) == ({"fee": 1}, ("done", []))
    assert [step["name"] for step in desk.m.show(task)["steps"]] == ["fee", "receive"]


async def awaited(task):
    return await task.patched("fee")


async def not_awaited(task):
    return "new" if task.patched("fee") else "old"


async def in_a_branch(task):
    return await asyncio.gather(awaited(task), asyncio.sleep(0), return_exceptions=True)


def returns_a_coroutine(task):
    return awaited(task)


def in_a_pool(task):
    with ThreadPoolExecutor() as pool:
        return pool.submit(task.patched, "fee").result()


@pytest.mark.parametrize(
    ("handler", "failure"),
    [
        (awaited, None),
        (returns_a_coroutine, None),
        (not_awaited, "without `await`"),
        (in_a_branch, "parallel branch"),
        (in_a_pool, "parallel branch"),
        (lambda task: task.patched(""), "invalid name"),
    ],
)
def test_a_call_whose_answer_would_be_doubtful_fails_the_task(desk, handler, failure):
    task = desk.create(retries=0)
    desk.serve_async(handler)
    if failure is None:
        assert desk.result(task) is True
    else:
        with pytest.raises(mesh.TaskFailed, match=failure):
            desk.result(task)


def test_it_answers_under_trio_and_in_a_block(tmp_path):
    with mesh.testing.Cluster(1) as cluster:

        async def main():
            async with mesh.connect(home=cluster.home("node-1")) as m:
                first, second = [await m.create(title) for title in "AB"]
                async with await m.claim(first) as task:
                    task.result = await task.patched("fee")
                await m.serve(awaited, under="/", replay=True, until_empty=True)
                return [await m.result(it) for it in (first, second)]

        assert trio.run(main) == [True, True]


def test_a_patched_handler_passes_its_rehearsals():
    with open_desk() as desk:
        _, new = versions(desk, after=lambda task: task.confirm("Go on?"))
    for rehearsal in mesh.testing.rehearsals(new, answer="yes"):
        desk.paid.clear()
        rehearsal.run()
        assert desk.paid == {"fee": 1}, rehearsal
