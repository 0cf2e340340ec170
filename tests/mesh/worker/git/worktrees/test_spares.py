"""
A worktree that is made from a spare is what a new checkout would be.

Several of the misdeeds are from reports on CI runners that reuse a checkout: actions/checkout 1475
and 1855, azure-pipelines-agent 2307, and nethermind 13468.
"""

from __future__ import annotations

import os
import stat
import time
from contextlib import closing
from random import Random

import pytest

from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.process import Git
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import spares
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.landing.settings import mergers
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import clone, sh
from tests.tiers import tiered

pytestmark = pytest.mark.integration

MISDEEDS = {
    "ignored": "mkdir src/built; echo x > src/built/a.cache; echo x > top.cache",
    "hidden edit": "git update-index --assume-unchanged src/a; echo hidden > src/a",
    "skipped file": "git update-index --skip-worktree src/b; rm src/b",
    "forged time": "cp -p src/a t; echo X > src/a; touch -r t src/a; rm t; git add src/a",
    "sparse": "git sparse-checkout set docs",
    "setting": "git config extensions.worktreeConfig true; git config --worktree a.b c",
    "nested repository": "git init -q src; git init -q docs/new",
    "submodule's files": "mkdir -p vendor/lib; echo x > vendor/lib/left",
    "modes": "chmod +x src/a; chmod 700 src/deep",
    "read-only folder": "mkdir -p src/mod/x; touch src/mod/x/f; chmod 500 src/mod/x src/mod",
    "pipe": "mkfifo src/pipe; rm src/b; mkfifo src/b",
    "link for a folder": 'mv src/deep "$OUTSIDE/deep"; ln -s "$OUTSIDE/deep" src/deep',
    "link for a top folder": 'mv docs "$OUTSIDE/docs"; ln -s "$OUTSIDE/docs" docs',
    "folder for a file": "rm src/a; mkdir src/a; touch src/a/f",
    "other line ends": "printf 'a\\r\\n' > src/a; git -c core.autocrlf=input add src/a",
    "attributes": "echo '* eol=crlf' > src/.gitattributes; rm src/a; git checkout src/a",
    "locks": 'touch "$(git rev-parse --git-dir)/index.lock"',
    "other commit": "git checkout -qf --detach HEAD~",
    "merge": "git update-ref MERGE_HEAD HEAD~",
}


@pytest.fixture
def repository(origin, monkeypatch):
    monkeypatch.setattr(spares, "FILES_MIN", 0)
    folder = clone(origin, "large")
    sh(
        folder,
        """
        mkdir -p src/deep docs still; ln -s a src/link
        for f in src/a src/b src/deep/c docs/d still/e; do echo ${f##*/} > $f; done
        git add .; git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),vendor/lib
        git commit -qm first; git tag first
        git rm -q docs/d; echo new > src/b; echo f > src/deep/f; git add src; git commit -qm second
        """,
    )
    return Repository.open(folder)


def state(folder):
    """Return all that a command could notice in a worktree, except for times."""
    found = {}
    for path in folder.rglob("*"):
        mode = path.lstat().st_mode
        found[str(path.relative_to(folder))] = mode, stat.S_ISREG(mode) and path.read_bytes()
    del found[".git"]
    asked = "git ls-files -vs; git status --porcelain --ignored; git config --list; git reflog"
    return found, sh(folder, f'{asked} --format=%H; ls -A "$(git rev-parse --git-dir)"')


def made(repository, name, commit):
    worktree = Worktree.named(repository, name)
    worktree.add(repository.resolve(commit))
    return worktree


def misuse(repository, tmp_path, names):
    """Leave a spare after these misdeeds."""
    first = made(repository, "first", "first")
    (outside := tmp_path / "outside").mkdir()
    # One misdeed can make another fail.
    script = "".join(f"({MISDEEDS[name]}){' || true' * (len(names) > 1)}\n" for name in names)
    sh(first.folder, script, OUTSIDE=str(outside))
    before = sorted(outside.rglob("*"))
    first.remove()
    assert sorted(outside.rglob("*")) == before


@pytest.mark.parametrize("seed", tiered(range(60), quick=0, full=4))
def test_no_mixture_of_misdeeds_shows_in_the_next_worktree(repository, tmp_path, seed):
    random = Random(seed)
    misuse(repository, tmp_path, random.sample(sorted(MISDEEDS), random.randint(3, 12)))
    assert list(spares.shelf_of(repository).glob("ready-*"))
    reused, new = (made(repository, name, "HEAD") for name in ("reused", "new"))
    assert state(reused.folder) == state(new.folder)


