"""Strict replay and `replay=False`, judged by the calls that a provider has seen."""

import asyncio
import contextvars
import operator
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import anyio
import pytest

import mesh
from mesh.api.sdk.loops.queues import NodeQueue
from mesh.api.sdk.steps import step_questions, steps
from tests.mesh.api.sdk.serving import stages
from tests.mesh.api.sdk.stepping import approve, both_ways, failure, flags, serve, task

__all__ = ["approve", "task"]


pytestmark = pytest.mark.integration


class Provider:
    """It fails once for each entry of *outages*. Its ledger is not part of any step's call."""

    def __init__(self, *outages):
        paid, remaining = [], list(outages)
        self.ledger = lambda: list(paid)

        def pay(order, how="refund"):
            if order in remaining and how == "refund":
                remaining.remove(order)
                raise ConnectionError(f"no answer for {order}")
            paid.append(f"{how} {order}")
            return f"receipt {order}"

        self._pay = pay

    def pay(self, *arguments):
        return self._pay(*arguments)


def crediting(provider):
    def handler(task):
        for order in "AB":
            if task.confirm(f"Refund order {order}?"):
                try:
                    task.step("refund", provider.pay, order)
                except ConnectionError:
                    task.step("credit", provider.pay, order, "credit")

    return handler


@both_ways
@pytest.mark.parametrize("logs", [False, True], ids=["at once", "after another step"])
def test_a_repeated_step_gets_its_error_again(m, task, approve, replay, logs):
    def handler(task):
        receipts = {}
        for order in "AB":
            task.confirm(f"Refund order {order}?")
            while order not in receipts:
                try:
                    receipts[order] = task.step("refund", provider.pay, order)
                except ConnectionError:
                    if logs:
                        task.step("log", int)
        return receipts

    provider = Provider("A")
    approve(handler, replay=replay)
    assert m.result(task) == {"A": "receipt A", "B": "receipt B"}
    assert (provider.ledger(), flags(m, task)) == (["refund A", "refund B"], [])
    shown = m.show(task)
    assert [it["error"] for it in shown["step_errors"]] == ["ConnectionError: no answer for A"]
    assert shown["step_count"] == len(shown["steps"]) == 4 + logs


def test_a_fallback_is_retraced_by_default(m, task, approve, caplog):
    approve(crediting(provider := Provider("A")))
    assert (provider.ledger(), flags(m, task)) == (["credit A", "refund B"], [])
    assert caplog.text == ""


def test_a_fallback_is_warned_of_and_flagged_without_replay(m, task, approve, caplog):
    approve(crediting(provider := Provider("A")), replay=False)
    assert provider.ledger() == ["credit A", "refund A", "refund B"]
    assert (flags(m, task), caplog.text.count("replay=False")) == (["steps_mixed"], 1)
    assert "steps_mixed" in str(m.ask("report", node=task["parent"]))
    assert "step_errors" not in m.show(task)


def test_a_warning_comes_once_for_a_handler(m, jobs, caplog):
    def handler(task):
        with suppress(ConnectionError):
            task.step("refund", provider.pay, "A")
        task.step("report", int)

    provider = Provider(*"AAA")
    tasks = [m.create(title, under=jobs) for title in "abc"]
    serve(m, handler, jobs, replay=False)
    assert stages(m, tasks) == ["done"] * 3
    assert caplog.text.count("has raised, and the handler has gone on") == 1


@both_ways
def test_a_list_that_shrinks_is_noticed_by_its_arguments(m, task, approve, caplog, replay):
    def handler(task):
        for order in [it for it in "AB" if f"refund {it}" not in provider.ledger()]:
            with suppress(Exception):
                task.step("refund", provider.pay, order)
            task.confirm("Go on?")

    provider = Provider()
    approve(handler, replay=replay)
    assert provider.ledger() == ["refund A"]
    told = failure(m, task) if replay else caplog.text
    assert "step 'refund' was stored with other arguments" in told


def test_the_task_and_clients_are_not_compared(m, task, approve):
    def handler(task):
        given = {"b": {2, 1}, "a": [task]} if task.attempt == 1 else {"a": [task], "b": {1, 2}}
        task.step("call", lambda *_: 1, task, threading.Lock(), given)
        return task.confirm("Go on?")

    approve(handler, replay=True)
    assert m.result(task) is True


