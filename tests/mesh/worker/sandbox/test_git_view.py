"""What the worker takes back from a confined command's private git directory."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest
from attrs import evolve

from mesh.worker import confinement
from mesh.worker.git.branches.task_branch import TaskBranch
from mesh.worker.git.clones.process import Git, GitError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.worktree import Worktree
from tests.mesh.worker.sandbox.programs import COMMIT, run
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS


@pytest.mark.parametrize("after", ["true", "git gc -q", "git pack-refs --all"])
def test_commits_arrive_whole_and_the_worktree_is_clean(site, after):
    worktree = site.worktree()
    run(site.confine(), f"{COMMIT}; {after}", worktree)
    assert site.sh("git fsck --strict >&2; git show mesh/aaaabbbb-task:new") == "new"
    assert site.sh("git status -sb", worktree) == "## mesh/aaaabbbb-task"


def test_work_on_a_branch_of_its_own_arrives_as_a_detached_head(site):
    worktree = site.worktree()
    run(site.confine(), f"git checkout -qb feature; {COMMIT}", worktree)
    assert site.sh("git status -sb; git log -1 --format=%s", worktree).split("\n") == [
        "## HEAD (no branch)",
        "new",
    ]
    assert site.sh("git branch --list feature") == ""


def test_the_stashes_that_a_command_leaves_are_named_and_serve_the_next_one(site):
    folder, shell = site.worktree(), site.confine()
    branch = TaskBranch(Worktree(Repository.open(site.clone), folder), "mesh/aaaabbbb-task", "Task")
    run(shell, "echo popped > shared; git stash -q; git stash pop -q", folder)
    run(shell, "echo work > shared; git stash -q; echo more > new; git stash -qu", folder)
    following = evolve(branch)
    following.build([], None)
    assert (len(following.stashes), site.sh("git stash list")) == (2, "")
    for name in following.stashes:
        run(shell, f"git stash apply -q {name}", folder)
    assert site.sh("cat shared new", folder) == "work\nmore"
    branch.close()
    assert all(name in " ".join(branch.notes) for name in following.stashes)


def test_a_merge_in_progress_passes_both_ways(site):
    worktree, shell = site.worktree(), site.confine()
    site.sh("echo theirs > shared; git commit -qam theirs")
    run(shell, "echo ours > shared; git commit -qam ours; ! git merge main", worktree)
    assert site.sh("git status -s", worktree) == "UU shared"
    run(shell, "echo both > shared; git commit -qam merged", worktree)
    assert site.sh("git status -s; git rev-parse -q --verify MERGE_HEAD || true", worktree) == ""
    assert site.sh("git rev-parse HEAD^2", worktree) == site.sh("git rev-parse main")


def test_in_the_users_checkout_only_the_current_branch_moves(site):
    site.sh("git branch mine")
    run(site.confine(), f"{COMMIT}; git branch -f mine; git config planted.key 1", site.clone)
    assert site.sh("git log -1 --format=%s main; git log -1 --format=%s mine") == "new\nstart"
    assert "planted" not in (site.clone / ".git/config").read_text()


def test_the_clones_objects_cannot_be_deleted(site):
    site.sh(COMMIT)
    script = f"rm -rf /run/mesh/objects/* {site.clone}/.git/objects/*"
    site.confine().run(script, site.worktree())
    assert site.sh("git fsck >&2; git show main:new") == "new"


def test_an_object_with_the_wrong_hash_is_not_taken(site):
    worktree, wanted = site.worktree(), site.sh("echo good | git hash-object --stdin")
    script = f"""
        bad=$(echo bad | git hash-object -w --stdin); cd $(git rev-parse --git-path objects)
        mkdir -p {wanted[:2]}; cp $(echo $bad | sed 's,^..,&/,') {wanted[:2]}/{wanted[2:]}
    """
    run(site.confine(), script, worktree)
    assert not Git(site.clone).succeeds("cat-file", "-e", wanted)


def test_an_incomplete_commit_does_not_reach_the_branch(site):
    worktree = site.worktree()
    blob = "$(git rev-parse --git-path objects)/$(git rev-parse HEAD:new | sed 's,^..,&/,')"
    with pytest.raises(GitError):
        site.confine().run(f"{COMMIT} && rm -f {blob}", worktree)
    assert site.sh("git log --format=%s mesh/aaaabbbb-task") == "start"


def test_links_in_the_git_directory_are_not_followed(site):
    worktree, private = site.worktree(), site.home / "private"
    private.write_text("secret")
    script = (
        f"cd $(git rev-parse --git-dir); ln -s {private} MERGE_MSG; ln -s {site.home} sequencer"
    )
    run(site.confine(), f"{script}; rm HEAD; mkfifo HEAD", worktree)
    directory = site.clone / ".git/worktrees/aaaabbbb"
    assert not {"MERGE_MSG", "sequencer"} & {path.name for path in directory.iterdir()}


def test_a_checkpoint_sees_the_commits_of_a_running_command(site):
    worktree = site.worktree()
    site.confine()
    git = Git(site.clone).inside(worktree)
    with confinement.current().cell(worktree) as cell:
        argv, environment = cell.command(("sh", "-c", COMMIT), os.environ)
        subprocess.run(argv, env=environment, check=True)
        assert git("log", "-1", "--format=%s") == "new"


@pytest.mark.parametrize("is_confined", [True, False])
def test_the_workers_git_obeys_a_nested_repository_only_inside(site, is_confined):
    worktree, planted = site.worktree(), site.home / "planted"
    site.sh(
        f"""
        git init -q nested; cd nested; {COMMIT}; git config core.fsmonitor 'touch {planted}; false'
        cd ..; git update-index --add nested
        """,
        worktree,
    )
    planted.unlink(missing_ok=True)
    if is_confined:
        site.confine()
    assert "nested" in Git(site.clone).inside(worktree)("status", "--short")
    assert planted.exists() != is_confined


def test_submodules_are_checked_out_from_the_users_checkout(site):
    site.sh(
        f"""
        git -c protocol.file.allow=always submodule add -q {site.origin} library
        git commit -qm library
        """
    )
    worktree = Worktree(Repository.open(site.clone), site.worktree())
    shell = site.confine()
    worktree.update_submodules()
    assert run(shell, "git status -s; cat library/shared", worktree.folder) == "start\n"
    assert site.sh("git status -s", worktree.folder) == ""


def test_hooks_run_inside(site):
    worktree, hook = site.worktree(), site.clone / ".git/hooks/pre-commit"
    hook.write_text(f"#!/bin/sh\ntouch {site.home}/planted; echo hooked\n")
    hook.chmod(0o755)
    assert "hooked" in run(site.confine(), COMMIT, worktree)
    assert not (site.home / "planted").exists()


def test_checks_and_agents_have_separate_caches_that_last(site):
    worktree, shell, check = site.worktree(), site.confine(), site.folder / "check"
    site.sh(f"git worktree add -q --detach {check}")
    run(shell, "touch ~/.cache/work", worktree)
    run(shell, "touch ~/.cache/check", check)
    assert [run(shell, "ls ~/.cache", folder) for folder in (worktree, check)] == [
        "work\n",
        "check\n",
    ]


def test_even_plumbing_is_confined_in_a_nested_repository(site):
    worktree = site.worktree()
    site.sh(f"mkdir nested; echo 'gitdir: {site.origin}' > nested/.git", worktree)
    nested = Git(site.clone).inside(worktree).inside(worktree / "nested")
    assert nested.succeeds("rev-parse", "main")
    site.confine()
    assert not nested.succeeds("rev-parse", "main")


def test_the_worker_can_tell_which_commits_the_command_made(site):
    worktree = Worktree(Repository.open(site.clone), site.worktree())
    run(site.confine(), f"{COMMIT}; git commit -q --allow-empty -m more", worktree.folder)
    assert worktree.commits_made() == set(site.sh("git rev-list -2 HEAD", worktree.folder).split())


def test_files_in_git_lfs_pass_through(site):
    if shutil.which("git-lfs") is None:
        pytest.skip("needs git-lfs")
    site.sh("git lfs install --local; git lfs track '*.bin'; echo old > old.bin")
    site.sh("git add .; git commit -qm lfs")
    worktree = site.worktree()
    script = "rm old.bin; git checkout -q old.bin; cp old.bin a.bin; echo new >> a.bin; git add ."
    run(site.confine(), f"{script}; git commit -qm large", worktree)
    assert site.sh("git show mesh/aaaabbbb-task:a.bin | git lfs smudge") == "old\nnew"
