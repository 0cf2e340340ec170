"""A worker passes corrections on: attempts of a shell script, against nodes in this process."""

from __future__ import annotations

from functools import partial

import psutil
import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.git.attempts.checkout import GitCheckout
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.steering import TURNS_MAX
from tests.mesh.features.landing.proposals import (
    alerted,
    comment,
    edit,
    nodes,
    states,
    tell,
)
from tests.mesh.worker.steered import site

__all__ = ["nodes", "site"]
pytestmark = pytest.mark.integration


def test_corrections_during_a_turn_arrive_together_in_order_and_once(site):
    ana, task = site.ana, site.task
    ana.call("tell", {"to": task, "text": "Be quick"})
    run = site.start()
    assert "Be quick" in site.prompt(1)
    ana.call("comment", {"node": task, "text": "Stop: $wrong `approach`"})
    ana.call("update", {"node": task, "set": [["description", "In memory"]]})
    edit(ana, task)
    ana.call("tell", {"to": task, "text": "Keep the API"})
    site.end(1)
    prompt = site.prompt(2)
    said = ("Be quick", "Stop: $wrong `approach`", "Use Redis", "Keep the API")
    assert [prompt.count(text) for text in said] == [1] * 4 and "In memory" not in prompt
    assert sorted(said, key=prompt.index) == list(said)
    assert states(ana, task) == ["seen"] * 5
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(ana)
    assert ana.show(task)["summary"].startswith("turn 2")


def test_now_ends_the_turn_and_its_children_and_brings_what_was_queued(site):
    run = site.start()
    site.prompt(1)
    site.await_watch()
    site.ana.call("tell", {"to": site.task, "text": "Keep the API"})
    tell(site.ana, site.task, now=True)
    site.await_watch()
    assert all(text in site.prompt(2) for text in ("interrupted", "Keep the API", "Use Redis"))
    child = int((site.turns / "child-1").read_text())
    assert not psutil.pid_exists(child) or psutil.Process(child).status() == "zombie"
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and len(site.ana.show(site.task)["attempts"]) == 1


def test_after_three_further_turns_the_work_lands_flagged(site):
    run = site.start()
    for turn in range(1, TURNS_MAX + 2):
        site.prompt(turn)
        assert tell(site.ana, site.task) == ("next_turn" if turn <= TURNS_MAX else "flagged")
        site.end(turn)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 4 and alerted(site.ana) == {site.task}
    assert states(site.ana, site.task) == [*["seen"] * 3, "missed"]


def test_a_failed_further_turn_does_not_deliver_the_earlier_work(site):
    run = site.start()
    site.prompt(1)
    comment(site.ana, site.task)
    site.end(1)
    site.end(2, code=1)
    assert run.result(60) is Outcome.TASK_FAILED


def test_corrections_during_the_set_up_and_the_commit_are_not_missed(site, monkeypatch):
    def after(cls, name, action):
        original = getattr(cls, name)

        def wrapper(*arguments):
            result = original(*arguments)
            monkeypatch.setattr(cls, name, original)
            action(site.ana, site.task)
            return result

        monkeypatch.setattr(cls, name, wrapper)

    after(GitWorkspace, "prepare", edit)
    after(GitCheckout, "finish", lambda ana, task: ana.call("tell", {"to": task, "text": "Late"}))
    run = site.start()
    assert "Use Redis" in site.prompt(1)
    site.end(1)
    assert run.result(60) is Outcome.DEFERRED
    run = site.start()
    assert "Late" in site.prompt(2) and "turn 1" in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)


def test_untrusted_text_neither_interrupts_nor_reaches_the_agent(site):
    ben, run = site.nodes.client("@ben", "ben"), site.start(trust=("me",))
    site.prompt(1)
    site.nodes.agree()
    for change in (comment, edit, partial(tell, now=True)):
        change(ben, site.task)
    site.nodes.agree()
    site.await_watch()
    site.ana.call("tell", {"to": site.task, "text": "Keep the API"})
    site.end(1)
    assert "Keep the API" in site.prompt(2)
    assert "Redis" not in site.prompt(2) and "interrupted" not in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE


def test_a_plain_command_is_not_interrupted_but_its_delivery_returns(site):
    run = site.start(is_plain=True)
    site.prompt(1)
    assert tell(site.ana, site.task, now=True) == "unknown"
    site.await_watch()
    site.end(1)
    assert run.result(60) is Outcome.DONE
    site.git.land()
    run = site.start(is_plain=True)
    assert "Use Redis" in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)


def test_messages_to_its_goal_reach_an_agent_once_and_interrupt_it(site):
    goal = site.ana.new("Speed", breakdown=True)
    site.task = site.ana.new("Prices", under=goal)
    site.ana.call("tell", {"to": goal, "text": "Be quick"})
    run = site.start()
    assert site.prompt(1).count("Be quick") == 1
    site.await_watch()
    tell(site.ana, goal, now=True)
    site.await_watch()
    assert site.prompt(2).count("Use Redis") == 1
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)