def assessing(provider, start):
    def assess(task, order):
        with ThreadPoolExecutor() as pool:
            return pool.submit(*start(), task.step, "account", lambda: order).result()

    def handler(task):
        for order in "AB":
            account = task.step(f"assess {order}", assess, task, order)
            if task.confirm(f"Refund order {order}?"):
                task.step(f"refund {order}", provider.pay, account)

    return handler


@both_ways
def test_a_thread_that_has_lost_its_step_is_refused_or_flagged(m, task, approve, replay):
    approve(assessing(provider := Provider(), list), replay=replay)
    if replay:
        assert (provider.ledger(), "copy_context" in failure(m, task)) == ([], True)
    else:
        assert flags(m, task) == ["steps_mixed"]


def test_a_thread_with_the_context_knows_its_step(task, approve):
    approve(
        assessing(provider := Provider(), lambda: [contextvars.copy_context().run]), replay=True
    )
    assert provider.ledger() == ["refund A", "refund B"]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@both_ways
def test_branches_that_are_alive_together_may_not_share_a_name(
    m, node_home, task, caplog, *, backend, replay
):
    async def handler(task):
        async def second():
            await first_has_ended.wait()
            with suppress(Exception):
                await task.step("refund", lambda: provider.pay("B"))

        async def first():
            await task.step("refund", lambda: provider.pay("A"))
            first_has_ended.set()

        first_has_ended = anyio.Event()
        async with anyio.create_task_group() as group:
            group.start_soon(first)
            group.start_soon(second)

    async def main():
        async with mesh.connect(home=node_home) as own:
            await own.serve(handler, under=task["parent"], until_empty=True, replay=replay)

    provider = Provider()
    anyio.run(main, backend=backend)
    assert provider.ledger() == ["refund A", "refund B"][: 2 - replay]
    assert "parallel branches" in (failure(m, task) if replay else caplog.text)


def test_branches_that_follow_each_other_may_share_a_name(m, task):
    async def tool(task, turn):
        return await task.step("tool", str, turn)

    async def handler(task):
        turns = [await asyncio.create_task(tool(task, turn)) for turn in (1, 2)]
        return [*turns, await tool(task, 3), await asyncio.create_task(tool(task, 4))]

    serve(m, handler, task, replay=True)
    assert m.result(task) == ["1", "2", "3", "4"]


@both_ways
@pytest.mark.parametrize("acts_in_step", [True, False])
def test_a_confirmation_without_await_fails_the_task(m, task, replay, acts_in_step):
    async def handler(task):
        with suppress(Exception):
            if task.confirm("Refund?") and acts_in_step:
                await task.step("refund", provider.pay, "A")

    provider = Provider()
    serve(m, handler, task, replay=replay)
    assert (provider.ledger(), "without `await`" in failure(m, task)) == ([], True)


@both_ways
def test_a_confirmation_that_is_compared_without_await_fails_the_task(m, task, replay):
    async def handler(task):
        answer = task.confirm("Refund?")
        if answer != False:  # noqa: E712 - the user's program
            await task.step("refund", provider.pay, "A")

    provider = Provider()
    serve(m, handler, task, replay=replay)
    assert (provider.ledger(), "without `await`" in failure(m, task)) == ([], True)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_no_step_follows_a_confirmation_that_was_dropped(m, task):
    async def handler(task):
        if task.confirm("Refund?") is not False:
            await task.step("refund", provider.pay, "A")

    provider = Provider()
    serve(m, handler, task, replay=True)
    assert (provider.ledger(), "without `await`" in failure(m, task)) == ([], True)


def test_a_confirmation_may_be_cancelled_or_awaited_after_a_step(m, task, approve):
    async def handler(task):
        needless = asyncio.create_task(task.confirm("Call?"))
        needless.cancel()
        await asyncio.wait([needless])
        del needless
        pending = task.confirm("Refund?")
        await task.step("assess", str, 30)
        return await pending

    approve(handler, replay=True)
    assert m.result(task) is True


@pytest.mark.parametrize("later_orders", ["B", "BA"])
def test_a_paid_item_cannot_take_the_number_of_a_failed_one(m, task, later_orders):
    def handler(task):
        errors = []
        for order in lists.pop(0):
            try:
                task.step("refund", provider.pay, order)
            except ConnectionError as error:
                errors.append(error)
        raise errors[0]

    lists = ["AB", later_orders]
    provider = Provider("A")
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert provider.ledger() == ["refund B"]
    assert "under another number" in failure(m, task)


