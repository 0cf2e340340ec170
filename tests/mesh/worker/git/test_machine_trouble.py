"""A git that hangs or lacks space, and what a crash leaves in a clone."""

from __future__ import annotations

import os
import shutil
import signal
import threading
from contextlib import ExitStack

import pytest

from mesh.core.errors import Unavailable
from mesh.features.files.storage import FileStorage
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.worker.git.branches.leftovers import CONFLICTS_LOCK, LANDING_LOCK
from mesh.worker.git.clones import process, references
from mesh.worker.git.clones.process import Git, Result
from mesh.worker.git.remotes.remote import Offline
from mesh.worker.git.remotes.server_link import ServerLink
from mesh.worker.git.worktrees.preparation import THROWAWAY, throwaway
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.machine import MachineTrouble
from mesh.worker.protocols import Abort
from mesh.worker.uploads import Outbox
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.integration
FULL = Result(128, "", "fatal: unable to write loose object file: No space left on device\n")


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(references, "LOCKED_S_MAX", 0.0)
    monkeypatch.setattr(process, "GRACE_S", 0.1)


def fake_git(monkeypatch, folder, script):
    version = '[ "$1" != version ] || exec echo git version 2.39.5'
    (folder / "git").write_text(f"#!/bin/sh\n{version}\n{script}\n")
    (folder / "git").chmod(0o755)
    monkeypatch.setattr(process, "GIT", str(folder / "git"))
    return Git(folder)


def fail_git(monkeypatch, command, answer):
    """Make each git *command* return or raise *answer*."""
    real = Git._run

    def run(self, argv, *rest):
        if command not in argv:
            return real(self, argv, *rest)
        if isinstance(answer, Exception):
            raise answer
        return answer

    monkeypatch.setattr(Git, "_run", run)


def killed_attempt(member, title, script="true"):
    task = member.client.new(title)
    checkout = member.begin(task)
    sh(checkout.folder, script)
    checkout.resources.close()
    return task, checkout


def test_a_git_that_ignores_sigterm_is_killed(monkeypatch, tmp_path):
    git = fake_git(monkeypatch, tmp_path, f"trap '' TERM; echo $$ > {tmp_path}/pid; exec sleep 600")
    with pytest.raises(Unavailable, match="did not finish"):
        git.run("status", stdin="unread" * 100_000, timeout_s=0.5)
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)


def test_a_daemon_that_keeps_gits_pipes_is_not_waited_for(monkeypatch, tmp_path):
    git = fake_git(monkeypatch, tmp_path, "cat; sleep 600 & echo $! >&2")
    result = git.run("status", stdin="much" * 100_000, timeout_s=60)
    os.kill(int(result.errors), signal.SIGKILL)
    assert (result.code, result.output) == (0, "much" * 100_000)


@pytest.mark.parametrize("answer", [FULL, Result(-9, "", ""), Unavailable("did not finish")])
@pytest.mark.parametrize("command", ["worktree", "rev-parse"])
def test_trouble_before_the_command_is_the_machines(worker, monkeypatch, answer, command):
    member = worker()
    task = member.client.new("Good")
    with monkeypatch.context() as patch, pytest.raises(Abort) as caught:
        fail_git(patch, command, answer)
        member.begin(task)
    assert caught.value.report.fault is Fault.MACHINE
    assert member.do(task, "touch made").outcome is Outcome.DONE


@pytest.mark.parametrize("outcome", [Outcome.DONE, Outcome.TASK_FAILED])
def test_work_that_a_full_disk_cannot_commit_is_continued(worker, monkeypatch, outcome):
    member = worker()
    task = member.client.new("Good")
    checkout = member.begin(task)
    sh(checkout.folder, "touch made")
    with monkeypatch.context() as patch:
        fail_git(patch, "add", Result(1, "", FULL.errors))
        assert checkout.finish(Report(outcome)).fault is Fault.MACHINE
    assert member.do(task, "test -e made").done_arguments["files"] == ["made"]


def test_a_failed_set_up_is_the_machines_unless_only_the_tasks_files_fail_it(worker):
    member = worker()
    worked, _ = killed_attempt(member, "Worked on", "touch made")
    for task, setup, fault in (
        (member.client.new("Fresh"), "exit 3", Fault.MACHINE),
        (worked, "exit 3", Fault.MACHINE),
        (worked, "test ! -e made", None),
    ):
        with pytest.raises(Abort) as caught:
            worker(setup=setup).begin(task)
        assert caught.value.report.fault is fault


@pytest.mark.parametrize(
    "damage",
    [
        "touch $common/$ref.lock",
        ": > $common/$ref",
        "head -c 41 /dev/zero > $common/$ref",
        "echo 1111111111111111111111111111111111111111 > $common/$ref",
        "mkdir -p $common/refs/mesh/worked; touch $common/refs/mesh/worked/${own##*/}.lock",
        "touch $own/ORIG_HEAD.lock $own/index.lock",
        ": > $own/index",
        ": > $own/commondir",
        ": > $own/HEAD",
        "rm $own/index made; echo initializing > $own/locked",
    ],
)
def test_a_task_continues_after_a_crash(worker, damage):
    member = worker(branch="main")
    script = f"""
        touch made; git add made; git commit -qm made
        common=$(git rev-parse --git-common-dir) own=$(git rev-parse --git-dir)
        ref=$(git symbolic-ref HEAD); {damage}
    """
    task, _ = killed_attempt(member, "Killed", script)
    assert member.do(task, "touch later").done_arguments["files"] == ["later", "made"]


