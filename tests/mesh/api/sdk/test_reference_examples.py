"""The short examples in docs/reference/python/ and in cases.md do what their comments say."""

import asyncio
import itertools
import re
import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

import mesh
from mesh.testing import Cluster, RehearsalFailed, rehearsals
from tests.mesh.api.sdk.pages import with_cases

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]


def example(page, marker):
    text = with_cases(page)
    [code] = (it for it in re.findall(r"(?s)```python\n(.*?)```", text) if marker in it)
    return code


def run(code, **names):
    """Run *code* with the global *names*, and return all its names as attributes."""
    names = {"asyncio": asyncio, "mesh": mesh, **names}
    exec(code, names)
    return SimpleNamespace(**names)


def handler(page, name, **names):
    return getattr(run(example(page, f"def {name}("), **names), name)


def run_through(function, **options):
    """Return the result of a task that is not interrupted, and whose sleeps take no time."""
    return next(iter(rehearsals(function, **options))).run()


class Service:
    """A provider's function that records its calls, and first raises each of the *errors*."""

    def __init__(self, *errors, result=None):
        self.calls = []
        self.errors = list(errors)
        self.result = result

    def __call__(self, argument=None):
        self.calls.append(argument)
        if self.errors:
            raise self.errors.pop(0)
        return self.result


@pytest.fixture
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def m(cluster):
    with cluster.connect("node-1") as session:
        yield session


@pytest.fixture
def swarm(m):
    return m.create("Reviews", kind="swarm")


# -- failures.md ----------------------------------------------------------------------------------


class RateLimit(Exception):
    status_code = 429


def serve_labels(m, swarm, ask_model):
    code = example("failures", "def label(").replace("jobs=8", "jobs=8, until_empty=True")
    run(code, m=m, swarm=swarm, ask_model=ask_model)


def test_bad_inputs_do_not_pause_the_loop(m, swarm, caplog):
    tasks = [m.create("Empty", under=swarm, input="") for _ in range(5)]
    serve_labels(m, swarm, Service())
    assert {m.show(task).stage for task in tasks} == {"failed"}
    assert "pauses" not in caplog.text


def test_a_429_leaves_seven_jobs(m, swarm, caplog):
    task = m.create("Review", under=swarm, input="Fast")
    serve_labels(m, swarm, Service(RateLimit(), result="good"))
    assert m.result(task) == "good"
    assert "7 of its 8 jobs" in caplog.text


def test_an_outage_pauses_the_loop(m, swarm, caplog):
    task = m.create("Review", under=swarm, input="Fast")
    serve_labels(m, swarm, Service(ConnectionError(), ConnectionError(), result="good"))
    assert m.result(task) == "good"
    assert "this worker pauses" in caplog.text


def test_a_swallowed_stop_still_ends_the_run(m):
    careless = handler("failures", "careless")
    events = []

    def cancelled(task):
        m.cancel(task.id)
        while not task.is_lost:
            time.sleep(0.02)

        def progress(percent):
            try:
                task.progress(percent)
            except BaseException as error:
                events.append((percent, type(error) is mesh.Stopped, isinstance(error, Exception)))
                raise

        careless(SimpleNamespace(progress=progress))

    task = m.create("Order")
    m.serve(cancelled, under="/", until_empty=True)
    assert events == [(10, True, True), (20, False, False)]
    assert m.show(task).stage == "cancelled"


@pytest.mark.parametrize(
    ("budget", "is_hard", "outcome"),
    [(0.5, True, (2, False)), (1.5, True, (3, True)), (0.5, False, (3, True))],
)
def test_only_the_first_and_the_last_spend_outlast_a_hard_budget(
    m, swarm, budget, is_hard, outcome
):
    model = Service(result="Short")
    m.set_budget(swarm, cost=budget, hard=is_hard)
    task = m.create("Text", under=swarm, input="Long")
    later = m.create("Later", under=swarm, input="Long", after=[task])
    m.serve(handler("failures", "summarize", ask_model=model), under=swarm, until_empty=True)
    shown = m.show(task)
    assert (len(model.calls), shown.stage == "done") == outcome
    assert shown["usage"]["cost_usd"] == pytest.approx(0.6 * len(model.calls))
    assert m.show(later)["attempts"] == []


