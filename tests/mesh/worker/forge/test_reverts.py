"""A pull request is reverted by another, however the forge has merged it."""

from __future__ import annotations

import pytest

from mesh.core.errors import Precondition
from tests.mesh.worker.forge.proposals import reaches
from tests.mesh.worker.forge.stacks import Stack
from tests.mesh.worker.git.projects import sh

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]
TWO_COMMITS = "echo a > a; git add a; git commit -qm first; echo b > b"


def take_back(team, writer, task, method="squash"):
    """Revert *task* from a clone that never had its branch; return the files that are new."""
    later = team.worker("later", user=None)
    undo = team.person.call("reopen", {"node": task, "revert": True})["revert"]["id"]
    later.landing.step(later.client)
    assert team.person.stage(undo) == "landing"
    writer.land()
    team.site.merge(team.record(undo)["number"], method)
    reaches(team, writer, undo, "done")
    start = team.site.git("git rev-list --max-parents=0 main")
    return team.site.git(f"git diff-tree --name-only {start} main").split()


@pytest.mark.slow_with("gitea")
@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
def test_every_commit_of_the_pull_request_is_reverted_and_no_other(team_at, site, method):
    """GitFixUm 19: a rebase leaves several commits. puter 2578: a squashed revert did nothing."""
    team = team_at(site)
    worker = team.worker()
    task = team.propose(worker, script=TWO_COMMITS)
    team.push(f"mesh/{task[:8]}.pr", "touch added")
    team.push("main", "touch before")
    site.merge(1, method)
    team.push("main", "touch after")
    reaches(team, worker, task, "done")
    assert take_back(team, worker, task, method) == ["after", "before"]

    worker.do(task, "test ! -e a; echo better > a")
    worker.land()
    site.merge(3, method)
    reaches(team, worker, task, "done")
    assert site.git("git show main:a") == "better"


@pytest.mark.parametrize(
    "script",
    [
        "git checkout -q --detach $pull; git merge -q --no-edit origin/main",
        "git checkout -q --detach origin/main; git cherry-pick ..$pull",
    ],
)
def test_a_pull_request_that_a_person_has_merged_with_git(team, script):
    worker = team.worker()
    task = team.propose(worker, script=TWO_COMMITS)
    branch = f"mesh/{task[:8]}.pr"
    team.push("main", "touch before")
    also = f"HEAD:{branch}" * ("merge" in script)
    sh(
        team.clone("person"),
        f"{script}; git push -q origin HEAD:main {also}",
        pull=f"origin/{branch}",
    )
    team.site.edit_issue("reviewer", 1, state="closed")
    reaches(team, worker, task, "done")
    assert take_back(team, worker, task) == ["before"]


def test_tasks_that_landed_in_one_pull_request_are_reopened_together(team):
    """OptionChain-Simulator 128: one merge had carried a whole stack."""
    stack = Stack(team).restart().chain("ab")
    team.site.merge(2, "squash")
    stack.until(lambda: "merged into #1" in stack.wait("b")["message"])
    team.site.merge(1, "squash")
    stack.until_done("ab")
    with pytest.raises(Precondition):
        team.person.call("reopen", {"node": stack.tasks["b"], "revert": True})
    assert take_back(team, stack.worker, stack.tasks["a"]) == []
    assert [stack.stage(name) for name in "ab"] == ["ready", "waiting"]


def test_a_stack_that_a_person_has_squashed_is_done_without_an_agent(team):
    stack = Stack(team).restart().chain("abc")
    top = f"origin/{stack.branch('c')}"
    sh(team.clone("person"), f"git merge -q --squash {top}; git commit -qm All; git push -q")
    stack.until_done("abc")
    assert take_back(team, stack.worker, stack.tasks["a"]) == []