@pytest.mark.parametrize(
    "damage",
    [
        "touch refs/remotes/origin/main.lock",
        ": > refs/remotes/origin/main",
        "mkdir refs/heads/mesh; : > refs/heads/mesh/aaaaaaaa-other",
        "git worktree add -qd ../.worktrees/aaaaaaaa; printf %040d 0 > worktrees/aaaaaaaa/HEAD",
    ],
)
def test_a_fetch_repairs_the_clone(worker, origin, damage):
    member = worker()
    sh(member.clone / ".git", damage)
    tip = sh(origin.parent / "seed", "git commit -q --allow-empty -m new; git rev-parse HEAD")
    sh(origin.parent / "seed", f"git push -q {origin} main")
    link = ServerLink(member.workspace.repository, "origin")
    link.fetch("main")
    assert link.known("main") == tip


def test_a_fetch_waits_for_a_worktree_that_is_being_created(worker, monkeypatch):
    member = worker()
    repository, head = member.workspace.repository, member.clone / ".git/worktrees/aaaaaaaa/HEAD"
    sh(member.clone, "git worktree add -q --detach .worktrees/aaaaaaaa")
    whole, has_failed, answers = head.read_text(), threading.Event(), []
    monkeypatch.setattr(references, "restore", lambda *_: has_failed.set())
    link = ServerLink(repository, "origin")
    with repository.lock("worktrees"):
        head.write_text(f"{'0' * 40}\n")
        fetcher = threading.Thread(target=lambda: answers.append(link.fetch("main")))
        fetcher.start()
        assert has_failed.wait(60)
        head.write_text(whole)
    fetcher.join(60)
    assert answers == [None] and head.exists()


def test_the_users_broken_branch_is_left_alone_and_is_no_outage(worker):
    member = worker()
    (member.clone / ".git/refs/heads/mine").write_text(f"{'1' * 40}\n")
    with pytest.raises(MachineTrouble, match="refs/heads/mine"):
        ServerLink(member.workspace.repository, "origin").fetch("main")
    assert (member.clone / ".git/refs/heads/mine").exists()


@pytest.mark.parametrize(("prefix", "error"), [("", MachineTrouble), ("remote: ", Offline)])
def test_a_full_disk_is_an_outage_only_if_it_is_the_servers(worker, monkeypatch, prefix, error):
    link = ServerLink(worker().workspace.repository, "origin")
    fail_git(monkeypatch, "fetch", Result(128, "", prefix + FULL.errors))
    with pytest.raises(error):
        link.fetch("main")


def test_a_lock_that_changes_hands_is_not_removed(worker, monkeypatch):
    repository = worker().workspace.repository
    lock = repository.common / "refs/remotes/origin/main.lock"
    lock.touch()

    def retake(*_):
        lock.rename(lock.with_name("done"))
        lock.touch()

    monkeypatch.setattr(type(repository.clock), "sleep", retake)
    references.unlock(repository, "refs/remotes/origin/main")
    assert lock.exists()


def test_worktrees_of_ended_tasks_are_committed_and_removed(worker):
    member = worker()
    sh(member.clone, "git worktree add -q --detach .worktrees/personal")
    ended, gone = killed_attempt(member, "Ended", "touch loose")
    _, waiting = killed_attempt(member, "Waiting")
    nested, kept = killed_attempt(member, "Nested", "git init -q inner; touch inner/file")
    running = member.begin(member.client.new("Running"))
    for task in (ended, nested, running.assignment.task["id"]):
        member.client.call("update", {"node": task, "set": [["status", "cancelled"]]})
    member.workspace.tidy(member.client)
    left = {path.name for path in (member.clone / ".worktrees").iterdir()}
    assert left == {"personal", waiting.folder.name, kept.folder.name, running.folder.name}
    assert "loose" in sh(member.clone, f"git ls-tree {gone.branch.name}")
    running.resources.close()


@pytest.mark.parametrize("keeps", [False, True])
def test_check_folders_are_removed_unless_they_are_in_use_or_kept(worker, tmp_path, keeps):
    member = worker()
    repository = member.workspace.repository
    sh(member.clone, "git config mesh.keep node_modules" if keeps else "true")
    landers = tmp_path / "cache/worknode-mesh/checks/0123-0/one"
    left, vanished = (tmp_path / f"{THROWAWAY}{name}" / "one" for name in "ab")
    for folder in (landers, left, vanished):
        Worktree(repository, folder).add("HEAD")
    shutil.rmtree(vanished.parent)
    with ExitStack() as resources:
        used = resources.enter_context(throwaway(repository, "HEAD")).folder
        for lock in (LANDING_LOCK, CONFLICTS_LOCK):
            with repository.lock(lock):
                member.workspace.tidy(member.client)
        assert set(repository.worktrees()) == {member.clone, used, landers}
    member.workspace.tidy(member.client)
    assert landers.exists() is keeps and not left.parent.exists()


def test_check_output_that_the_node_cannot_store_with_the_receipt_waits(worker, nodes):
    member, node = worker(branch="main", check="seq 1000"), nodes.by_name["anna"].node
    task = member.client.new("Checked")
    member.do(task, "touch made")
    FileStorage.of(node).quota = lambda: 1_000
    member.land()
    assert member.client.stage(task) == "done"
    FileStorage.of(node).quota = lambda: 10**6
    Outbox().flush(node.home.path, member.client.call)
    assert "check.log" in [file["name"] for file in member.client.call("file_list", {"node": task})]
