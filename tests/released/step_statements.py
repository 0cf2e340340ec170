"""
Handlers that each rely on one statement of the page on steps.

`python step_statements.py FOLDER begin` serves their tasks until each has asked or failed. With
`resume`, it says yes to all questions, and prints how the tasks have ended. The last release
can run either half.
"""

import asyncio
import contextvars
import dataclasses
import json
import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import date
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import mesh

#: By its name: each handler, its `replay`, and the outcome that the page promises.
CASES = {}
IS_RESUMED = "resume" in sys.argv
DOCUMENT = "a long document " * 100_000


def case(effects, result=None, *, replay=True, fails="", is_flagged=False):
    def register(handler):
        promised = {"effects": effects, "result": result, "is_flagged": is_flagged}
        CASES[handler.__name__] = (handler, replay, promised, fails)
        return handler

    return register


class Declined(Exception):
    def __init__(self, order):
        super().__init__(f"{order} was declined")
        self.codes = (4, 2)
        self.response = SimpleNamespace(status_code=402, headers={"Retry-After": "7"})


@dataclasses.dataclass
class Offer:
    day: date
    seller: str = "A"


def ledger(title):
    return Path(sys.argv[1], f"{title}.ledger")


def pay(what):
    with ledger(mesh.current_task().title).open("a") as file:
        print(what, file=file)
    return what


def pay_once_resumed(what):
    if not IS_RESUMED:
        raise Declined(what) from TimeoutError("no answer")
    return pay(what)


async def pay_after(seconds, what):
    await asyncio.sleep(seconds)
    return pay(what)


@case(["A"], ["2026-01-02", True])
def results_have_their_json_form_or_class(task):
    day = task.step("day", date, 2026, 1, 2)
    offer = task.step("offer", lambda: Offer(date(2026, 1, 2), pay("A")), returns=Offer)
    task.confirm("Go on?")
    return [day, offer == Offer(date(2026, 1, 2))]


@case(["old", "renamed"], ["old", "renamed"], replay=False)
def code_is_not_compared_but_names_are(task):
    kept = task.step("draft", lambda: pay("new" if IS_RESUMED else "old"))
    task.confirm("Go on?")
    return [kept, task.step("draft again", pay, "renamed")]


@case(["B", "A"], ["A", "B"])
async def a_gather_may_repeat_a_name(task):
    paid = await asyncio.gather(
        task.step("pay", pay_after, 0.5, "A"), task.step("pay", pay_after, 0, "B")
    )
    await task.confirm("Go on?")
    return paid


def crediting(task):
    try:
        task.step("refund", pay_once_resumed, "refund")
    except Declined:
        task.step("credit", pay, "credit")
    task.confirm("Go on?")


@case(["credit"])
def a_fallback_is_retraced(task):
    crediting(task)


@case(["credit", "refund"], replay=False, is_flagged=True)
def a_fallback_is_flagged_without_replay(task):
    crediting(task)


@case([], ["A was declined", [4, 2], 402, "7", "TimeoutError"])
def an_error_keeps_its_parts(task):
    try:
        return task.step("pay", pay_once_resumed, "A")
    except Declined as error:
        task.confirm("Go on?")
        status, wait = error.response.status_code, error.response.headers["retry-after"]
        return [str(error), error.codes, status, wait, type(error.__cause__).__name__]


@case(["A"], 1, replay=False)
def a_repeat_over_a_large_closure_gets_its_error_again(task):
    tries = iter(range(9))
    document = DOCUMENT

    def summarize():
        if next(tries) == 0 and not IS_RESUMED:
            raise Declined(len(document))
        return pay("A")

    for number in range(3):
        with suppress(Declined):
            task.step("summarize", summarize)
            task.confirm("Go on?")
            return number
    return None


@case(["A"], fails="other arguments")
def other_arguments_fail_the_task(task):
    with suppress(Exception):
        task.step("pay", partial(pay, "B" if IS_RESUMED else "A"))
    task.confirm("Go on?")


@case(["A"], "A", replay=False)
def other_arguments_get_the_stored_result_without_replay(task):
    paid = task.step("pay", pay, "B" if IS_RESUMED else "A")
    task.confirm("Go on?")
    return paid


@case(["A"], len(DOCUMENT))
def a_large_argument_is_compared_and_a_client_is_not(task):
    size = task.step("read", lambda text, _: pay("A") and len(text), DOCUMENT, object())
    task.confirm("Go on?")
    return size


@case(["A"], is_flagged=True)
def a_missed_step_is_flagged(task):
    if not IS_RESUMED:
        task.step("pay A", pay, "A")
    task.confirm("Go on?")


