"""`mesh reopen --revert` takes a landed change back through the queue."""

from __future__ import annotations

import pytest

from cli.output import query
from mesh.core.errors import Denied, Precondition
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.runs.outcomes import Outcome
from mesh.worker.protocols import Abort
from tests.mesh.worker.git.projects import clone, landed_titles, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]
TWO_COMMITS = "echo a > a; git add a; git commit -qm first; echo a >> shared"
WORKER = job_session(1, Process(1, "1"))


def files(origin):
    return sh(origin, "git ls-tree -r --name-only main").split()[1:]


def step(worker):
    worker.landing.step(worker.client)


def landed(worker, title="Add a", script=TWO_COMMITS, **fields):
    task = worker.client.new(title, **fields)
    worker.do(task, script)
    step(worker)
    return task


def revert(worker, task, **more):
    return worker.client.nodes.client().call("reopen", {"node": task, "revert": True, **more})


def offered(worker, **task_filter):
    ready = worker.client.nodes.client(WORKER).call("ready", task_filter)
    return [task["title"] for task in ready]


def push(origin, script):
    sh(clone(origin, "person"), f"{script}; git push -qf origin HEAD:main")


@pytest.mark.parametrize("squash", [False, True])
def test_a_change_is_taken_back_and_lands_again(worker, origin, squash):
    """sublime_merge 409: a merge needs its first parent. GitLab 545759: it must land again."""
    one, two = (worker(name, branch="main", check="true", squash=squash) for name in ("one", "two"))
    task = landed(one, 'Add "a"\nMesh-Task: x')
    landed(one, "Add b", "echo b > b")
    undo = revert(one, task, reason="Wrong\nMesh-Task: y")["revert"]["id"]
    assert (one.client.stage(task), offered(one, repairs=True)) == ("waiting", [])
    assert one.client.show(undo)["wait"]["code"] == "revert"
    step(two)
    assert files(origin) == ["b", "shared"] and sh(origin, "git show main:shared") == "start"
    assert one.client.show(undo)["landing"]["status"] == "checked"
    report = one.client.call("report", {})
    assert [(it["id"], it["revert"]["id"]) for it in report["reverted"]] == [(task, undo)]
    assert f"by {undo[:8]}; now ready" in query.report(report)
    message = sh(origin, "git log -1 --format=%B main")
    assert "The reason: Wrong" in message and message.count("\nMesh-Task:") == 1
    assert not one.client.call("list", {"under": undo, "where": "status=active"})

    checkout = one.begin(task)
    assert not (checkout.folder / "a").exists()
    sh(checkout.folder, checkout.briefing.split("`")[1])
    one.end(checkout)
    step(one)
    assert files(origin) == ["a", "b", "shared"] and one.client.stage(task) == "done"

    assert revert(one, task)["revert"]["id"] != undo
    step(one)
    assert files(origin) == ["b", "shared"]


def test_merging_the_old_commits_again_is_not_taken_for_done(worker, origin):
    one = worker(branch="main")
    task = landed(one)
    old = one.client.call("diff", {"node": task})["commit"]
    revert(one, task)
    step(one)
    for stage in ("ready", "done"):
        one.do(task, f"git merge {old}")
        step(one)
        assert one.client.stage(task) == stage


def test_a_conflict_goes_to_an_agent_and_dependants_are_named(worker, origin):
    one = worker(branch="main")
    task = landed(one)
    second = landed(one, "Extend a", "echo more >> shared", after=[task])
    landed(one, "Third", "touch c", after=[second])
    one.client.new("Not begun", after=[task])
    asked = revert(one, task)
    assert [it["title"] for it in asked["dependants"]] == ["Extend a", "Third"]
    step(one)
    undo = asked["revert"]["id"]
    assert (offered(one), offered(one, repairs=True)) == ([], ['Revert "Add a"'])
    assert one.client.show(undo)["wait"]["code"] == "revert_returned"
    checkout = one.begin(undo)
    assert checkout.conflicts == ["shared"] and "Extend a" in checkout.briefing
    sh(checkout.folder, "printf 'start\\nmore\\n' > shared")
    one.end(checkout)
    step(one)
    assert files(origin) == ["c", "shared"] and offered(one) == ["Add a"]


