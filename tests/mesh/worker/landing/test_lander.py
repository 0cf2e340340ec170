"""Landing through a git server."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Denied, MeshError, NotFound
from mesh.features.agents.claim_views import last_failure
from mesh.runs.outcomes import Outcome
from mesh.worker.git.branches import evidence
from mesh.worknode.items.resolve import resolve
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import Nodes, landed_titles, sh

pytestmark = pytest.mark.integration


def failure_of(nodes: Nodes, task: str) -> str | None:
    async def read() -> str | None:
        replica = nodes.by_name["anna"].node.replica
        return last_failure(replica, resolve(replica, task))

    reason: str | None = nodes.run(read)
    return reason


def test_a_task_is_done_only_when_it_has_landed(worker: Workers, origin: Path) -> None:
    worker_a, other = (worker(name, branch="main", check="echo checked") for name in ("one", "two"))
    first = worker_a.client.new("First")
    second = worker_a.client.new("Second", after=[first])
    worker_a.do(first, "echo 1 > first")
    assert (worker_a.client.stage(first), worker_a.client.stage(second)) == ("landing", "waiting")
    other.land()
    other.do(second, "cp first second")
    for member in (worker_a, other):
        member.landing.step(member.client)
    assert landed_titles(origin) == ["First", "Second"]
    assert worker_a.client.stage(second) == "done"
    for repository in (origin, worker_a.clone, other.clone):
        assert sh(repository, "git branch --format='%(refname:short)'") == "main"
    assert (
        sh(worker_a.clone, "git rev-list --count main; git status --short; ls -A .worktrees") == "1"
    )
    shown = worker_a.client.call("diff", {"node": second})
    assert "+++ b/second" in shown["patch"] and "b/first" not in shown["patch"]
    assert shown["check"] == {"command": "echo checked", "passed": True, "output": "checked\n"}
    assert shown["landed"]["commit"] == sh(origin, "git rev-parse main")
    commits = worker_a.client.show(second)["fields"]["commits"]
    assert commits == [f"{shown['landed']['commit'][:12]} landed on main"]
    assert [task["landed_on"] for task in worker_a.client.call("report", {})["last"]] == [
        "main"
    ] * 2


def test_a_conflict_goes_back_to_an_agent(worker: Workers, origin: Path, nodes: Nodes) -> None:
    member, other = worker("one", branch="main"), worker("two", branch="main")
    first, second = member.client.new("First"), member.client.new("Second")
    member.do(first, "echo first > shared")
    other.do(second, "echo second > shared")
    member.land()
    (attempt,) = member.client.call("brief", {"node": second})["attempts"]
    assert attempt["reason"].splitlines()[0] == "Not landed: merge conflict with main in shared"
    assert (member.client.stage(second), failure_of(nodes, second)) == ("ready", None)
    member.do(second, 'grep -q "^<<<<<<<" $MESH_TASK_CONFLICTS; echo both > shared')
    other.land()
    assert sh(origin, "git show main:shared") == "both"


@pytest.mark.parametrize(
    ("move", "added", "named"),
    [
        ("mkdir x y; git mv lib/a x; git mv lib/b y; git mv src z", "lib/new", "lib"),
        ("git mv lib/a lib/b .", "lib/new new", "lib/new"),
        ("mkdir x; git mv lib/* src/* x", "lib/new src/new", "lib/new, src/new"),
    ],
    ids=["split", "in the way", "joined"],
)
def test_new_files_in_a_folder_that_git_cannot_follow_are_a_conflict(
    worker, origin, move, added, named
):
    member = worker(branch="main")
    start, mover, adder = map(member.client.new, ("Start", "Move", "Add"))
    member.do(start, "mkdir lib src; for f in lib/a lib/b src/c; do echo $f > $f; done")
    member.land()
    member.do(mover, move)
    member.do(adder, f"for f in {added}; do echo added $f > $f; done")
    member.land()
    (attempt,) = member.client.call("brief", {"node": adder})["attempts"]
    assert attempt["reason"].splitlines()[0] == f"Not landed: merge conflict with main in {named}"
    member.do(
        adder, "cat $(find $MESH_TASK_CONFLICTS -type f) > placed; rm -r $MESH_TASK_CONFLICTS"
    )
    member.land()
    assert landed_titles(origin) == ["Start", "Move", "Add"]
    assert sh(origin, "git show main:placed").split()[1::2] == [
        f for f in added.split() if "/" in f
    ]


def test_the_check_sees_the_merge_and_retries_are_bounded(
    worker: Workers, origin: Path, nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DEPLOY_TOKEN", "very-secret-value")
    check = "test ! -e x.cache && touch x.cache && echo $DEPLOY_TOKEN && test ! -e a -o ! -e b"
    member = worker(branch="main", check=check)
    first, second = member.client.new("A"), member.client.new("B", set=[["max_retries", 1]])
    third = member.client.new("C")
    for task, name in ((first, "a"), (second, "b"), (third, "c")):
        member.do(task, f"touch {name}")
    member.land()
    assert str(failure_of(nodes, second)).endswith(
        "exited with 1 after the merge with main:\n(hidden)"
    )
    assert member.client.call("diff", {"node": second})["check"]["passed"] is False
    member.do(second, "test -e a -a -e b")
    member.land()
    assert member.client.stage(second) == "failed"
    assert landed_titles(origin) == ["A", "C"]


def test_a_check_that_cannot_run_or_is_absent_costs_no_attempt(
    worker: Workers, nodes: Nodes
) -> None:
    broken, lax = (
        worker("one", branch="main", check="no-such-program"),
        worker("two", branch="main"),
    )
    task = broken.client.new("Task")
    broken.do(task, "touch made")
    for member, reason in ((broken, "cannot run on this machine"), (lax, "this command has none")):
        member.land()
        assert reason in member.lander.obstacles[task].message
    assert (broken.client.stage(task), failure_of(nodes, task)) == ("landing", None)


def test_a_lost_push_race_costs_no_attempt(worker: Workers, origin: Path, nodes: Nodes) -> None:
    rival = worker("rival").clone
    race = (
        f"cd {rival}; test -e raced || {{ touch raced; git add .; git commit -qm r; git push -q; }}"
    )
    member = worker(branch="main", check=race)
    task = member.client.new("Task")
    member.do(task, "touch made")
    member.land()
    assert sh(origin, "git log --first-parent --format=%s main").split("\n") == [
        "Merge: Task",
        "r",
        "start",
    ]
    assert (member.client.stage(task), failure_of(nodes, task)) == ("done", None)


def test_an_attempt_without_changes_is_reported_as_such(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    task = member.client.new("Nothing")
    assert member.do(task, "true").text.endswith("No changes.")
    member.land()
    assert member.lander.counts == {"unchanged": 1}
    assert (member.client.stage(task), landed_titles(origin)) == ("done", [])


def test_review_comes_before_the_merge(worker: Workers, origin: Path, nodes: Nodes) -> None:
    member, person = worker(branch="main"), nodes.client()
    person.call("gate_add", {"name": "eyes", "human": True})
    task = member.client.new("Task")
    member.do(task, "touch made")
    member.land()
    assert (person.stage(task), landed_titles(origin)) == ("review", [])
    with pytest.raises(MeshError, match="not waiting to be merged"):
        member.client.call("landing_accept", {"node": task, "branch": "main", "commit": "0" * 40})
    assert "b/made" in person.call("diff", {"node": task})["patch"]
    person.call("review", {"node": task, "approve": True})
    worker("two", branch="main").land()
    assert (person.stage(task), landed_titles(origin)) == ("done", ["Task"])


def test_offline_work_waits_and_is_published_later(worker: Workers, origin: Path) -> None:
    member, other = worker("one", branch="main"), worker("two", branch="main")
    tasks = [member.client.new(name) for name in "ab"]
    sh(member.clone, "git remote set-url origin ../unplugged")
    for task in tasks:
        member.do(task, f"touch {task}")
    assert member.landing.step(member.client) is False
    other.land()
    assert "has not been pushed" in other.lander.obstacles[tasks[0]].message
    assert [member.client.stage(task) for task in tasks] == ["landing", "landing"]
    sh(member.clone, "git remote set-url origin ../origin.git")
    with member.workspace.repository.lock("landing"):
        member.landing.step(member.client)
    other.land()
    assert landed_titles(origin) == ["a", "b"]


def test_a_protected_branch_suggests_an_integration_branch(worker: Workers, origin: Path) -> None:
    hook = origin / "hooks" / "update"
    hook.write_text(
        '#!/bin/sh\n[ "$1" != refs/heads/main ] || { echo protected branch; exit 1; }\n'
    )
    hook.chmod(0o755)
    member = worker(branch="main")
    task = member.client.new("Task")
    member.do(task, "touch made")
    member.land()
    error = member.lander.obstacles[task]
    assert isinstance(error, Denied) and "protected branch" in error.message
    assert "mesh land integration --instead-of main" in error.hint
    member.land()
    (queued,) = member.lander.queue(member.client)
    assert queued["wait"]["hint"] == error.hint and queued["wait"]["needs_person"]
    assert member.client.stage(task) == "landing"
    other = worker(branch="integration")
    other.lander.target.selection["instead_of"] = "main"
    other.land()
    assert (member.client.stage(task), landed_titles(origin, "integration")) == ("done", ["Task"])


@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_a_takeover_continues_from_the_checkpoint(worker: Workers, via: str) -> None:
    member, other = (worker(name, branch="main", via=via) for name in ("one", "two"))
    task = member.client.new("Long")
    dying = member.begin(task)
    for step in ("touch committed; git add .; git commit -qm c; touch loose", "touch later"):
        sh(dying.folder, step)
        dying.checkpoint()
    assert sh(dying.folder, "git status --short") == "?? later\n?? loose"
    dying.resources.close()
    member.client.call("release", {"node": task})
    other.do(task, "test -e committed -a -e loose -a -e later; touch more", Outcome.TASK_FAILED)
    member.do(task, "test -e more")


def test_a_reopened_task_lands_again(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    task = member.client.new("Task")
    for name in "ab":
        member.client.call("update", {"node": task, "set": [["status", "pending"]]})
        member.do(task, f"touch {name}")
        member.land()
    assert landed_titles(origin) == ["Task", "Task"]


def test_two_agents_that_did_one_task_during_a_partition_land_one_result(
    worker: Workers, origin: Path, nodes: Nodes
) -> None:
    anna, ben = worker("one", "anna", branch="main"), worker("two", "ben", branch="main")
    task = anna.client.new("Task")
    with nodes.cut_off("ben"):
        anna.do(task, "touch by-anna")
        ben.do(task, "touch by-ben")
        anna.land()
        ben.land()
    assert landed_titles(origin) == ["Task"]
    assert sh(origin, "git ls-tree --name-only main | grep by-") == "by-anna"
    for member in (anna, ben):
        assert member.client.stage(task) == "done"
        assert "by-ben" not in (member.client.call("diff", {"node": task})["patch"] or "")
    assert ".saved-" in sh(origin, "git branch"), "the duplicate is kept"


def test_the_attached_patch_is_bounded_and_optional(
    worker: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(evidence, "PATCH_BYTES_MAX", 500)
    member = worker(branch="main")
    large, private = member.client.new("Large"), member.client.new("Private")
    with pytest.raises(NotFound):
        member.client.call("diff", {"node": large})
    member.do(large, "seq 1000 > numbers")
    shown = member.client.call("diff", {"node": large})
    assert shown["truncated"] and 400 < len(shown["patch"]) <= 500
    sh(member.clone, "git config mesh.shareDiffs false")
    member.do(private, "touch made")
    assert member.client.call("file_list", {"node": private}) == []


def test_a_shallow_clone_can_work_but_not_land(worker: Workers, origin: Path) -> None:
    sh(origin.parent, f"git clone -q --depth 1 file://{origin} one")
    with pytest.raises(MeshError, match="shallow"):
        worker(branch="main")
    member = worker()
    assert member.do(member.client.new("Task"), "touch made").outcome is Outcome.DONE


def test_a_landing_takes_three_entries(worker: Workers, nodes: Nodes) -> None:
    """The claim precedes the check, the receipt and its output the push, and the result ends it."""
    one = worker(branch="main", check="echo checked")
    table = nodes.by_name["anna"].node.replica.table
    for title in ("registers the lander", "counted"):
        task = one.client.new(title)
        one.do(task, f"echo 1 > '{title}'")
        before = len(table.hlcs)
        one.land()
    assert len(table.hlcs) == before + 3
    assert one.client.call("diff", {"node": task})["check"]["output"] == "checked\n"
