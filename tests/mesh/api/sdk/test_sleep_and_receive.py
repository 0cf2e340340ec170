"""`task.sleep`, `task.receive` and `m.send` on one node, whose clock the tests move."""

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import anyio
import pytest

import mesh
from mesh.api.sdk.steps.step_waits import Waits
from mesh.features.runs import messages
from mesh.testing import Cluster
from tests.mesh.api.sdk.waiting_tasks import flags, run_ready, why

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def cluster():
    with Cluster(["a"]) as running:
        yield running


@pytest.fixture(scope="module")
def node_home(cluster):
    return cluster.home("a")


@pytest.fixture(scope="module")
def wait(cluster):
    """Move the node's clock forward."""
    offset = timedelta()

    def move(**span):
        nonlocal offset
        offset += timedelta(**span)
        cluster.skew("a", offset)
        return offset

    return move


@pytest.fixture
def task(m, jobs):
    return m.create("Order", under=jobs, retries=0)


@pytest.fixture
def ana(node_home):
    with mesh.connect(home=node_home, session="ana") as session:
        yield session


@pytest.fixture(params=["asyncio", "trio"])
def backend(request):
    return request.param


@pytest.fixture
def run_async(m, node_home, task):
    """Run an async handler until its task waits or has ended."""

    async def serve(handler):
        async with mesh.connect(home=node_home) as session:
            while (await session.show(task)).stage == "ready":
                async for claimed in session.work(under=task["parent"], replay=True):
                    async with claimed:
                        claimed.result = await handler(claimed)
                    break

    return lambda handler, backend="asyncio": anyio.run(serve, handler, backend=backend)


def receiving(count):
    return lambda task: [task.receive() for _ in range(count)]


# -- sleeping -------------------------------------------------------------------------------------


def test_a_sleep_frees_the_task_until_its_stored_deadline(m, task, wait):
    def handler(task):
        task.step("before", calls.append, "before")
        task.sleep("3d")
        task.step("after", calls.append, "after")

    calls = []
    assert run_ready(m, handler, task) == 1
    assert (m.show(task).stage, why(m, task)) == ("waiting", "sleeps for 3 days")
    assert m.ask("report", node=task["parent"])["causes"] == []
    wait(days=2, hours=23)
    assert (run_ready(m, handler, task), calls) == (0, ["before"])
    wait(hours=1)
    assert (run_ready(m, handler, task), calls) == (1, ["before", "after"])
    shown = m.show(task)
    assert (shown.stage, shown["flags"], shown["fields"].get("not_before")) == ("done", [], None)
    assert [step["name"] for step in shown["steps"]] == ["before", "sleep", "after"]


def test_a_sleep_after_a_declined_charge_repeats_no_charge(m, task, wait):
    def charge():
        charges.append("charge")
        raise ValueError("declined")

    def handler(task):
        for day in range(3):
            try:
                return task.step(f"charge on day {day}", charge)
            except ValueError:
                task.step(f"remind on day {day}", int)
                task.sleep("1d")
        return "unpaid"

    charges = []
    while run_ready(m, handler, task):
        wait(days=1)
    assert (m.result(task), len(charges), flags(m, task)) == ("unpaid", 3, [])


@pytest.mark.parametrize("call", [lambda it: it.sleep("1h"), lambda it: it.receive()])
def test_except_exception_does_not_catch_a_wait(m, task, call):
    def handler(task):
        try:
            call(task)
        except Exception:  # noqa: BLE001
            calls.append("cancel the order")

    calls = []
    run_ready(m, handler, task)
    assert (calls, m.show(task).stage) == ([], "waiting")


def test_serve_waits_for_a_sleep_but_not_for_an_endless_receive(m, task):
    def handler(task):
        task.sleep(0.3)
        calls.append("slept")
        return task.receive()

    calls = []
    m.serve(handler, under=task["parent"], replay=True, until_empty=True)
    assert (calls, why(m, task)) == (["slept"], "waits for a message")
    assert "not_before" not in m.show(task)["fields"]
    assert m.ask("report", node=task["parent"])["causes"] == []


