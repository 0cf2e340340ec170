"""The guide "Stream a reply": its commands, and its recipe for a stop on each failing path."""

import asyncio
import re
import sys
import threading
from types import SimpleNamespace

import pytest

from mesh.testing import Cluster
from tests import manual
from tests.mesh.api.sdk.streams import Page
from tests.transcripts import follow

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
PAGE = manual.page("guides/stream-a-reply.md")


@pytest.mark.slow
def test_the_guide_prints_what_it_shows(tmp_path):
    pytest.importorskip("uvicorn")
    follow(PAGE, tmp_path)


class Model:
    """Says ten words, one a second. It hangs or breaks off after the second if it is told to."""

    def __init__(self):
        self.requests = []
        self.open = 0

    async def __call__(self, question):
        self.requests.append(question)
        self.open += 1
        try:
            for number in range(10):
                await asyncio.sleep(3_600 if (question, number) == ("hang", 2) else 1)
                if (question, number) == ("break", 2) and self.requests.count(question) == 1:
                    raise ConnectionError
                yield f"{question}{number} "
        finally:
            self.open -= 1


@pytest.fixture
def chat(monkeypatch):
    model = Model()
    monkeypatch.setitem(sys.modules, "chat", SimpleNamespace(model=model))
    exec(re.search(r"(?s)# stoppable\.py\n(.*?)```", PAGE)[1], recipe := {})
    with Cluster(["web", "worker"], virtual=True) as cluster, cluster.connect("web") as m:
        task = recipe["chat"].submit(m, None)
        cluster.start("worker", recipe["app"].serve)
        page = Page()
        reader = threading.Thread(target=page.read, args=[m, task])
        reader.start()

        def say(message, pause_s):
            m.send(task, message)
            cluster.sleep(pause_s)

        def end():
            """Return the stored replies, which must be what the page shows."""
            say("bye", 0)
            reader.join()
            shown = m.show(task)
            assert (shown.stage, shown["flags"], model.open) == ("done", [], 0)
            steps = (it for it in shown["steps"] if it["name"].startswith("reply"))
            replies = [it["result_preview"].strip('"') for it in steps]
            assert page.text == "".join(replies)
            return [len(it.split()) for it in replies]

        yield SimpleNamespace(cluster=cluster, model=model, say=say, end=end)


def test_a_stop_keeps_the_text_so_far_and_a_late_one_does_nothing(chat):
    chat.say("a", 3.5)
    chat.say("stop", 0.05)
    assert chat.model.open == 0
    chat.say("b", 30)
    chat.say("stop", 1)

    assert chat.end() == [3, 10]
    assert chat.model.requests == ["a", "b"]


def test_a_question_may_be_repeated(chat):
    chat.say("a", 30)
    chat.say("a", 30)

    assert chat.end() == [10, 10]


def test_a_stop_ends_a_request_that_hangs(chat):
    chat.say("hang", 20)
    chat.say("stop", 0.05)

    assert chat.model.open == 0
    assert chat.end() == [2]


def test_a_reply_that_breaks_off_is_replaced_and_loses_no_message(chat):
    chat.say("break", 60)
    chat.say("b", 30)

    assert chat.end() == [10, 10]
    assert chat.model.requests == ["break", "break", "b"]


@pytest.mark.slow
def test_a_stop_that_comes_while_the_worker_is_dead_ends_the_next_try(chat):
    chat.say("a", 3.5)
    chat.cluster.kill("worker")
    chat.model.open = 0  # A killed program cleans nothing up.
    chat.say("stop", 1)
    chat.cluster.restart("worker")
    chat.cluster.sleep(30)

    assert chat.end() == [0]


@pytest.mark.slow
def test_a_deployment_does_not_cut_a_reply_short(chat):
    chat.say("a", 3.5)
    chat.cluster.stop("worker")
    chat.cluster.restart("worker")
    chat.cluster.sleep(30)

    assert chat.end() == [10]
