"""A released node obeys a hard budget as an ordinary one, and the brake names its runs."""

import os
import threading

import pytest

from mesh.core.workers import job_session
from mesh.observe.processes import identity
from mesh.storage import Home
from mesh.worker.connection import Connection
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.mark.slow
def test_a_budget_stays_hard_beside_a_released_node(tmp_path):
    with mixed_mesh(tmp_path, "0.4.0") as (new, old):
        new.ok("create", "Shop", "--kind", "project")
        own, other = (new.ok("create", title, "--under", "/Shop")["id"] for title in "ab")
        new.ok("budget", "set", "/Shop", "--cost", "9", "--hard")
        new.ok("grant", old.ok("status")["node_id"], "--role", "executive")
        new.ok("claim", own)
        new.ok("usage", "record", own, "--output-tokens", "100000")
        new.ok("release", own)
        converge(new, old)
        assert old.ok("budget", "show")[0]["used"] == {"runs": 1, "tokens": 100_000, "cost_usd": 0}
        old.ok("budget", "set", "/Shop", "--runs", "5")
        old.ok("--session", job_session(1, identity(os.getpid())), "claim", other)
        converge(new, old)
        (budget,) = new.ok("budget", "show")
        assert budget["hard"] and budget["limits"] == {"runs": 5, "tokens": None, "cost_usd": 9}
        (going,) = new.ok("pause", "/Shop", "--now")["continuing"]
        assert (going["id"], going["reason"]) == (other, "older_worker")
        converge(new, old)
        assert old.ok("ready") == []
        old.ok("resume", "/Shop")
        old.ok("budget", "remove", "/Shop")
        converge(new, old)
        assert [task["id"] for task in new.ok("ready")] == [own]
        assert "hard" not in new.ok("budget", "set", "/Shop", "--runs", "5")


def test_a_released_node_ignores_a_rate_but_its_starts_count(tmp_path):
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        new.ok("create", "Shop", "--kind", "project")
        for title in "abc":
            new.ok("create", title, "--under", "/Shop")
        new.ok("budget", "rate", "/Shop", "1/1h")
        converge(new, old)
        assert old.ok("budget", "show") == []
        assert [old.ok("ready", "--claim")["title"] for _ in range(2)] == ["a", "b"]
        converge(new, old)
        assert new.ok("show", "/Shop")["rates"][0]["used"] == 2
        assert new.ok("ready") == []
        new.ok("budget", "rate", "/Shop", "3/1h")
        assert new.ok("ready", "--claim")["title"] == "c"


@pytest.mark.slow
def test_a_released_node_meters_a_worker_that_sends_its_requests(tmp_path):
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        task = new.ok("create", "Login")["id"]
        new.ok("budget", "set", "/", "--cost", "2", "--per-task", "0.5", "--hard")
        converge(new, old)
        process = identity(os.getpid())
        session = job_session(1, process)
        worker = Connection(Home(old.home), process, session, threading.Event(), print, print)
        assert worker.call("worker_claim", {})["task"]["id"] == task

        def usage(tokens):
            spent = [["unknown", {"output_tokens": tokens}]]
            return {"node": task, "attempt": 1, "output_tokens": tokens, "spent": spent}

        assert not worker.call_once("worker_meter", usage(50_000))["stop"], "it ignores --per-task"
        assert worker.call_once("worker_meter", usage(100_000))["stop"]
        worker.call("usage_record", usage(200_000))
        converge(new, old)
        assert new.ok("budget", "show")[0]["estimated_cost_usd"] == 6
