"""Git's settings may name a script of the repository. A task's edit of it never runs unconfined."""

from __future__ import annotations

import os
import shutil

import pytest

from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.worktree import Worktree
from tests.mesh.worker.sandbox.programs import program
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS
EDIT = "echo 'echo ran >> ~/filter.log; cat' > filter.sh"


@pytest.fixture
def filtered(site):
    site.sh(
        """
        echo cat > filter.sh; echo value > values; echo 'values filter=tidy' > .gitattributes
        git add .; git commit -qm filter; git push -q
        git config filter.tidy.smudge 'sh filter.sh'; git config filter.tidy.clean 'sh filter.sh'
        """
    )
    return Worktree.named(Repository.open(site.clone), "aaaabbbb")


def test_a_new_worktree_is_checked_out_confined(site, filtered):
    site.sh(f"{EDIT}; git -c filter.tidy.clean=cat commit -qam edit")
    site.confine()
    filtered.add("HEAD", "mesh/aaaabbbb-task")
    assert (filtered.folder / "values").read_text() == "value\n"
    assert filtered.is_usable() and filtered.git("status", "--porcelain") == ""
    assert "locked" not in site.sh("git worktree list --porcelain")
    assert not (site.home / "filter.log").exists()


def test_a_failed_checkout_leaves_no_worktree(site, filtered):
    site.sh("git config filter.tidy.smudge false; git config filter.tidy.required true")
    site.confine()
    with pytest.raises(GitError, match="tidy"):
        filtered.add("HEAD")
    assert list(filtered.repository.worktrees()) == [site.clone] and not filtered.folder.exists()


def test_saving_a_worktree_runs_neither_filter_nor_monitor_unconfined(site, filtered):
    filtered.add("HEAD")
    site.sh("git config core.fsmonitor 'sh filter.sh </dev/null'")
    # Git reads a file that is not older than the index again, whenever it saves the index.
    site.sh(f"{EDIT}; touch -d tomorrow values", filtered.folder)
    site.confine()
    filtered.git("ls-files", "--others")
    assert "ran" in site.sh(f"git show {filtered.write_tree()}:filter.sh")
    assert not (site.home / "filter.log").exists()


def test_a_lander_runs_no_landed_filter_in_the_users_checkout(site, filtered):
    site.sh("git remote remove origin")
    site.start_node()
    landing = ("land", "main", "--via", "mesh", "--sandbox", "--check", "true", "--until-empty")
    site.machine.run(*landing, cwd=site.clone)
    task = site.task("Edit the filter")
    options = ("--sandbox", "--land", "main", "--via", "mesh")
    site.work(*options, "--", "sh", "-c", f"{EDIT}; echo other > values")
    run = site.machine.run(*landing, cwd=site.clone)
    assert site.machine.ok("show", task)["stage"] == "done", (run.stdout, run.stderr)
    assert not (site.home / "filter.log").exists()
    assert "git merge --ff-only mesh/main" in run.stdout + run.stderr


def test_a_new_worktree_gets_large_files_that_only_the_server_has(site):
    if shutil.which("git-lfs") is None:
        pytest.skip("needs git-lfs")
    site.sh(
        f"""
        git remote set-url origin file://{site.origin}
        git lfs install --local; git lfs track '*.bin'; echo large > a.bin
        git add .; git commit -qm lfs; git push -q; rm -r .git/lfs/objects
        """
    )
    worktree = Worktree.named(repository := Repository.open(site.clone), "aaaabbbb")
    site.confine()
    worktree.add(repository.head())
    assert (worktree.folder / "a.bin").read_bytes() == b"large\n"


@pytest.mark.parametrize("setting", ["filter.tidy.smudge", "merge.tidy.driver"])
def test_a_program_in_the_home_is_there_when_a_setting_names_it(site, monkeypatch, setting):
    program(site.home / "bin/tidy", 'echo tidied > "${1:-/dev/stdout}"')
    monkeypatch.setenv("PATH", f"{site.home}/bin:{os.environ['PATH']}")
    site.sh(
        f"""
        echo 'values filter=tidy merge=tidy' > .gitattributes; echo 1 > values; git add .
        git commit -qm one; git checkout -qb side; echo 2 > values; git commit -qam two
        git checkout -q main; echo 3 > values; git commit -qam three
        git config {setting} '{"tidy %A" if "merge" in setting else "tidy | cat"}'
        """
    )
    worktree = Worktree.named(Repository.open(site.clone), "aaaabbbb")
    site.confine()
    worktree.add("main")
    if "merge" in setting:
        assert worktree.merge("side", "Merge") == []
    assert (worktree.folder / "values").read_text() == "tidied\n"
