"""What the manual says of waiting."""

import asyncio
import time
from contextlib import suppress

import pytest

import mesh

pytestmark = pytest.mark.full
SHORT_S = 0.3


@pytest.fixture
def task(m, jobs):
    return m.create("Order", under=jobs, retries=0)


@pytest.fixture
def serve(m, jobs):
    return lambda handler: m.serve(handler, under=jobs, replay=True, until_empty=True)


def test_clean_up_ends_with_each_run(m, task, serve):
    """A `finally` around a wait ends with the run. Each run has its own `task.attempt`."""

    def handler(task):
        try:
            task.sleep(SHORT_S)
        finally:
            attempts.append(task.attempt)

    attempts = []
    serve(handler)
    assert (attempts, m.show(task).stage) == ([1, 2], "done")


def test_a_time_limit_does_not_outlast_the_run(m, task, serve):
    """A time limit such as `asyncio.timeout` does not outlast the run."""

    async def handler(task):
        async with asyncio.timeout(2):
            await task.sleep(2.5)
        return "slept"

    serve(handler)
    assert m.result(task) == "slept"


def test_the_timeout_applies_to_each_run(m, jobs, serve):
    """The task's `timeout` applies to each run."""
    task = m.create("Order", under=jobs, retries=0, timeout="2s")
    serve(lambda task: task.sleep(3))
    assert m.show(task).stage == "done"


def test_a_deferral_until_now_does_not_shorten_a_wait(m, jobs, task):
    """`mesh show` has the deadline. After `defer --until now`, the handler runs and waits again."""
    deadlines = []
    for duration in ("3d", "1s"):
        with next(iter(m.work(under=jobs, replay=True))) as claimed:
            claimed.sleep(duration)
        shown = m.show(task)
        deadlines.append((shown.stage, shown["fields"]["not_before"]))
        m.ask("defer", node=task.id, until="now")
    assert deadlines == [("waiting", deadlines[0][1])] * 2


def test_the_brake_holds_a_task_whose_message_has_come(m, jobs, task, serve):
    """The brake holds the task, although its message has come."""
    serve(lambda task: task.receive())
    m.ask("pause", node=jobs, now=True)
    m.send(task, "paid")
    assert m.show(task).stage == "paused"


def test_none_is_a_message(m, task, serve):
    """A message can be `None`. To tell it from a timeout, pass a `default`."""
    m.send(task, None)
    serve(lambda task: [task.receive(timeout=0, default="late") for _ in range(2)])
    assert m.result(task) == [None, "late"]


def test_a_reopened_task_reads_all_its_messages_again(m, task, serve):
    """After `mesh reopen`, the task reads all its messages again."""
    m.send(task, "paid")
    serve(lambda task: task.receive())
    m.reopen(task)
    m.send(task, "refunded")
    serve(lambda task: [task.receive(), task.receive()])
    assert m.result(task) == ["paid", "refunded"]


def test_errors_add_up_across_waits(m, jobs, serve):
    """A wait uses none of the task's retries, and a retry keeps what was taken."""

    def handler(task):
        for _ in range(2):
            if (message := task.receive()) not in failed:
                failed.append(message)
                raise ValueError(message)
            task.sleep(SHORT_S)

    failed = []
    task = m.create("Order", under=jobs, retries=1)
    m.send(task, "first")
    m.send(task, "second")
    serve(handler)
    with pytest.raises(mesh.TaskFailed, match="second"):
        m.result(task)


def test_a_handler_sends_in_a_step_or_with_a_key(m, jobs, task, serve):
    """A handler that sends must do so in a step, or pass a key."""

    def handler(claimed):
        if claimed.id == task.id:
            return [claimed.receive(), claimed.receive(), claimed.receive(timeout=2 * SHORT_S)]
        claimed.step("send", lambda: m.send(task, "in a step"))
        m.send(task, "with a key", key="once")
        return claimed.sleep(SHORT_S)

    m.create("Sender", under=jobs)
    serve(handler)
    assert m.result(task) == ["in a step", "with a key", None]


@pytest.mark.parametrize(("size", "is_sent"), [(1_024, True), (1_025, False)])
def test_the_size_of_a_key(m, task, size, is_sent):
    """A key has at most 1,024 bytes."""
    sent = False
    with suppress(mesh.UsageError):
        sent = m.send(task, "paid", key="k" * size)
    assert sent == is_sent


@pytest.mark.slow
def test_a_task_takes_a_thousand_messages(m, task):
    """`m.send` raises `Precondition` beyond 1,000 messages, read or not."""
    assert all(m.send(task, number) for number in range(1_000))
    with pytest.raises(mesh.Precondition, match="1,000"):
        m.send(task, "one more")


def test_a_branch_outside_a_step_is_cut_off(m, task, serve):
    """A branch that is busy outside a step is cut off, and goes on only when the task wakes."""

    async def handler(task):
        async def busy():
            await asyncio.sleep(1)
            ends.append(time.time())

        async with asyncio.TaskGroup() as group:
            group.create_task(busy())
            await task.receive()

    ends = []
    serve(handler)
    assert ends == []
    m.send(task, "go")
    serve(handler)
    assert (len(ends), m.show(task).stage) == (1, "done")


def test_a_long_loop_goes_on_in_a_new_task(m, jobs, serve):
    """Let a handler that would wait hundreds of times create a new task that goes on."""

    def handler(task):
        task.sleep(SHORT_S)
        if task.input < 2:
            task.step("go on", lambda: m.create("Loop", under=jobs, input=task.input + 1).id)
        return task.input

    m.create("Loop", under=jobs, input=0)
    serve(handler)
    assert sorted(m.result(it) for it in m.list(under=jobs, kind="task")) == [0, 1, 2]