def test_a_confirmation_that_is_tested_and_then_awaited_works_without_replay(m, task, approve):
    async def handler(task):
        pending = task.confirm("Refund?")
        return await asyncio.create_task(pending) if pending else None

    approve(handler, replay=False)
    assert m.result(task) is True


@both_ways
@pytest.mark.parametrize("ending", ["itself", "from", "Fail", "TaskGroup"])
def test_an_error_that_ends_the_run_is_forgotten(m, task, replay, ending):
    async def pay(task):
        try:
            await task.step("refund", provider.pay, "A")
        except ConnectionError as error:
            if ending == "from":
                raise RuntimeError("it has failed") from error
            if ending == "Fail":
                raise mesh.Fail("it has failed")  # noqa: B904 - as users write it
            raise

    async def beside(task):
        async with asyncio.TaskGroup() as group:
            group.create_task(task.step("wait", lambda: asyncio.sleep(60 * (task.attempt == 1))))
            group.create_task(pay(task))

    async def handler(task):
        try:
            await (beside if ending == "TaskGroup" else pay)(task)
        finally:
            await task.step("close", provider.pay, "the page", "close")

    provider = Provider("A")
    serve(m, handler, task, replay=replay)
    assert "step_errors" not in m.show(task)
    m.redrive(task)
    serve(m, handler, task, replay=replay)
    assert (provider.ledger(), stages(m, [task])) == (["close the page", "refund A"], ["done"])


def test_a_bug_after_a_paid_fallback_does_not_forget_the_error(m, task):
    def handler(task):
        try:
            task.step("refund", provider.pay, "A")
        except ConnectionError:
            task.step("credit", provider.pay, "A", "credit")
            return {2: "fixed"}[task.attempt]
        return "refunded too"

    provider = Provider("A")
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert (provider.ledger(), m.result(task)) == (["credit A"], "fixed")


def test_a_rebuilt_error_that_is_not_caught_again_is_not_forgotten(m, task, approve):
    def pay():
        try:
            return provider.pay("A")
        except ConnectionError as error:
            error.retry = object()
            raise

    def handler(task):
        for _ in range(2):
            try:
                task.step("refund", pay)
                break
            except ConnectionError as error:
                if not hasattr(error, "retry"):
                    raise
        task.confirm("Close the ticket?")

    provider = Provider("A")
    approve(handler, replay=True)
    m.redrive(task)
    approve(handler, replay=True)
    assert (provider.ledger(), stages(m, [task])) == (["refund A"], ["failed"])


def test_an_undo_is_not_taken_for_that_of_the_next_item(m, task):
    def handler(task):
        for order in "AB":
            try:
                task.step("refund", provider.pay, order)
            except ConnectionError:
                task.step("undo", lambda: provider.pay(order, "undo"))  # noqa: B023
                raise

    provider = Provider("A", "B")
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert "step 'undo' was called after an error" in failure(m, task)


@pytest.mark.parametrize("text", ["Send the receipt?", "Send the receipt of {}?"])
def test_a_retried_item_does_not_get_the_yes_of_the_next(m, task, approve, text):
    def handler(task):
        errors = []
        for order in "AB":
            try:
                task.step(f"refund {order}", provider.pay, order)
            except ConnectionError as error:
                errors.append(error)
            else:
                if task.confirm(text.format(order)):
                    task.step(f"send {order}", provider.pay, order, "send")
        if errors:
            raise errors[0]

    provider = Provider("A")
    approve(handler, replay=True)
    m.redrive(task)
    approve(handler, replay=True)
    sent = ["send A"] * ("{}" in text)
    assert provider.ledger() == ["refund B", "send B", "refund A", *sent]
    assert stages(m, [task]) == ["done" if sent else "failed"]


def test_another_answer_to_a_stored_error_is_refused_before_it_pays(m, task, approve):
    def handler(task):
        try:
            task.step("refund", provider.pay, "A")
        except ConnectionError:
            # The stored error comes at once, so a time limit would leave room for another try.
            has_time = task.attempt > 1
            way = "refund" if has_time else "credit"
            task.step(way, provider.pay, "A", way)
        task.confirm("Close the ticket?")

    provider = Provider("A")
    approve(handler, replay=True)
    assert (provider.ledger(), "did not do before" in failure(m, task)) == (["credit A"], True)


