"""A clone's landed branches and check folders are deleted, whatever got in the way at first."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from mesh.core.errors import Unavailable
from mesh.runs.outcomes import Outcome
from mesh.worker.git.clones import references
from mesh.worker.git.remotes.pusher import Pusher
from mesh.worker.landing import sweeper
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full


def branches(member):
    return sh(member.clone, "git branch --list 'mesh/*'")


@pytest.mark.parametrize("obstacle", ["outage", "lock file"])
def test_a_sweep_that_cannot_succeed_at_once_is_repeated(worker, monkeypatch, obstacle):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    monkeypatch.setattr(references, "LOCKED_S_MAX", 0)
    member, lander = worker(branch="main"), worker("two", branch="main")
    member.do(member.client.new("Task"), "touch made")
    lander.land()
    if obstacle == "outage":
        sh(member.clone, "mv ../origin.git ../away")
        member.landing.step(member.client)
        assert branches(member)
        sh(member.clone, "mv ../away ../origin.git")
    else:
        sh(member.clone, f"touch .git/refs/heads/{branches(member)}.lock")
    member.landing.step(member.client)
    assert not branches(member)


def test_an_earlier_attempts_branch_goes_with_the_squashed_task(worker):
    first, second = (worker(name, branch="main", squash=True) for name in ("one", "two"))
    task = first.client.new("Task")
    first.do(task, "touch begun", Outcome.TASK_FAILED)
    second.do(task, "touch finished")
    first.landing.step(first.client)
    assert first.client.stage(task) == "done"
    assert not branches(first)


def test_a_landed_saved_branch_does_not_end_the_sweeping_of_its_task(worker, monkeypatch):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    member = worker(branch="main")
    task = member.client.new("Task")
    member.do(task, "touch begun", Outcome.TASK_FAILED)
    own = branches(member)
    sh(member.clone, f"git branch {own}.saved-0 origin/main")
    member.landing.step(member.client)
    assert branches(member) == own
    worker("two", branch="main").do(task, "touch finished")
    member.landing.step(member.client)
    assert member.client.stage(task) == "done"
    assert not branches(member)


def test_a_landed_branch_that_is_checked_out_is_swept_later(worker, monkeypatch):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    member = worker(branch="main")
    member.do(member.client.new("Task"), "touch made")
    own = branches(member)
    sh(member.clone, f"git branch {own}.saved-0 {own}; git worktree add -q ../held {own}")
    member.landing.step(member.client)
    assert branches(member).split() == ["+", own]
    sh(member.clone, "git worktree remove ../held")
    member.landing.step(member.client)
    assert not branches(member)


def test_a_check_folder_that_never_got_its_worktree_is_removed(worker):
    member = worker(branch="main")
    folder = member.lander.open_merger(1).worktree.folder.parent
    assert folder.is_dir()
    member.workspace.tidy(member.client)
    assert not folder.exists()


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_branch_that_an_outage_left_on_the_server_is_deleted_later(
    worker, origin, monkeypatch, has_moved
):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    sh(origin, "git config receive.advertiseAtomic false")
    member = worker(branch="main")
    task = member.client.new("Task")
    member.do(task, "touch made")
    listing = "git for-each-ref --format='%(refname)' refs/heads/mesh"
    with monkeypatch.context() as outage:
        outage.setattr(Pusher, "delete", Mock(side_effect=Unavailable("the server is away")))
        member.land()
        member.landing.step(member.client)
    left = sh(origin, listing)
    assert member.client.stage(task) == "done" and left
    if has_moved:
        sh(origin, f"git update-ref {left} $(git commit-tree -p main -m more main^{{tree}})")
    restarted = worker(branch="main")
    restarted.landing.step(restarted.client)
    assert sh(origin, listing) == (left if has_moved else "")
    assert not sh(member.clone, "git for-each-ref refs/mesh/undeleted")


def test_a_checkpoint_is_deleted_if_it_is_pushed_after_its_task_has_landed(worker, origin):
    member = worker(branch="main")
    landed = member.client.new("Landed")
    member.do(landed, "touch made")
    member.land()
    late, needed = (f"mesh/{task[:8]}-a.checkpoint" for task in (landed, member.client.new("Open")))
    sh(member.clone, f"git push -q origin HEAD:refs/heads/{late} HEAD:refs/heads/{needed}")
    restarted = worker(branch="main")
    restarted.landing.step(restarted.client)
    assert sh(origin, "git for-each-ref --format='%(refname:short)' refs/heads/mesh") == needed


def test_a_branch_is_deleted_if_a_duplicate_run_pushes_it_after_the_landing(
    worker, origin, monkeypatch
):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    member = worker(branch="main")
    member.do(member.client.new("Task"), "touch made")
    worker("two", branch="main").land()
    sh(member.clone, f"git push -q origin {branches(member)}")
    for _ in range(2):
        member.landing.step(member.client)
    assert not sh(origin, "git for-each-ref refs/heads/mesh")
