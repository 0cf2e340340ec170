"""A newcomer's mistakes and waits each get a message that names the next step."""

import gc

import pytest

import mesh
from mesh.api.sdk import results

pytestmark = pytest.mark.integration


def test_wrong_calls_name_the_right_one(m, jobs, node_home):
    m.create("x", under=jobs, key="k", input={"text": 1})
    for error, advice, call in (
        (mesh.NotFound, "budget_set", lambda: m.ask("budget set")),
        (mesh.NotFound, "budget_show", lambda: m.ask("budget")),
        (mesh.UsageError, "/1m", lambda: m.set_rate(jobs, 10)),
        (mesh.UsageError, "serve", lambda: m.map(len, ["a"])),
        (mesh.Conflict, "new key", lambda: m.create("x", under=jobs, key="k", input=2)),
        (mesh.Conflict, "connect", mesh.init(home=node_home, listen=[], mdns=False).__enter__),
        (AttributeError, "with", lambda: mesh.init(home=node_home).create("x")),
        (KeyError, "task.input", lambda: next(m.work(under=jobs))["text"]),
    ):
        with pytest.raises(error, match=advice):
            call()


def test_a_map_that_is_never_iterated_warns(m, jobs, caplog):
    list(m.map(iter(()), under=jobs))
    m.map([1], under=jobs)
    gc.collect()
    assert len(caplog.records) == 1


def test_a_wait_for_a_budget_is_explained_once(m, jobs, caplog, monkeypatch):
    monkeypatch.setattr(results, "WAIT_S", 0.05)
    m.set_budget(jobs, runs=0)
    task = m.create("x", under=jobs)
    caplog.clear()
    with pytest.raises(mesh.Unavailable, match="Jobs"):
        m.result(task, timeout_s=0.5)
    assert m.ready(under=jobs) == []
    assert ["budget" in message for message in caplog.messages] == [True, True]


def test_a_timeout_names_the_last_failure(m, jobs):
    with m.claim(m.create("x", under=jobs)) as task:
        raise ZeroDivisionError
    m.update(task, set={"not_before": "2999-01-01"})
    with pytest.raises(mesh.Unavailable, match="ZeroDivisionError"):
        m.result(task, timeout_s=0)