@pytest.mark.parametrize("name", tiered(MISDEEDS, quick=0))
def test_no_misdeed_shows_in_the_next_worktree(repository, tmp_path, name):
    misuse(repository, tmp_path, [name])
    reused, new = (made(repository, name, "HEAD") for name in ("reused", "new"))
    assert state(reused.folder) == state(new.folder)


def is_reused(repository, between=""):
    first = made(repository, "first", "first")
    # While it is open, no other file can get its inode.
    with (first.folder / "still/e").open() as file:
        first.remove()
        sh(repository.top, between)
        second = made(repository, "second", "HEAD")
        return os.path.samestat(os.fstat(file.fileno()), (second.folder / "still/e").stat())


def test_a_file_that_is_the_same_is_not_written_again(repository):
    assert is_reused(repository)
    assert sh(repository.top, "ls -A .worktrees") == "second"
    assert not list(spares.shelf_of(repository).glob("ready-*"))


@pytest.mark.parametrize(
    "change",
    [
        "echo '* eol=crlf' > .gitattributes; git add .gitattributes; git commit -qm third",
        "echo '* eol=crlf' > .git/info/attributes",
        "git config core.autocrlf true",
        "git config filter.strip.smudge ./strip",
        "git config mesh.reuseWorktrees false",
    ],
)
def test_a_spare_is_deleted_if_git_would_now_write_other_files(repository, change):
    assert not is_reused(repository, change)
    assert not list(spares.shelf_of(repository).glob("ready-*"))


def test_nothing_is_reused_with_a_shared_build_folder_or_after_a_restart(repository, monkeypatch):
    boots = iter(range(9))
    monkeypatch.setattr(spares, "boot", lambda: next(boots))
    assert not is_reused(repository)
    monkeypatch.setenv("CARGO_TARGET_DIR", "/shared")
    assert not spares.is_enabled(repository)


def test_a_worktree_that_is_a_link_leaves_its_target_alone(repository, tmp_path):
    worktree = made(repository, "first", "first")
    worktree.folder.rename(tmp_path / "moved")
    worktree.folder.symlink_to(tmp_path / "moved")
    worktree.remove()
    assert (tmp_path / "moved/src/a").exists()


def test_a_kill_before_the_checkout_leaves_no_work_to_commit(repository, monkeypatch):
    made(repository, "first", "first").remove()
    run, seen = Git.run, []

    def look(git, *arguments, **options):
        if "reset" in arguments:
            worktree = Worktree.named(repository, "second")
            seen.append((worktree.is_half_made(), worktree.is_usable()))
        return run(git, *arguments, **options)

    monkeypatch.setattr(Git, "run", look)
    assert made(repository, "second", "HEAD").is_usable()
    assert seen == [(True, False)]


@pytest.mark.parametrize("keep", ["", "git config mesh.keep built"])
def test_a_check_inherits_no_index_flag(repository, keep):
    sh(repository.top, keep)
    check = "grep -qx a src/a && git update-index --skip-worktree src/a && echo x > src/a"
    with closing(Shell()) as shell, closing(mergers(repository, shell, check, None)(0)) as merger:
        assert [merger.run_check(repository.head()).code for _ in range(2)] == [0, 0]


def test_spares_go_when_they_are_old_or_the_disk_is_full(repository, monkeypatch):
    def ready():
        leftovers.remove_checks(repository)
        homes = repository.state, leftovers.checks_stem(repository).parent
        return [path for home in homes for path in home.rglob("ready-*")]

    def leave():
        made(repository, "first", "first").remove()
        with closing(Shell()) as shell, closing(mergers(repository, shell, "true", None)(0)) as job:
            job.run_check(repository.head())

    leave()
    assert len(ready()) == 2
    for path in ready():
        os.utime(path, (0, time.time() - spares.UNUSED_S_MAX - 1))
    assert ready() == []
    leave()
    monkeypatch.setattr(spares, "is_full", lambda _: True)
    assert ready() == []


def test_the_newest_spare_is_taken(repository):
    worktrees = [made(repository, name, "HEAD") for name in ("older", "newer")]
    inodes = [(worktree.folder / "still/e").stat().st_ino for worktree in worktrees]
    for worktree in worktrees:
        worktree.remove()
    older, _ = sorted(spares.shelf_of(repository).glob("ready-*"))
    made(repository, "next", "HEAD")
    assert list(spares.shelf_of(repository).glob("ready-*")) == [older]
    assert (older / "files/still/e").stat().st_ino == inodes[0]