@pytest.mark.parametrize(("later_tries", "stage"), [(1, "failed"), (2, "done"), (3, "failed")])
def test_a_list_may_shrink_after_retries_that_fail_as_before(m, task, approve, later_tries, stage):
    def handler(task):
        is_first = task.attempt == 1
        for order in "AB" if is_first else "AC":
            for _ in range(2 if is_first else later_tries):
                with suppress(ConnectionError):
                    task.step(f"refund {order}", provider.pay, order)
                    break
        task.confirm("Close the ticket?")

    provider = Provider("A", "A")
    approve(handler, replay=True)
    assert stages(m, [task]) == [stage]
    assert provider.ledger() == (["refund B", "refund C"] if stage == "done" else ["refund B"])


@pytest.mark.parametrize("form", ["function", "lambda", "argument"])
def test_a_clean_up_gives_its_result_to_no_other_call_for_its_item(m, task, form):
    def ticket(order):
        return 4711

    def fee(order):
        return 5

    clean_up, later = {
        "function": [(ticket, "A"), (fee, "A")],
        "lambda": [(lambda: ticket("A"),), (lambda: fee("A"),)],
        "argument": [(operator.call, ticket, "A"), (operator.call, fee, "A")],
    }[form]

    def handler(task):
        try:
            task.step("api", provider.pay, "A")
        except ConnectionError:
            task.step("api", *clean_up)
            raise
        return task.step("api", *later)

    provider = Provider("A")
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert "another item or action" in failure(m, task)


@pytest.mark.parametrize("has_paid", [False, True])
def test_a_run_that_leaves_an_unfinished_step_is_flagged_if_that_has_paid(
    m, task, approve, has_paid
):
    def handler(task):
        def batch():
            if has_paid:
                task.step("refund", provider.pay, "A")
            return task.attempt > 1 or task.confirm("Go on?")

        task.step(f"batch {task.attempt}", lambda: task.step("inner", batch))

    provider = Provider()
    approve(handler, replay=True)
    assert (stages(m, [task]), flags(m, task)) == (["done"], ["steps_mixed"] * has_paid)


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_run_that_misses_a_stored_step_is_flagged(m, task, approve, is_nested):
    def handler(task):
        way = "credit" if task.attempt == 1 else "refund"
        task.step(f"{way} A", provider.pay, "A", way)
        task.confirm("Close the ticket?")

    provider = Provider()
    approve((lambda it: it.step("all", handler, it)) if is_nested else handler, replay=True)
    (flag,) = m.show(task)["flags"]
    assert (flag["code"], "credit A" in flag["message"]) == ("steps_mixed", True)


def test_a_paid_item_that_moves_to_an_unfinished_number_is_refused(m, task):
    async def handler(task):
        orders = "AB" if task.attempt == 1 else "B"
        await asyncio.gather(*(task.step("refund", provider.pay, order) for order in orders))

    provider = Provider("A")
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert (provider.ledger(), "another number" in failure(m, task)) == (["refund B"], True)


def test_the_arguments_of_an_unfinished_step_are_compared(m, task, approve):
    def handle(task, order):
        return task.confirm("Refund it?") and task.step("refund", lambda: provider.pay(order))

    provider = Provider()
    approve(lambda it: it.step("order", handle, it, "AB"[it.attempt - 1]), replay=True)
    assert (provider.ledger(), "other arguments" in failure(m, task)) == ([], True)


def test_an_exception_that_two_steps_raise_is_forgotten_only_for_the_last(m, task):
    def pay(order):
        if outages:
            raise outages.pop()
        return provider.pay(order)

    def handler(task):
        try:
            task.step("refund A", pay, "A")
        except ConnectionError:
            task.step("credit A", provider.pay, "A", "credit")
        task.step("refund B", pay, "B")

    provider, outages = Provider(), [ConnectionError("the circuit is open")] * 2
    serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    assert provider.ledger() == ["credit A", "refund B"]


def test_a_caught_exit_is_flagged_if_its_step_succeeds_later(m, task, approve):
    def handler(task):
        try:
            task.step("refund", lambda: sys.exit(1) if task.attempt == 1 else None)
        except SystemExit:
            task.step("credit", int)
        task.confirm("Close the ticket?")

    approve(handler, replay=True)
    assert flags(m, task) == ["steps_mixed"]


