"""A worker hears that another machine has its task, just as the command ends."""

from __future__ import annotations

import threading

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.execution import Execution
from mesh.worker.process import SupervisedProcess
from tests.mesh.features.landing.proposals import nodes
from tests.mesh.worker.steered import site

__all__ = ["nodes", "site"]
pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("has_ended", "outcome", "alternates"), [(True, Outcome.DONE, 1), (False, Outcome.LOST, 0)]
)
def test_the_result_is_kept_unless_the_command_was_terminated(
    site, monkeypatch, has_ended, outcome, alternates
):
    heard, wait, on_status = threading.Event(), SupervisedProcess.wait, Execution._on_status

    def hear(execution, status):
        on_status(execution, status)
        if status["state"] == "superseded":
            heard.set()

    def wait_past_the_news(process):
        assert heard.wait(60)
        if has_ended:
            site.end(1)
            while not wait(process):
                pass
        return wait(process)

    monkeypatch.setattr(Execution, "_on_status", hear)
    monkeypatch.setattr(SupervisedProcess, "wait", wait_past_the_news)
    site.nodes.client(node="ben")
    with site.nodes.cut_off("ben"):
        run = site.start(is_plain=True, has_git=False)
        site.prompt(1)
        site.nodes.client(node="ben").call("done", {"node": site.task, "result": "first"})
    site.await_watch()
    assert run.result(60) is outcome
    shown = site.ana.show(site.task)
    assert shown["result"]["text"] == "first" and len(shown["alternates"]) == alternates