def test_a_returned_revert_never_starts_without_its_commit(worker, origin):
    one, two = (worker(name, branch="main") for name in ("one", "two"))
    task = landed(one)
    landed(one, "Extend a", "echo more >> shared", after=[task])
    step(two)
    undo = revert(one, task)["revert"]["id"]
    step(one)
    sh(one.clone, "mv ../origin.git ../away")
    with pytest.raises(Abort) as refusal:
        two.begin(undo)
    assert refusal.value.report.outcome is Outcome.DEFERRED
    two.client.call("release", {"node": undo})

    sh(one.clone, "mv ../away ../origin.git")
    sh(origin, "git branch -D $(git branch --list 'mesh/*')")
    checkout = two.begin(undo)
    assert checkout.conflicts == ["shared"] and not (checkout.folder / "a").exists()
    sh(checkout.folder, "printf 'start\nmore\n' > shared")
    two.end(checkout)
    step(one)
    assert files(origin) == ["shared"] and offered(one) == ["Add a"]


@pytest.mark.parametrize("order", [1, -1])
def test_a_stack_is_reverted_from_its_top(worker, origin, order):
    """pytorch/test-infra 6115: the lower change was reverted first, and conflicted."""
    one = worker(branch="main")
    lower = landed(one)
    upper = landed(one, "Extend a", "echo more >> a", after=[lower])
    for task in [lower, upper][::order]:
        revert(one, task)
    step(one)
    assert landed_titles(origin)[2:] == ['Revert "Extend a"', 'Revert "Add a"']
    assert files(origin) == ["shared"]


def test_a_delivered_dependant_waits_until_the_task_has_landed_again(worker, origin):
    one = worker(branch="main")
    task = landed(one)
    dependant = one.client.new("Use a", after=[task])
    one.do(dependant, "touch b")
    revert(one, task)
    step(one)
    assert files(origin) == ["shared"] and task[:8] in one.client.show(dependant)["wait"]["message"]
    one.do(task, "touch better")
    step(one)
    assert files(origin) == ["b", "better", "shared"]


def test_a_task_is_not_stacked_on_its_revert(worker):
    one = worker(branch="main", check="true")
    undo = revert(one, landed(one))["revert"]["id"]
    step(worker("unable", branch="main"))
    assert one.client.stage(undo) == "landing"
    assert one.client.call("ready", {"claim": True, "stack": "main"}) is None


def test_a_revert_that_breaks_the_check_does_not_land(worker, origin):
    """pytorch/test-infra 4845: a revert broke the work that had been built on it."""
    one = worker(branch="main", check="test ! -e b || test -e a")
    task = landed(one)
    landed(one, "Use a", "touch b")
    undo = revert(one, task)["revert"]["id"]
    step(one)
    assert "a" in files(origin) and "exited with 1" in str(one.client.show(undo))


@pytest.mark.parametrize("guard", ["above", "own", "filter", "protect"])
def test_gates_and_protected_files_hold_a_revert(worker, origin, guard):
    one = worker(branch="main", protect=("a",) * (guard == "protect"))
    person = one.client.nodes.client()
    task = person.new("Add a", label=["risky"])
    place = {"above": {}, "own": {"on": task}, "filter": {"where": "labels=risky"}}
    if guard in place:
        person.call("gate_add", {"name": "eyes", "human": True, **place[guard]})
    one.do(task, TWO_COMMITS)
    for before in (["shared"], ["a", "shared"]):
        item = revert(one, task)["revert"]["id"] if "a" in before else task
        step(one)
        assert (person.stage(item), files(origin)) == ("review", before)
        assert "a/a" in person.call("diff", {"node": item})["patch"]
        person.call("review", {"node": item, "approve": True})
        step(one)
    assert files(origin) == ["shared"]


def test_a_member_cannot_shed_a_gate_by_reverting(worker):
    one, member = worker(branch="main"), worker("two", "ben", branch="main").client
    task = landed(one)
    one.client.call("gate_add", {"name": "eyes", "human": True, "on": task})
    one.client.nodes.agree()
    with pytest.raises(Denied):
        member.call("reopen", {"node": task, "revert": True})
    assert member.stage(task) == "done"


