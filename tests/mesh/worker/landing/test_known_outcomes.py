"""No agent and no reviewer is paid for an outcome that is already known."""

import threading

import pytest

from cli.output import tasks
from mesh.core.errors import Precondition
from mesh.runs.outcomes import Outcome
from mesh.worker.agents.reviewing import ReviewWorkspace
from mesh.worker.landing.reverter import Reverter
from mesh.worker.protocols import Abort, Assignment
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full


LAND = 'touch made; git add made; git commit -qm Landed -m "Mesh-Task: $TASK"'


@pytest.fixture
def member(worker, origin):
    push_as_person(origin, "touch first")
    return worker(branch="main", check="true")


def finish(client, task, report):
    for call in report.records:
        client.call(call.operation, call.arguments)
    client.call("done", {"node": task, **report.done_arguments})


def review(member, nodes):
    """Approve the next delivery, and return the agent's prompt; None if no agent was needed."""
    reviewer = nodes.client("reviewer")
    check = reviewer.call("ready", {"checks": True, "claim": True, "runs_agent": True})
    workspace = ReviewWorkspace(member.clone, {}, threading.Event())
    try:
        checkout = workspace.prepare(Assignment(check, 1, reviewer))
    except Abort as abort:
        finish(reviewer, check["id"], abort.report)
        return None
    finish(reviewer, check["id"], checkout.finish(checkout.job.read("APPROVE: it is right.")))
    return checkout.job.prompt


def test_a_task_on_the_target_gets_no_run_and_no_review_and_is_not_checked(member, nodes, origin):
    nodes.client().call("gate_add", {"name": "read", "review": "Is it right?"})
    task = member.client.new("Landed")
    later = member.client.call("create", {"title": "Later", "after": [task]})["id"]
    sh(origin.parent / "person", f"{LAND}; git push -q", TASK=task)
    with pytest.raises(Abort) as skipped:
        member.begin(task)
    finish(member.client, task, skipped.value.report)
    assert review(member, nodes) is None
    member.land()
    assert member.client.call("show", {"node": task})["landing"]["status"] == "found"
    member.do(later, "test -e made")
    assert "No file changes" in review(member, nodes)


def test_a_trailer_in_an_agents_commit_spares_no_run_and_no_review(member, nodes, origin):
    nodes.client().call("gate_add", {"name": "read", "review": "Is it right?"})
    task = member.client.new("Task")
    side = f"git checkout -qb side; {LAND}; git checkout -q -; git merge -q --no-ff --no-edit side"
    sh(origin.parent / "person", f"{side}; git push -q", TASK=task)
    member.end(checkout := member.begin(task))
    assert "If its work is missing" in checkout.briefing
    assert review(member, nodes)


def test_a_task_whose_landing_was_reverted_waits_for_the_other_machine(member, origin):
    task = member.client.new("Task")
    sh(origin.parent / "person", f"{LAND}; git revert --no-edit HEAD; git push -q", TASK=task)
    with pytest.raises(Abort) as skipped:
        member.begin(task)
    assert skipped.value.report.outcome is Outcome.DEFERRED


@pytest.mark.full
@pytest.mark.parametrize("told", ["both", "after the landing", "its own run"])
def test_a_landing_from_elsewhere_is_flagged_unless_it_has_the_correction(worker, nodes, told):
    anna, ben = worker("one", "anna", branch="main"), worker("two", "ben", branch="main")
    task = anna.client.new("Task")

    def tell():
        nodes.client(node="ben").call("tell", {"to": task, "text": "Use tabs."})

    def flags(member):
        return [flag["code"] for flag in member.client.call("show", {"node": task})["flags"]]

    if told == "both":
        nodes.agree()
        tell()
    with nodes.cut_off("ben"):
        anna.do(task, "touch by-anna")
        if told == "its own run":
            tell()
            ben.do(task, "touch with-tabs")
        anna.land()
        if told == "after the landing":
            tell()
        if told != "its own run":
            with pytest.raises(Abort) as skipped:
                ben.begin(task)
            finish(ben.client, task, skipped.value.report)
        ben.land()
        assert flags(ben) == ["instructions_changed"]
    assert flags(anna) == flags(ben) == ([] if told == "both" else ["instructions_changed"])


def test_cancel_with_revert_takes_a_landing_back_for_good(member, nodes, origin):
    person, task = nodes.client(), member.client.new("Unwanted")
    with pytest.raises(Precondition, match="has not landed"):
        person.call("cancel", {"node": task, "revert": True})
    member.do(task, "touch made")
    member.land()
    first, again = (person.call("cancel", {"node": task, "revert": True}) for _ in range(2))
    assert first["revert"] == again["revert"] and first["revert"]["short"] in tasks.cancel(first)
    Reverter(member.lander).step(member.client)
    member.land()
    assert "made" not in sh(origin, "git ls-tree main")
    assert person.call("show", {"node": first["revert"]["id"]})["landing"]["status"] == "checked"
    assert (person.stage(task), person.call("ready", {})) == ("cancelled", [])


def test_an_empty_change_after_a_revert_is_reviewed_once(member, nodes):
    person, task = nodes.client(), member.client.new("Unwanted")
    member.do(task, "touch made")
    member.land()
    person.call("reopen", {"node": task, "revert": True, "reason": "Nobody needs it"})
    Reverter(member.lander).step(member.client)
    member.land()
    person.call("gate_add", {"name": "read", "review": "Is it right?"})
    member.do(task, "true")
    prompt = review(member, nodes)
    assert "earlier change was reverted" in prompt and "Nobody needs it" in prompt
    member.land()
    assert person.stage(task) == "done"