# -- sessions.md ----------------------------------------------------------------------------------


def test_only_a_named_session_keeps_its_claim(cluster, m, swarm, monkeypatch):
    monkeypatch.setenv("MESH_HOME", str(cluster.home("node-1")))
    notes = m.create("Write the notes", under=swarm)
    stages = []
    for block in example("sessions", "m.claim(notes)").split("\n\n"):
        run(block, notes=notes, plan=swarm, write=lambda _: "written")
        stages.append(m.show(notes).stage)
    assert stages == ["ready", "running", "done"]


# -- swarms.md ------------------------------------------------------------------------------------


@contextmanager
def mapping(cluster, m, swarm):
    """Serve *swarm*, and yield a function that returns what a line has run and has yielded."""
    ran = []

    def echo(task):
        ran.append(task.input)
        return task.input

    def serve(worker):
        with suppress(mesh.Unavailable):
            worker.serve(echo, under=swarm)

    def evaluate(line):
        ran.clear()
        outcomes = eval(line, {"m": m, "swarm": swarm})
        return sorted(ran), sorted(outcome.result for outcome in outcomes)

    with cluster.connect("node-1") as worker:
        thread = threading.Thread(target=serve, args=[worker])
        thread.start()
        yield evaluate
    thread.join()


def test_a_key_knows_inputs_by_position(cluster, m, swarm):
    first, longer, reordered = example("swarms", 'key="march"').splitlines()
    with mapping(cluster, m, swarm) as evaluate:
        assert evaluate(first) == (["a", "b"], ["a", "b"])
        assert evaluate(longer) == (["c"], ["a", "b", "c"])
        with pytest.raises(mesh.Conflict):
            evaluate(reordered)


def test_a_batch_by_input_runs_only_new_inputs(cluster, m, swarm):
    lines = example("swarms", "by_input=True").splitlines()
    with mapping(cluster, m, swarm) as evaluate:
        assert [evaluate(line)[0] for line in lines] == [["a", "b"], ["c"], ["a"]]


# -- waiting.md -----------------------------------------------------------------------------------


def test_a_sleep_starts_the_handler_again(capsys):
    invoice = Service()
    reminder = Service()
    remind = handler("waiting", "remind", send_invoice=invoice, send_reminder=reminder)
    run_through(remind, input="A")
    assert capsys.readouterr().out.split() == ["starting", "starting"]
    assert (invoice.calls, reminder.calls) == (["A"], ["A"])


def test_parallel_sleeps_need_names_of_their_own():
    reminder = Service()
    code = example("waiting", "def follow_up(")
    run_through(run(code, send_reminder=reminder).follow_up)
    assert sorted(reminder.calls) == ["A", "B"]
    bare = code.replace(', name=f"wait for {order}"', "")
    with pytest.raises(RehearsalFailed, match="parallel"):
        run_through(run(bare, send_reminder=reminder).follow_up)


@pytest.mark.parametrize(("messages", "result"), [(["paid"], "paid"), ([], "expired")])
def test_a_race_ends_with_its_first_event(messages, result):
    assert run_through(handler("waiting", "pay_or_expire"), messages=messages) == result


# -- steps.md -------------------------------------------------------------------------------------


def test_a_skipped_step_changes_no_variable():
    assert run_through(handler("steps", "collect", price=Service(result=30))) == [[], [30]]


def test_only_a_fresh_start_repeats_a_stored_step(m):
    charge = Service()
    ship = Service(ConnectionError(), mesh.Fail("no address"), mesh.Fail("no address"))
    deliver = handler("steps", "deliver", charge=charge, ship=ship)
    task = m.create("Order", input="A")
    m.serve(deliver, under="/", replay=True, until_empty=True)
    counts = [(len(charge.calls), len(ship.calls))]
    for is_fresh in (False, True):
        m.redrive(task, fresh=is_fresh)
        m.serve(deliver, under="/", replay=True, until_empty=True)
        counts.append((len(charge.calls), len(ship.calls)))
    assert counts == [(1, 2), (1, 3), (2, 4)]


