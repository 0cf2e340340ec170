"""An idle job claims a new task in the commit of its creation, and nothing else changes."""

import sqlite3
from contextlib import contextmanager
from itertools import islice

import pytest

import mesh
from mesh.core.records import PutEntry
from mesh.storage.sqlite import SqliteStore
from mesh.testing import Cluster

pytestmark = [pytest.mark.integration, pytest.mark.full]


@contextmanager
def serving(nodes=1):
    """Yield a cluster whose first node has idle jobs, a session there, and the handler's inputs."""
    calls = []

    def handle(task):
        calls.append(task.input)
        return task.input

    with Cluster(nodes, virtual=True) as cluster, cluster.connect("node-1") as m:
        cluster.start("node-1", lambda own: own.serve(handle, under="/", jobs=2))
        assert m.result(m.create("Warm-up", input=0)) == 0
        cluster.sleep(12)
        calls.clear()
        yield cluster, m, calls


def test_a_single_task_takes_two_commits(monkeypatch):
    commit, entries = SqliteStore.commit, []

    def counted(store, records):
        entries.append(sum(isinstance(it, PutEntry) for it in records))
        return commit(store, records)

    with serving() as (cluster, m, calls):
        monkeypatch.setattr(SqliteStore, "commit", counted)
        for number in range(1, 6):
            assert m.result(m.create("Task", input=number)) == number
            cluster.sleep(0.3)
        assert calls == [1, 2, 3, 4, 5]
        assert sum(map(bool, entries)) == 10


def test_a_peer_gets_the_same_state_and_each_event():
    types = ["node.created", "task.claimed", "task.completed"]
    with serving(2) as (cluster, m, calls), cluster.connect("node-2") as peer:
        with m.events(types=types) as own, peer.events(types=types) as theirs:
            task = m.create("Task", input=1)
            for events in (own, theirs):
                seen = (event.type for event in events if event["node"] == task.id)
                assert list(islice(seen, 3)) == types
        cluster.converge()
        assert (peer.result(task), calls) == (1, [1])


def test_a_task_that_may_not_start_yet_is_left():
    with serving() as (cluster, m, calls):
        held = m.create("Held", kind="swarm")
        m.ask("pause", node=held.id)
        first = m.create("First", under=held, input=1)
        second = m.create("Second", input=2, after=[first])
        cluster.sleep(5)
        assert calls == []
        m.ask("resume", node=held.id)
        assert m.result(second, timeout_s=60) == 2
        assert calls == [1, 2]


def test_an_exclusive_task_is_claimed_after_its_commit():
    with serving() as (_, m, calls):
        m.ask("voters_add", who="node-1")
        swarm = m.create("Payments", kind="swarm", set={"exclusive": "always"})
        assert m.result(m.create("Pay", under=swarm, input=1), timeout_s=60) == 1
        assert calls == [1]


def test_a_task_whose_commit_fails_does_not_run(monkeypatch):
    commit = SqliteStore.commit

    def failing(*_):
        monkeypatch.setattr(SqliteStore, "commit", commit)
        raise sqlite3.OperationalError("disk I/O error")

    with serving() as (cluster, m, calls):
        monkeypatch.setattr(SqliteStore, "commit", failing)
        with pytest.raises(mesh.MeshError):
            m.create("Lost", input=1)
        cluster.sleep(5)
        assert m.result(m.create("Next", input=2), timeout_s=60) == 2
        assert calls == [2]