def test_waits_use_no_attempt_and_reach_no_limit(m, task, wait):
    def handler(task):
        for _ in range(12):
            task.sleep("1h")

    while run_ready(m, handler, task):
        wait(hours=1)
    assert (m.show(task).stage, len(m.show(task)["attempts"])) == ("done", 13)


def test_a_deadline_that_is_computed_in_each_run_stands(m, task, wait):
    run_ready(m, lambda task: task.sleep(timedelta(hours=2)), task)
    wait(hours=1)
    m.ask("defer", node=task.id, until="now")
    assert run_ready(m, lambda task: task.sleep(timedelta(hours=-5)), task) == 1
    assert why(m, task) == "sleeps for 60 minutes"


@pytest.mark.parametrize("zone", [UTC, None])
def test_a_sleep_takes_a_time(m, task, wait, zone):
    run_ready(m, lambda it: it.sleep(datetime.now(zone) + wait() + timedelta(hours=5)), task)
    assert why(m, task) == "sleeps for 5 hours"


@pytest.mark.parametrize("past", [0, -1.5, "0s", datetime(1960, 1, 1, tzinfo=UTC)])
def test_a_deadline_that_has_passed_does_not_end_the_run(m, task, past):
    assert (run_ready(m, lambda task: task.sleep(past), task), m.show(task).stage) == (1, "done")


@pytest.mark.parametrize(
    "wrong", ["soon", None, True, float("nan"), 1e12, datetime.max.replace(tzinfo=UTC)]
)
def test_an_invalid_duration_is_refused(m, task, wrong):
    with m.claim(task) as claimed, pytest.raises(mesh.UsageError):
        claimed.sleep(wrong)
    assert m.show(task).stage == "done"


def test_a_cancelled_sleeper_stays_cancelled(m, task, wait):
    run_ready(m, lambda task: task.sleep("1h"), task)
    m.cancel(task)
    wait(hours=2)
    assert m.show(task).stage == "cancelled"
    m.reopen(task)
    assert run_ready(m, lambda task: task.sleep("5h"), task) == 1
    assert why(m, task) == "sleeps for 5 hours"


# -- messages -------------------------------------------------------------------------------------


def test_messages_are_read_once_and_in_order_whenever_they_come(m, task):
    assert m.send(task, {"n": 1}, key="a")
    assert not m.send(task, {"n": 1}, key="a")
    assert run_ready(m, receiving(4), task) == 1
    assert not m.send(task, {"n": 1}, key="a")
    assert run_ready(m, receiving(4), task) == 0
    for value in (None, "again", "again"):
        m.send(task, value)
    assert run_ready(m, receiving(4), task) == 1
    assert (m.result(task), flags(m, task)) == ([{"n": 1}, None, "again", "again"], [])


def test_an_ended_task_takes_only_a_known_key(m, task, caplog):
    m.send(task, 1, key="known")
    run_ready(m, receiving(1), task)
    assert not m.send(task, 2, key="known")
    assert "another value" in caplog.text
    for key in ("new", None):
        with pytest.raises(mesh.Precondition, match="has ended"):
            m.send(task, 1, key=key)


def test_a_timeout_is_stored_and_its_late_message_is_the_next(m, task, wait):
    def handler(task):
        return [task.receive(timeout="1h", default="none"), task.receive("1h", "none")]

    run_ready(m, handler, task)
    assert why(m, task) == "waits for a message for at most 60 minutes"
    wait(hours=2)
    m.send(task, None)
    run_ready(m, handler, task)
    assert m.result(task) == ["none", None]


def test_a_message_in_time_counts_although_the_worker_is_late(m, task, wait):
    run_ready(m, lambda task: task.receive(timeout="1h"), task)
    m.send(task, "paid")
    wait(hours=2)
    run_ready(m, lambda task: task.receive(timeout="1h"), task)
    assert m.result(task) == "paid"


