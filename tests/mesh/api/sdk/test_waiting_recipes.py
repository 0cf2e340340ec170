"""The recipes of the page on waiting, as written, against a fake provider."""

import re
import shlex
import sys
import time

import pytest

from mesh.testing import Cluster, rehearsals
from tests.mesh.api.sdk.pages import with_cases
from tests.mesh.api.sdk.streams import Page

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]
PAGE = with_cases("waiting")


class Shop:
    """Records each call of any function, with its arguments."""

    def __init__(self):
        self.calls = []

    def __getattr__(self, name):
        if name.startswith("_"):
            raise AttributeError(name)
        return lambda *arguments, **more: self.calls.append((name, *arguments, *more.values()))

    def of(self, name):
        return [arguments for called, *arguments in self.calls if called == name]


@pytest.fixture
def shop(monkeypatch):
    monkeypatch.setitem(sys.modules, "shop", fake := Shop())
    return fake


@pytest.fixture
def cluster():
    with Cluster(["a"], virtual=True, seed=1) as running:
        yield running


@pytest.fixture
def m(cluster):
    with cluster.connect("a") as session:
        yield session


def recipe(name, **names):
    [code] = (it for it in re.findall(r"(?s)```python\n(.*?)```", PAGE) if f"def {name}(" in it)
    exec(code, names)
    return names[name]


def serve(cluster, handler):
    cluster.start("a", lambda m: m.serve(handler, under="/", replay=True, renew_retries=True))


@pytest.mark.parametrize(("messages", "result"), [([], "charged"), (["cancel"], "cancelled")])
def test_a_trial_is_charged_unless_it_is_cancelled(shop, messages, result):
    for rehearsal in rehearsals(recipe("trial"), input="Ana", messages=messages):
        shop.calls.clear()
        assert rehearsal.run() == result
        assert (len(shop.of("send_tips")), len(shop.of("charge"))) == (1, int(not messages))


def test_a_chat_streams_each_reply_and_goes_on_after_a_kill(cluster, m, shop):
    def stream_reply(history):
        lengths.append(len(history))
        yield "re: "
        time.sleep(5 if len(lengths) == 21 else 0)
        yield history[-1]

    lengths = []
    shop.stream_reply = stream_reply
    task = m.create("Chat")
    for turn in range(22):
        m.send(task, f"question {turn}")
    serve(cluster, recipe("chat"))
    cluster.sleep(3)
    cluster.kill("a")
    cluster.restart("a")
    cluster.sleep("8d", leap=True)
    with cluster.connect("a") as again:
        assert again.result(task, timeout_s=0) == "22 turns"
        text = Page().read(again, task).text
    assert text == "".join(f"re: question {turn}" for turn in range(22))
    assert lengths[19:] == [39, 11, 11, 13]


@pytest.mark.parametrize("is_worker_away", [False, True])
def test_a_subscription_charges_each_month_until_it_is_cancelled(cluster, m, shop, is_worker_away):
    handler = recipe("subscription")
    task = m.create("Ana", input=["Ana", 0])

    def run_ready():
        while m.show(task).stage == "ready":
            with next(iter(m.work(replay=True, renew_retries=True))) as claimed:
                claimed.result = handler(claimed)

    for days in (30, 30, 31 if is_worker_away else 10):
        run_ready()
        cluster.sleep(f"{days}d", leap=True)
        cluster.sleep(1)
    m.send(task, "cancel")
    run_ready()
    assert (m.result(task, timeout_s=0), m.show(task)["flags"]) == ("3 months", [])
    assert shop.of("charge") == [["Ana", f"{task.id} {month}"] for month in range(3)]


def test_a_cancelled_trip_is_undone_once(cluster, m, shop):
    [command] = re.findall(r"(?m)^mesh trigger add .*", PAGE)
    _, _, _, kind, condition, *options = shlex.split(command)
    given = dict(zip(options[::2], options[1::2], strict=True))
    swarm = m.create("Trips", kind="swarm")
    m.ask(
        "trigger_add", type=kind, when=condition, under=given["--under"],
        create=given["--create"], set=[given["--set"].split("=")],
    )  # fmt: skip
    cancelled, kept = (m.create(city, under=swarm, input=city) for city in ("Rome", "Oslo"))
    serve(cluster, recipe("trip"))
    cluster.sleep("1d", leap=True)
    m.cancel(cancelled)
    cluster.sleep("15d", leap=True)
    assert sorted(shop.of("book")) == [["Oslo", kept.id], ["Rome", cancelled.id]]
    assert (shop.of("cancel_booking"), shop.of("send_tickets")) == ([[cancelled.id]], [["Oslo"]])


def test_a_file_reaches_a_later_run():
    translate = recipe("translate", download=str.encode)
    assert next(rehearsals(translate, input="a book")).run() == 6