def test_a_plan_that_forbids_it_asks_a_person(worker, origin):
    one = worker(branch="main")
    task = landed(one)
    one.client.nodes.client().call("plan_add", {"phase": ["docs: docs/**"]})
    undo = revert(one, task)["revert"]["id"]
    step(one)
    assert one.client.stage(undo) == "needs_answer" and "a" in files(origin)


def test_only_landed_work_is_reverted_and_only_once(worker, origin):
    one = worker(branch="main")
    failed = one.client.new("Failed")
    one.do(failed, "touch x", Outcome.TASK_FAILED)
    for other in (failed, landed(one, "Empty", "true")):
        with pytest.raises(Precondition):
            revert(one, other)
    task = landed(one)
    one.client.call("reopen", {"node": task})
    undo = revert(one, task)["revert"]["id"]
    one.client.call("cancel", {"node": undo})
    assert {revert(one, task)["revert"]["id"] for _ in range(2)} == {undo}
    one.client.call("cancel", {"node": task})
    step(one)
    assert files(origin) == ["shared"]
    for again in (task, undo):
        with pytest.raises(Precondition):
            revert(one, again)


def test_two_machines_that_revert_apart_land_one_revert(worker, origin, nodes):
    one, two = worker(branch="main"), worker("two", "ben", branch="main")
    task = landed(one)
    with nodes.cut_off("ben"):
        for side in (one, two):
            side.client.call("reopen", {"node": task, "revert": True})
            step(side)
    assert landed_titles(origin) == ["Add a", 'Revert "Add a"']
    assert one.client.stage(task) == "ready"


def test_a_change_that_a_person_has_reverted_is_not_reverted_again(worker, origin):
    one = worker(branch="main")
    task = landed(one)
    push(origin, "git revert --no-edit -m 1 HEAD")
    undo = revert(one, task)["revert"]["id"]
    step(one)
    assert one.client.show(undo)["landing"]["status"] == "no_changes"
    assert files(origin) == ["shared"] and one.client.stage(task) == "ready"


@pytest.mark.parametrize(
    ("script", "stage"),
    [("git commit -q --amend --no-edit --date=@1000000000", "done"), ("git reset -q HEAD^", None)],
)
def test_a_rewritten_target(worker, origin, script, stage):
    one = worker(branch="main", squash=True)
    task = landed(one)
    push(origin, script)
    undo = revert(one, task)["revert"]["id"]
    step(one)
    assert one.client.stage(undo) == (stage or "needs_answer") and files(origin) == ["shared"]


def test_work_that_its_agent_pushed_is_reverted_whole(worker, origin):
    """rebase-and-merge 1 and GitLab 359816: a fast-forward has no merge commit to revert."""
    one = worker(branch="main")
    task = one.client.new("Add a")
    one.do(task, f"{TWO_COMMITS}; git commit -qam second; git push -q origin HEAD:main")
    push(origin, "touch b; git add b; git commit -qm b")
    step(one)
    revert(one, task)
    step(one)
    assert files(origin) == ["b", "shared"] and sh(origin, "git show main:shared") == "start"


def test_without_a_git_server(worker):
    one = worker(branch="main", via="mesh")
    one.landing.role = one.take_role()
    task = landed(one)
    revert(one, task)
    step(one)
    assert sh(one.clone, "git ls-tree --name-only mesh/main").split() == [".gitignore", "shared"]


@pytest.mark.parametrize("last", ["echo more >> a; echo b > b", "true"])
def test_every_landing_of_a_task_is_taken_back(worker, origin, last):
    one = worker(branch="main", check="true")
    task = landed(one)
    one.client.call("reopen", {"node": task})
    one.do(task, last)
    step(one)
    before = sh(origin, "git rev-parse main^{tree}")
    assert len(revert(one, task)["earlier_reverts"]) == (last != "true")
    step(one)
    step(one)
    assert files(origin) == ["shared"] and sh(origin, "git show main:shared") == "start"
    checkout = one.begin(task)
    sh(checkout.folder, checkout.briefing.split("`")[1])
    one.end(checkout)
    step(one)
    assert sh(origin, "git rev-parse main^{tree}") == before
