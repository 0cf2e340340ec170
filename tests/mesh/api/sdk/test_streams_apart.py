"""Streams between nodes in virtual time: hubs, kills, splits and prunings."""

import threading
import time

import pytest

from mesh.testing import Cluster
from tests.mesh.api.sdk.streams import Page, generate

pytestmark = [pytest.mark.full, pytest.mark.integration]


def chat(task):
    text, turns = task.input
    for _ in range(min(2, turns)):
        task.receive(name="turn")
        text += task.step("reply", generate, task, 10, 0.5)
        task.emit({"end": True})
    return task.restart([text, turns - 2]) if turns > 2 else text


def serve(m):
    m.serve(chat, under="/Chats", replay=True, jobs=50)


def new_chat(m, turns):
    task = m.create("Chat", under=m.create("Chats", kind="swarm", key="chats"), input=["", turns])
    for turn in range(turns):
        m.send(task, turn)
    return task


def follow(m, task):
    page = Page()
    reader = threading.Thread(target=page.read, args=[m, task])
    reader.start()
    return page, reader


def until(condition):
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_a_token_crosses_a_hub_within_milliseconds_of_the_links_delay():
    def ticking(task):
        for _ in range(40):
            task.emit(time.monotonic())
            time.sleep(0.021)

    with Cluster(["reader", "hub", "writer"], virtual=True) as cluster:
        cluster.unlink("reader", "writer")
        cluster.link("hub", ["reader", "writer"], delay="2ms")
        with cluster.connect("reader") as m:
            task = m.create("Chat")
            cluster.start(
                "writer", lambda m: m.serve(lambda it: it.step("tick", ticking, it), under="/")
            )
            delays = sorted(time.monotonic() - it.value for it in m.stream(task))

    assert len(delays) == 40
    assert delays[20] < 0.004 + 0.003


@pytest.mark.parametrize("has_hub", [False, True])
def test_a_reader_ends_with_the_stored_text_after_a_machine_has_died(has_hub):
    with Cluster(["reader", "first", "second"], virtual=True) as cluster:
        if has_hub:
            cluster.unlink("reader", "first")
        with cluster.connect("reader") as m:
            task = new_chat(m, 3)
            cluster.converge()
            cluster.start("first", serve)
            page, reader = follow(m, task)
            until(lambda: len(page.values) >= 14)
            cluster.kill("first")
            cluster.start("second", serve)
            reader.join()
            late = Page().read(m, task)

            assert page.text == late.text == m.result(task)
            assert page.values.count({"end": True}) == 3
            assert page.withdrawn
            assert page.kinds["gap"] == 0 < late.kinds["gap"]


@pytest.mark.slow
def test_a_cursor_works_on_another_node():
    with Cluster(["a", "b", "writer"], virtual=True) as cluster, cluster.connect("a") as a:
        task = new_chat(a, 3)
        cluster.converge()
        cluster.start("writer", serve)
        page = Page()
        with cluster.connect("b") as b:
            for m in [a, b] * 16:
                page.take(next(m.stream(task, after=page.cursor)))
        assert page.read(a, task).text == a.result(task)
        assert page.kinds == {"value": 33}


@pytest.mark.parametrize("turns", [2, 4])
@pytest.mark.slow
def test_after_a_split_both_sides_end_with_the_text_that_has_won(turns):
    with (
        Cluster(["a", "b"], virtual=True) as cluster,
        cluster.connect("a") as a,
        cluster.connect("b") as b,
    ):
        task = a.create("Chat", under=a.create("Chats", kind="swarm"), input=["", turns])
        a.send(task, "first")
        cluster.converge()
        cluster.partition("a", "b")
        cluster.start(["a", "b"], serve)
        pages, readers = zip(*(follow(m, task) for m in (a, b)), strict=True)
        until(lambda: all(len(page.values) == 11 for page in pages))
        assert pages[0].text != pages[1].text
        cluster.sleep("5s")
        cluster.heal()
        cluster.converge()
        for turn in range(1, turns):
            a.send(task, turn)
        for reader in readers:
            reader.join()

        assert pages[0].text == pages[1].text == a.result(task)
        assert [page.values.count({"end": True}) for page in pages] == [turns, turns]


@pytest.mark.slow
def test_a_pruned_part_is_a_gap_and_its_file_is_gone():
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Chat", under=m.create("Chats", kind="swarm"), input=["", 11])
        cluster.start("a", serve)
        for turn in range(10):
            m.send(task, turn)
        cluster.sleep("2m")
        files = len(list(cluster.home("a").glob("attempts/*/*.out")))
        m.ask("prune", older_than="10s", yes=True)
        cluster.sleep("1m")
        m.send(task, "last")

        page = Page().read(m, task)

        assert page.kinds["gap"] > 0
        assert m.result(task).endswith(page.text[-100:])
        assert len(list(cluster.home("a").glob("attempts/*/*.out"))) < files


@pytest.mark.slow
def test_a_stream_ends_when_its_task_expires():
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        assert list(m.stream(m.create("Chat", set={"expires_after": "1m"}))) == []


def test_a_reader_that_has_gone_costs_nothing():
    with Cluster(["reader", "writer"], virtual=True) as cluster, cluster.connect("reader") as m:
        tasks = [new_chat(m, 2) for _ in range(3)]
        cluster.start("writer", serve)
        streams = [m.stream(task) for task in tasks]
        for stream in streams:
            next(stream)
        reading, writing = (cluster._nodes[name].output for name in cluster.names)
        (session,) = writing.server._sessions.values()
        assert len(session.watches) == 3

        streams[0].close()
        cluster.sleep("2s")
        assert len(session.watches) == 2
        del stream, streams
        cluster.sleep("2s")
        answers = session.answers
        cluster.sleep("3s")

        assert (reading._sessions, session.answers) == ({}, answers)