@case(["credit"], fails="did not do before")
def another_reaction_fails_the_task(task):
    try:
        task.step("refund", pay_once_resumed, "refund")
    except Declined:
        way = "voucher" if IS_RESUMED else "credit"
        task.step(way, pay, way)
    task.confirm("Go on?")


@case(["unlock", "A"])
def an_error_before_a_clean_up_is_forgotten(task):
    try:
        task.step("pay", pay_once_resumed, "A")
    finally:
        task.step("unlock", pay, "unlock")


@case(["B", "A"])
def a_retry_reaches_the_later_steps_over_a_large_closure(task):
    document = DOCUMENT
    failure = None
    try:
        task.step("pay A", pay_once_resumed, "A")
    except Declined as error:
        failure = error
    task.step("pay B", lambda: document and pay("B"))
    if failure:
        raise failure


@case(["fallback"], "fallback")
async def a_cancelled_step_waits_for_its_timeout(task):
    await task.step("plan", int)
    try:
        async with asyncio.timeout(1):
            way = await task.step("model", lambda: pay_after(0 if IS_RESUMED else 600, "model"))
    except TimeoutError:
        way = await task.step("fallback", pay, "fallback")
    await task.confirm("Go on?")
    return way


@case(["B"], [2, ["B"]])
async def a_task_group_gets_its_results_and_errors(task):
    async def keep():
        kept.append(await task.step("pay B", pay, "B"))
        is_kept.set()

    async def decline(order):
        await is_kept.wait()
        pay_once_resumed(order)

    kept, is_kept, errors = [], asyncio.Event(), 0
    try:
        async with asyncio.TaskGroup() as group:
            for order in "AC":
                group.create_task(task.step(f"pay {order}", decline, order))
            group.create_task(keep())
    except ExceptionGroup as error:
        errors = len(error.exceptions)
    await task.confirm("Go on?")
    return [errors, kept]


@case(["B", "A"])
async def a_failed_run_keeps_the_steps_beside_its_error(task):
    await asyncio.gather(
        task.step("pay A", pay_once_resumed, "A"), task.step("pay B", pay_after, 0.2, "B")
    )


@case(["A", "B"], ["A", True, "B"])
def a_steps_thread_and_question_are_inside_it(task):
    def agent():
        with ThreadPoolExecutor() as pool:
            first = pool.submit(contextvars.copy_context().run, task.step, "pay", pay, "A").result()
        return [first, task.confirm("Go on?"), task.step("pay", pay, "B")]

    return task.step("agent", agent)


@case(["A"], [True, True])
async def a_question_lets_running_steps_finish(task):
    _, *answers = await asyncio.gather(
        task.step("pay", pay_after, 0.2, "A"), task.confirm("Send it?"), task.confirm("File it?")
    )
    return answers


@case([], ["yes", "yes"])
def a_question_in_words_keeps_its_answer(task):
    return [task.ask("Which?", again=False), task.ask("Which?", again=False)]


@case([], fails="without `await`")
async def a_forgotten_await_fails_the_task(task):
    if task.confirm("Go on?"):
        await task.step("pay", pay, "A")


def serve(m, swarms):
    for title, (handler, replay, *_) in CASES.items():
        m.serve(handler, under=swarms[title], until_empty=True, replay=replay, patience=0)


def outcome(m, task):
    shown = m.show(task)
    path = ledger(shown.title)
    found = {
        "effects": path.read_text().splitlines() if path.exists() else [],
        "result": None,
        "is_flagged": bool(shown["flags"]),
    }
    if shown.stage not in {"done", "failed"}:
        return [found, f"the task is {shown.stage}"]
    try:
        return [found | {"result": m.result(task)}, ""]
    except mesh.TaskFailed as failed:
        return [found, failed.reason]


def main(folder):
    logging.getLogger("mesh").setLevel(logging.CRITICAL)
    with mesh.init(home=Path(folder, "home"), listen=(), mdns=False) as m:
        swarms = {it: m.create(f"{it} desk", kind="swarm", key=f"{it} desk").id for it in CASES}
        tasks = {it: m.create(it, under=swarms[it], key=it, retries=0) for it in CASES}
        if not IS_RESUMED:
            serve(m, swarms)
            return
        for task in tasks.values():
            if m.show(task).stage == "failed":
                m.redrive(task)
        for question in m.questions():
            m.answer(question, "yes")
        serve(m, swarms)
        # A refused task that the last release has begun waits for a person, whose no fails it.
        for question in m.questions():
            if "strict replay" in question["text"]:
                m.answer(question, "no")
        serve(m, swarms)
        print(json.dumps({title: outcome(m, task) for title, task in tasks.items()}))


if __name__ == "__main__":
    main(sys.argv[1])