def test_each_confirmation_ends_one_run(m):
    refund = Service()
    review = handler("steps", "review", refund=refund)
    task = m.create("Refunds")
    for refunded, question in [([], "Refund order A?"), (["A"], "Refund order B?")]:
        m.serve(review, under="/", replay=True, until_empty=True)
        [asked] = m.questions()
        assert (refund.calls, asked["text"]) == (refunded, question)
        m.answer(asked, "yes")
    m.serve(review, under="/", replay=True, until_empty=True)
    assert (refund.calls, m.show(task).stage) == (["A", "B"], "done")


def test_only_again_repeats_a_question():
    answers = iter(["Rome", "Forum", "Pantheon"])
    result = run_through(handler("steps", "interview"), answer=lambda _: next(answers))
    assert result == [["Rome", "Rome"], ["Forum", "Pantheon"]]


def test_a_text_that_is_asked_in_both_ways_gives_the_latest_answer():
    def interview(task):
        return task.ask("Which city?", again=False), task.ask("Which city?")

    answers = iter(["Oslo", "Rome"])
    assert run_through(interview, answer=lambda _: next(answers)) == ["Rome", "Rome"]


def test_each_use_of_a_name_has_its_own_result():
    asked = Counter()

    def ask_model(prompt):
        asked[prompt] += 1
        return prompt.lower()

    for rehearsal in rehearsals(handler("steps", "write", ask_model=ask_model)):
        asked.clear()
        assert rehearsal.run() == ["title", "blurb", "chapter"], rehearsal
        assert asked == {"Title": 1, "Blurb": 1, "Chapter": 1}, rehearsal


def test_a_changing_argument_fails_the_task():
    record = Service()
    clock = SimpleNamespace(time=itertools.count().__next__)
    with pytest.raises(RehearsalFailed, match=r"'wrong'.* arguments"):
        run_through(handler("steps", "stamp", record=record, time=clock))
    assert record.calls == [0, 1]


def test_a_caught_error_is_stored_and_an_uncaught_one_is_not():
    live = Service(TimeoutError(), result=28)
    listed = Service(result=30)
    offer = Service(ConnectionError())
    run_through(handler("steps", "quote", live_price=live, list_price=listed, send_offer=offer))
    assert (len(live.calls), len(listed.calls), offer.calls) == (1, 1, [30, 30])


# -- frameworks.md --------------------------------------------------------------------------------


@dataclass
class Booking:
    bags: int = 0


@pytest.fixture
def framework():
    """Return the names that the examples take from PydanticAI. Its model calls each tool once."""
    pydantic_ai = pytest.importorskip("pydantic_ai")
    return SimpleNamespace(
        Agent=pydantic_ai.Agent,
        RunContext=pydantic_ai.RunContext,
        MeshDurability=pytest.importorskip("mesh.integrations.pydantic_ai").MeshDurability,
        model=pytest.importorskip("pydantic_ai.models.test").TestModel(),
    )


def test_a_tool_starts_again_after_its_question(framework, capsys):
    hold = Service()
    tools = [handler("frameworks", "book_seat", hold=hold)]
    agent = framework.Agent(framework.model, tools=tools, capabilities=[framework.MeshDurability()])

    async def book(_):
        await agent.run("Book a seat")

    run_through(book)
    assert (capsys.readouterr().out.split(), len(hold.calls)) == (["booking", "booking"], 1)


@pytest.mark.parametrize(("is_changed_first", "bags"), [(False, 1), (True, 2)])
def test_a_kept_attribute_is_changed_after_the_question(framework, is_changed_first, bags):
    code = example("frameworks", "def add_bag(")
    if is_changed_first:
        code = code.replace("run.deps.bags += 1", "pass")
        code = code.replace("    if await", "    await count_first(run.deps)\n    if await")
    has_begun = asyncio.Event()
    has_counted = asyncio.Event()

    async def count_first(booking):
        await has_begun.wait()
        booking.bags += 1
        has_counted.set()

    async def find_seat() -> None:
        has_begun.set()
        if is_changed_first:
            await has_counted.wait()

    names = {"Booking": Booking, "find_seat": find_seat, "count_first": count_first}
    agent = run(code, **vars(framework), **names).agent

    async def book(_):
        booking = Booking()
        await agent.run("Add a bag", deps=booking)
        return booking.bags

    assert run_through(book) == bags