@pytest.mark.parametrize("end", ["interrupted", "fails"])
def test_a_run_that_ends_in_its_fallback(m, task, end):
    """An interrupted fallback goes on. After an outage of both steps, the first is tried again."""

    async def credit(task):
        if task.attempt == 1 and end == "fails":
            raise ConnectionError("no answer either")
        if task.attempt == 1:
            await task.session.ask("pause", node=task.id, now=True)
            await asyncio.sleep(60)
        return provider.pay("A", "credit")

    async def handler(task):
        try:
            await task.step("refund", provider.pay, "A")
        except ConnectionError:
            await task.step("credit", credit, task)

    provider = Provider("A")
    serve(m, handler, task, replay=True)
    m.ask("redrive" if end == "fails" else "resume", node=task.id)
    serve(m, handler, task, replay=True)
    paid = "refund A" if end == "fails" else "credit A"
    assert (provider.ledger(), flags(m, task), stages(m, [task])) == ([paid], [], ["done"])


def test_a_missed_step_is_flagged_if_the_step_around_it_raises(m, task, approve):
    def handle(task):
        task.step(f"refund v{task.attempt}", provider.pay, "A")
        task.confirm("Send the mail?")
        raise ConnectionError("no mail")

    def handler(task):
        with suppress(ConnectionError):
            task.step("order", handle, task)

    provider = Provider()
    approve(handler, replay=True)
    assert flags(m, task) == ["steps_mixed"]


def test_a_caught_snooze_is_refused(m, task):
    def rest():
        raise mesh.Snooze(60)

    def handler(task):
        for function in (rest, int):
            with suppress(Exception):
                task.step("call", function)

    serve(m, handler, task, replay=True)
    assert "caught the Snooze" in failure(m, task)


def timing_out(calls, seconds):
    async def slow():
        calls.append("slow")
        await asyncio.sleep(60)

    async def handler(task):
        await task.step("plan", int)
        try:
            async with asyncio.timeout(seconds(task)):
                way = await task.step("model", slow)
        except TimeoutError:
            way = await task.step("other model", str, "fallback")
        return [way, await task.confirm("Send it?")]

    return handler


def test_a_step_that_has_timed_out_waits_for_its_timeout_again(m, task, approve):
    approve(timing_out(calls := [], lambda _: 0.2), replay=True)
    assert (m.result(task), calls) == (["fallback", True], ["slow"])


def test_a_step_whose_timeout_is_gone_fails_the_task(m, task, approve, monkeypatch):
    monkeypatch.setattr(steps, "CANCELLATION_MARGIN_S", 0)
    approve(timing_out(calls := [], lambda task: 0.2 if task.attempt == 1 else None), replay=True)
    assert ("was cancelled in an earlier run" in failure(m, task), calls) == (True, ["slow"])


def test_a_timeout_while_a_result_is_being_stored_counts_too(m, task, approve, monkeypatch):
    async def cancelling(queue, *arguments, **options):
        if timeouts:
            timeouts.pop().reschedule(0)
            await asyncio.sleep(60)
        return await send(queue, *arguments, **options)

    async def handler(task):
        try:
            async with asyncio.timeout(None if task.attempt == 1 else 0.2) as timeout:
                timeouts.extend([timeout] * (task.attempt == 1))
                first = await task.step("model", str, "A")
        except TimeoutError:
            first = await task.step("model", str, "A again")
        return [first, await task.step("model", str, "B"), await task.confirm("Send it?")]

    timeouts, send = [], NodeQueue.steps
    monkeypatch.setattr(NodeQueue, "steps", cancelling)
    approve(handler, replay=True)
    assert m.result(task) == ["A again", "B", True]


@both_ways
def test_a_confirmation_in_a_steps_thread_asks_or_fails(m, task, approve, monkeypatch, replay):
    def tool(task):
        with suppress(Exception):
            return task.confirm("Refund?")

    def agent(task):
        with ThreadPoolExecutor() as tools:
            return tools.submit(tool, task).result()

    monkeypatch.setattr(step_questions, "UNKNOWN_THREAD_WAIT_S", 0.1)
    approve(lambda task: task.step("agent", agent, task), replay=replay)
    assert "copy_context" in failure(m, task) if replay else m.result(task) is True


def test_a_block_takes_replay_too(m, task):
    provider = Provider()
    for order in "AB":
        for claimed in m.work(under=task["parent"], until_empty=True, replay=True):
            with claimed:
                claimed.step("refund", provider.pay, order)
                raise mesh.Fail("again")
        reason = failure(m, task)
        m.redrive(task)
    assert "other arguments" in reason


def test_replay_takes_only_a_bool(m):
    with pytest.raises(mesh.UsageError, match="invalid replay"):
        m.work(replay="no")
