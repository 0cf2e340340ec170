"""What the manual says of steps and confirmations."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import pytest

import mesh

pytestmark = pytest.mark.full


@pytest.fixture
def task(m, jobs):
    return m.create("Agent", under=jobs, retries=0)


@pytest.fixture
def approved(m, home, jobs, task):
    """Serve a handler and say yes, as `m.answer(question["task"], "yes")`; return the result."""

    def run(handler, **options):
        with mesh.connect(home=home, session="ana") as ana:
            m.serve(handler, under=jobs, until_empty=True, **options)
            while questions := ana.questions(under=jobs):
                ana.answer(questions[0]["task"], "yes")
                m.serve(handler, under=jobs, until_empty=True, **options)
        return m.result(task, timeout_s=0)

    return run


def test_without_replay_arguments_and_code_are_not_compared(approved):
    """A new prompt does not break open tasks, and the code between steps may vary."""

    def handler(task):
        function = str.upper if task.attempt == 1 else str.lower
        return [task.step("think", function, f"Prompt {task.attempt}"), task.confirm("Go on?")]

    assert approved(handler, replay=False) == ["PROMPT 1", True]


def test_a_renamed_step_runs_again(approved):
    def handler(task):
        return [task.step(f"think v{task.attempt}", int, task.attempt), task.confirm("Go on?")]

    assert approved(handler) == [2, True]


def test_the_item_in_the_name_allows_any_order(approved):
    def handler(task):
        urls = "ab" if task.attempt == 1 else "ba"
        found = {
            url: task.step(f"summarize {url}", lambda it=url: it * task.attempt) for url in urls
        }
        return task.confirm("Go on?") and found

    assert approved(handler) == {"a": "a", "b": "b"}


def test_without_replay_a_skipped_step_is_called_again(approved):
    """A later run calls it again, even if the handler has caught the exception."""

    def fetch(page):
        calls.append(page)
        if calls == ["a"]:
            raise OSError("no answer")
        return page

    def handler(task):
        found = []
        for page in "ab":
            with suppress(OSError):
                found.append(task.step("fetch", fetch, page))
        return task.confirm("Go on?") and found

    calls = []
    assert (approved(handler, replay=False), calls) == (["a", "b"], ["a", "b", "a"])


def test_a_failure_that_is_caught_inside_the_step_is_kept(approved):
    def fetch():
        try:
            calls.append(1)
            raise OSError("no answer")  # noqa: TRY301 - as a client would
        except OSError as error:
            return str(error)

    calls = []
    assert approved(lambda it: [it.step("fetch", fetch), it.confirm("On?")]) == ["no answer", True]
    assert calls == [1]


def test_gather_may_repeat_a_name(approved):
    async def handler(task):
        pair = await asyncio.gather(task.step("call", str, 1), task.step("call", str, 2))
        return await task.confirm("Go on?") and pair

    assert approved(handler) == ["1", "2"]


def test_a_pools_threads_may_call_steps_with_their_own_names(approved):
    def handler(task):
        with ThreadPoolExecutor() as pool:
            found = list(pool.map(lambda it: task.step(f"read {it}", calls.append, it), "abc"))
        return task.confirm("Go on?") and len(found)

    calls = []
    assert (approved(handler), sorted(calls)) == (3, ["a", "b", "c"])


def test_parallel_threads_with_one_name_fail_without_a_retry(m, jobs):
    def handler(task):
        def wait(_):
            with suppress(threading.BrokenBarrierError):
                both.wait(2)

        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda it: task.step("read", wait, it), "ab"))

    both, task = threading.Barrier(2), m.create("Agent", under=jobs, retries=5)
    m.serve(handler, under=jobs, until_empty=True)
    assert (m.show(task).stage, len(m.show(task)["attempts"])) == ("failed", 1)


def test_a_task_group_cancels_the_steps_beside_an_error(m, jobs, task):
    async def handler(task):
        async with asyncio.TaskGroup() as group:
            group.create_task(task.step("slow", asyncio.sleep, 600))
            group.create_task(task.step("bad", int, "x"))

    m.serve(handler, under=jobs, until_empty=True)
    assert (m.show(task).stage, m.show(task).get("steps")) == ("failed", None)


def test_show_lists_only_steps_and_answers(m, task, approved):
    approved(lambda task: [task.step("assess", int, 30), task.confirm("Refund $30?")])
    shown = m.show(task)
    listed = [(it["name"], it["result_preview"]) for it in shown["steps"]]
    assert (listed, shown["step_count"]) == ([("assess", "30"), ("Refund $30?", '"yes"')], 2)


@dataclass
class Line:
    amount: float


def test_returns_takes_a_list_of_a_class(approved):
    def handler(task):
        return task.step("read", lambda: [{"amount": 3}], returns=list[Line]) == [Line(3.0)]

    assert approved(handler) is True


def test_a_confirmation_is_a_coroutine_for_the_event_loop(approved):
    async def handler(task):
        return await asyncio.wait_for(asyncio.create_task(task.confirm("Go on?")), 60)

    assert approved(handler) is True


def test_a_step_beside_a_question_finishes_first(approved):
    async def slow():
        await asyncio.sleep(0.3)
        calls.append("slow")

    async def handler(task):
        async with asyncio.TaskGroup() as group:
            group.create_task(task.step("slow", slow))
            answer = group.create_task(task.confirm("Go on?"))
        return answer.result()

    calls = []
    assert (approved(handler), calls) == (True, ["slow"])


def test_a_listed_questions_task_is_a_plain_reference(m, jobs, task):
    m.serve(lambda task: task.confirm("Go on?"), under=jobs, until_empty=True)
    (question,) = m.questions(under=jobs)
    assert question["task"] == {"id": task.id, "short": task.short, "title": "Agent"}
    assert m.show(question["task"]).id == task.id