def test_a_timeout_of_zero_drains_the_messages(m, task):
    for number in range(3):
        m.send(task, number)
    assert run_ready(m, lambda task: list(iter(lambda: task.receive(0), None)), task) == 1
    assert m.result(task) == [0, 1, 2]


def test_a_message_does_not_end_a_sleep(m, task, wait):
    def handler(task):
        first = task.receive(timeout="1h")
        task.sleep("5h")
        return [first, task.receive()]

    run_ready(m, handler, task)
    wait(hours=1)
    run_ready(m, handler, task)
    m.send(task, "early")
    assert (run_ready(m, handler, task), why(m, task)) == (0, "sleeps for 5 hours")
    wait(hours=5)
    run_ready(m, handler, task)
    assert m.result(task) == [None, "early"]


def test_a_message_that_comes_just_before_the_suspension_is_read(m, ana, task, monkeypatch):
    async def late(waits):
        await anyio.to_thread.run_sync(ana.send, task, "just in time", "key")
        return await request(waits)

    request = Waits._request_suspension
    monkeypatch.setattr(Waits, "_request_suspension", late)
    assert (run_ready(m, receiving(1), task), m.result(task)) == (1, ["just in time"])


def test_a_retry_keeps_its_messages_and_a_fresh_start_reads_them_again(m, task):
    def failing(task):
        task.receive()
        raise mesh.Fail("a bad moment")

    m.send(task, "first")
    m.send(task, "second")
    run_ready(m, failing, task)
    m.redrive(task)
    run_ready(m, receiving(2), task)
    assert m.result(task) == ["first", "second"]
    m.reopen(task)
    run_ready(m, receiving(2), task)
    assert (m.result(task), flags(m, task)) == (["first", "second"], [])


@pytest.mark.parametrize("read", [0, 1])
def test_an_unread_message_flags_the_task_until_a_person_responds(m, ana, task, read):
    def causes():
        return [it["code"] for it in m.ask("report", node=task["parent"])["causes"]]

    m.send(task, "paid")
    m.send(task, "refunded")
    assert flags(m, task) == []
    run_ready(m, receiving(read), task)
    (flag,) = m.show(task)["flags"]
    assert (flag["code"], ["paid", "refunded"][read] in flag["message"]) == ("unread_message", True)
    assert causes() == ["unread_message"]
    ana.ask("comment", node=task.id, text="Refunded by hand")
    assert causes() == []


