"""A person's commits on a task's branch land, or the task is flagged."""

from __future__ import annotations

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.landing import sweeper
from tests.mesh.worker.git.projects import clone, sh

pytestmark = pytest.mark.full


FIX = "touch fix; git add fix; git commit -qm 'Mend the total'"


def check_out(origin, task):
    sh(person := clone(origin, "person"), f"git switch -q mesh/{task[:8]}-cart")
    return person


def flags(member, task):
    return [flag["message"] for flag in member.client.show(task)["flags"]]


def causes(member):
    return [it["code"] for it in member.client.call("report", {})["causes"] if it["needs_person"]]


def test_a_commit_after_the_delivery_is_flagged_and_lands_after_a_reopening(worker, origin):
    member = worker(branch="main")
    member.do(task := member.client.new("Cart"), "touch cart")
    commit = sh(check_out(origin, task), f"{FIX}; git push -q; git rev-parse --short HEAD")
    member.land()
    assert [commit in flag for flag in flags(member, task)] == [True]
    assert causes(member) == ["left_out"]
    member.client.call("reopen", {"node": task})
    member.do(task, "true")
    member.land()
    assert sh(origin, "git ls-tree --name-only main fix") == "fix"
    assert flags(member, task) == causes(member) == []


@pytest.mark.full
@pytest.mark.parametrize("when", ["amended", "during a run", "during the check", "after landing"])
def test_it_is_flagged_once_whenever_it_was_pushed(worker, origin, monkeypatch, when):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    push = f"git -C {origin.parent}/person push -qf"
    member = worker(branch="main", squash=True, check=push if "check" in when else None)
    task = member.client.new("Cart")
    member.do(task, "touch cart", Outcome.TASK_FAILED if "run" in when else Outcome.DONE)
    sh(check_out(origin, task), FIX + " --amend" * (when == "amended"))
    if when == "amended":
        sh(origin, push)
    elif when == "during a run":
        member.do(task, f"{push}; touch more")
    member.land()
    if when == "after landing":
        sh(member.clone, f"{push}; git fetch -q")
        member.landing.step(member.client)
    assert ["Mend the total" in flag for flag in flags(member, task)] == [True]
    member.client.call("comment", {"node": task, "text": "Not needed"})
    other = worker("two", branch="main")
    other.landing.step(other.client)
    assert causes(member) == []


def test_a_rival_run_that_builds_on_the_delivery_is_not_flagged(worker, nodes):
    member, rival = worker(branch="main"), worker("two", "bob", branch="main")
    member.do(task := member.client.new("Cart"), "touch cart")
    with nodes.cut_off("bob"):
        rival.client.call("landing_reject", {"node": task, "reason": "It conflicts."})
        rival.do(task, "touch more", Outcome.TASK_FAILED)
        member.land()
        assert flags(member, task)
    assert flags(member, task) == causes(member) == []


@pytest.mark.full
def test_a_failed_run_elsewhere_does_not_hide_a_persons_commit(worker, nodes, origin):
    member, rival = worker(branch="main"), worker("two", "bob", branch="main")
    task = member.client.new("Cart")
    with nodes.cut_off("bob"):
        rival.do(task, "touch theirs", Outcome.TASK_FAILED)
    member.do(task, "touch cart")
    sh(check_out(origin, task), f"{FIX} --amend; git push -qf")
    member.land()
    assert causes(member) == ["left_out"]


@pytest.mark.full
@pytest.mark.parametrize("outcome", [Outcome.DONE, Outcome.TASK_FAILED])
def test_the_commit_of_a_rival_run_is_not_flagged(worker, nodes, outcome):
    member, rival = worker(branch="main"), worker("two", "bob", branch="main")
    task = member.client.new("Cart")
    with nodes.cut_off("bob"):
        checkout = member.begin(task)
        rival.do(task, "touch theirs", outcome)
        sh(checkout.folder, "touch cart")
        member.end(checkout)
        member.land()
        assert flags(member, task)
    assert flags(member, task) == []