def test_the_size_of_a_message_is_limited(m, task):
    largest = "é" * (messages.MESSAGE_BYTES_MAX // 2 - 1)
    with pytest.raises(mesh.UsageError, match="64,001 bytes"):
        m.send(task, largest + "x")
    m.send(task, largest)
    run_ready(m, receiving(1), task)
    assert m.result(task) == [largest]


@pytest.mark.parametrize("limit", [("MESSAGES_MAX", 2), ("MAILBOX_CHARACTERS_MAX", 2)])
def test_the_messages_of_a_task_are_limited(m, task, monkeypatch, limit):
    monkeypatch.setattr(messages, *limit)
    with ThreadPoolExecutor(4) as pool:
        sends = [pool.submit(m.send, task, number, str(number)) for number in range(4)]
    accepted = [number for number, send in enumerate(sends) if send.exception() is None]
    assert len(accepted) == 2
    assert not m.send(task, accepted[0], str(accepted[0]))
    with pytest.raises(mesh.Precondition, match="limit of 2"):
        m.send(task, 5)


def test_a_bad_message_is_refused(m, jobs, task):
    for value, key in [(object(), None), (float("nan"), None), (1, ""), (1, 17)]:
        with pytest.raises(mesh.UsageError):
            m.send(task, value, key)
    with pytest.raises(mesh.UsageError, match="not JSON"):
        m.ask("send", node=task.id, value="paid")
    with pytest.raises(mesh.Precondition, match="only a task"):
        m.send(jobs, 1)
    run_ready(m, receiving(1), task)
    assert why(m, task) == "waits for a message"


def test_a_task_file_refuses_all_three_calls(tmp_path):
    with mesh.connect(f"sqlite:{tmp_path}/tasks.db") as m:
        task = m.create("Order")
        with pytest.raises(mesh.Precondition, match="needs a node"):
            m.send(task, 1)
        for handler in (lambda task: task.sleep(1), receiving(1)):
            with pytest.raises(mesh.Precondition, match="needs a node"):
                m.serve(handler, under="/", until_empty=True)
        assert m.show(task).stage == "ready"


# -- people ---------------------------------------------------------------------------------------


def test_a_message_is_no_yes(m, task):
    run_ready(m, lambda task: task.confirm("Refund?"), task)
    m.send(task, "yes")
    assert (m.show(task).stage, len(m.questions(under=task))) == ("needs_answer", 1)


@pytest.mark.parametrize("is_running", [False, True], ids=["waiting", "running"])
def test_a_message_lifts_no_deferral(m, ana, task, wait, is_running):
    def handler(task):
        if is_running:
            task.step("think", lambda: ana.ask("defer", node=task.id, until="in 3 days") and None)
        return task.receive()

    run_ready(m, handler, task)
    if not is_running:
        ana.ask("defer", node=task.id, until="in 3 days")
    m.send(task, "paid")
    assert why(m, task).startswith("is deferred")
    wait(days=4)
    run_ready(m, handler, task)
    assert m.result(task) == "paid"


def test_a_message_lifts_no_pause(m, ana, task):
    run_ready(m, receiving(1), task)
    ana.ask("pause", node=task["parent"])
    assert m.show(task).stage == "paused"
    m.send(task, "paid")
    assert m.show(task).stage == "paused"
    ana.ask("resume", node=task["parent"])
    assert m.show(task).stage == "ready"


@pytest.mark.parametrize("when", ["before", "waiting", "running"])
@pytest.mark.parametrize("reads_inbox", [False, True])
def test_a_told_message_that_the_handler_never_read_flags_the_task(m, ana, task, when, reads_inbox):
    def tell(moment):
        if moment == when:
            outlooks.append(ana.ask("tell", to=task.id, text="Do not refund")["outlook"])

    def handler(task):
        event = task.receive()
        tell("running")
        inbox = m.ask("inbox") if reads_inbox else ()
        return [event, *(it["text"] for it in inbox if it["text"] == "Do not refund")]

    outlooks = []
    tell("before")
    run_ready(m, handler, task)
    tell("waiting")
    assert run_ready(m, handler, task) == 0
    m.send(task, "event")
    run_ready(m, handler, task)
    causes = [it["code"] for it in m.ask("report", node=task["parent"])["causes"]]
    if reads_inbox:
        assert (m.result(task), flags(m, task), causes) == (["event", "Do not refund"], [], [])
    else:
        assert (m.result(task), causes) == (["event"], ["instructions_changed"])
    assert ("has no prompt" in outlooks[0]) == (when != "before")


# -- parallel branches ----------------------------------------------------------------------------


async def first_of(**calls):
    tasks = {asyncio.ensure_future(call): name for name, call in calls.items()}
    done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for loser in pending:
        loser.cancel()
    winner = done.pop()
    return [tasks[winner], winner.result()]


@pytest.mark.parametrize("winner", ["timer", "message"])
def test_the_first_wait_wakes_the_task_and_wins_in_each_run(m, task, wait, run_async, winner):
    async def handler(task):
        won = await first_of(message=task.receive(), timer=task.sleep("1h"))
        await task.sleep("1d")
        return [won, await task.receive()]

    run_async(handler)
    assert why(m, task) == "waits for a message for at most 60 minutes"
    if winner == "timer":
        wait(hours=1)
    else:
        m.send(task, "first")
    run_async(handler)
    m.send(task, "second")
    wait(hours=2)
    assert why(m, task) == "sleeps for 22 hours"
    wait(days=1)
    run_async(handler)
    won = [winner, None if winner == "timer" else "first"]
    assert (m.result(task), flags(m, task)) == ([won, "second"], [])


@pytest.mark.parametrize("has_arrived", [False, True])
def test_a_wait_that_is_cancelled_while_it_is_sent_holds_no_task(
    m, task, run_async, monkeypatch, has_arrived
):
    async def slow(waits, **options):
        if signals[-1].is_set():
            return await request(waits, **options)
        if has_arrived:
            await request(waits)
        signals[-1].set()
        return await asyncio.Event().wait()

    async def handler(task):
        if not signals:
            signals.append(asyncio.Event())
        return await first_of(message=task.receive(), other=signals[-1].wait())

    signals = []
    request = Waits._request_suspension
    monkeypatch.setattr(Waits, "_request_suspension", slow)
    run_async(handler)
    assert m.show(task).stage == "done"


def test_parallel_receives_take_messages_in_the_order_of_their_calls(m, task, run_async):
    async def handler(task):
        return await asyncio.gather(*(task.receive() for _ in range(4)))

    m.send(task, 0)
    run_async(handler)
    for number in (1, 2, 3):
        m.send(task, number)
    run_async(handler)
    assert (m.result(task), len(m.show(task)["attempts"])) == ([0, 1, 2, 3], 2)


def test_a_wait_lets_another_branch_finish_its_steps(m, task, run_async, backend):
    async def handler(task):
        async def work():
            for number in range(3):
                await task.step(f"part {number}", calls.append, number)

        async with anyio.create_task_group() as group:
            group.start_soon(task.sleep, "3d")
            group.start_soon(work)

    calls = []
    run_async(handler, backend)
    assert (calls, why(m, task)) == ([0, 1, 2], "sleeps for 3 days")


@pytest.mark.parametrize("winner", ["timer", "message"])
def test_a_wait_ends_while_a_long_step_runs(m, ana, task, run_async, winner):
    async def handler(task):
        async def work():
            await asyncio.sleep(0.2)
            await task.session.send(task, "stop")
            await asyncio.Event().wait()

        if winner == "timer":
            return await first_of(work=task.step("work", asyncio.Event().wait), it=task.sleep(0.2))
        return await first_of(work=task.step("work", work), it=task.receive())

    run_async(handler)
    assert m.result(task) == ["it", None if winner == "timer" else "stop"]


def test_parallel_branches_need_a_step_for_each_wait(m, task, wait, run_async):
    async def unnamed(task):
        async def branch(hours):
            await task.sleep(f"{hours}h")

        await asyncio.gather(branch(3), branch(5))

    async def named(task):
        async def branch(hours):
            await task.step(f"wait for {hours}", task.sleep, f"{hours}h")
            await task.step(f"act on {hours}", calls.append, hours)

        await asyncio.gather(branch(6), branch(3))

    calls = []
    run_async(unnamed)
    with pytest.raises(mesh.TaskFailed, match="give each call a step"):
        m.result(task)
    m.redrive(task, fresh=True)
    run_async(named)
    wait(hours=3)
    run_async(named)
    assert (calls, why(m, task)) == ([3], "sleeps for 3 hours")
    wait(hours=3)
    run_async(named)
    assert (calls, m.show(task).stage, flags(m, task)) == ([3, 6], "done", [])


def test_threads_wait_together(m, task, wait):
    def handler(task):
        with ThreadPoolExecutor(2) as pool:
            timer = pool.submit(contextvars.copy_context().run, task.sleep, "1h")
            message = pool.submit(contextvars.copy_context().run, task.receive)
            return [timer.result(), message.result()]

    run_ready(m, handler, task)
    m.send(task, "paid")
    wait(hours=1)
    run_ready(m, handler, task)
    assert m.result(task) == [None, "paid"]


def test_an_open_question_holds_a_task_that_also_waits(m, ana, task, run_async):
    async def handler(task):
        return await asyncio.gather(task.receive(), task.confirm("Ship?"))

    run_async(handler)
    m.send(task, "paid")
    assert m.show(task).stage == "needs_answer"
    ana.answer(task, "yes")
    run_async(handler)
    assert m.result(task) == ["paid", True]
