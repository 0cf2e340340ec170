"""Git hooks: a failing check becomes one task, and a commit is recorded on the task it names."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from mesh.observe.masking import HIDDEN
from mesh.worker.git.clones import hooks
from mesh.worker.git.clones.repository import Repository
from tests.cli.machine import ROOT, Machine

Git = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository whose check is the script `check`, with `mesh` on its hooks' PATH."""
    mesh = tmp_path / "bin" / "mesh"
    mesh.parent.mkdir()
    mesh.write_text(f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -m cli "$@"\n')
    mesh.chmod(0o755)
    folder = tmp_path / "shop"
    subprocess.run(["git", "init", "-q", "-b", "main", str(folder)], check=True)
    (folder / "check").write_text("#!/bin/sh\n[ ! -e broken ] || { cat broken; exit 3; }\n")
    (folder / "check").chmod(0o755)
    return folder


@pytest.fixture
def git(repository: Path) -> Git:
    names = {
        f"GIT_{who}_{what}": "x@x" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")
    }
    path = f"{repository.parent / 'bin'}:{os.environ['PATH']}"

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["git", *arguments],
            cwd=repository,
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, **names, "PATH": path},
        )

    return run


@pytest.mark.full
def test_a_failing_check_is_one_task_until_it_passes(
    running: Machine, repository: Path, git: Git
) -> None:
    running.ok("error", "add", "error: no ink", "--fix", "buy ink")
    running.ok("install-hooks", "--", "./check", cwd=repository)
    (repository / "broken").write_text("error: no ink\n")
    git("add", ".")
    for _ in range(2):
        refused = git("commit", "-m", "x")
        assert refused.returncode == 1
        assert "error: no ink" in refused.stderr and "known fix: buy ink" in refused.stderr
    (task,) = running.ok("list", "--kind", "task")
    assert task["title"] == "check fails on main"
    assert task["fields"]["description"] == "error: no ink\n"
    assert task["fields"]["files"] == ["broken", "check"]
    git("rm", "-qf", "broken")
    done = git("commit", "-m", f"Buy ink\n\nmesh: {task['short']}")
    assert done.returncode == 0, done
    task = running.ok("show", task["id"])
    assert task["status"] == "completed"
    (commit,) = task["fields"]["commits"]
    assert commit == f"{git('rev-parse', 'HEAD').stdout[:12]} Buy ink"


@pytest.mark.full
def test_existing_hook_is_chained_and_restored(
    running: Machine, repository: Path, git: Git
) -> None:
    assert running.run("install-hooks", cwd=repository).returncode == 2
    hooks = repository / ".git" / "hooks"
    before = {path.name for path in hooks.iterdir()}
    for name in ("pre-commit", "post-commit"):
        (hooks / name).write_text(f"#!/bin/sh\necho {name} >> ran\n")
        (hooks / name).chmod(0o755)
    for _ in range(2):
        running.ok("install-hooks", cwd=repository)
    git("add", "check")
    assert git("commit", "-m", "x").returncode == 0
    assert (repository / "ran").read_text().split() == ["pre-commit", "post-commit"]
    running.ok("install-hooks", "--remove", cwd=repository)
    assert {path.name for path in hooks.iterdir()} == before | {"pre-commit", "post-commit"}
    assert (hooks / "pre-commit").read_text() == "#!/bin/sh\necho pre-commit >> ran\n"


@pytest.mark.full
def test_commit_succeeds_without_the_mesh(founded: Machine, repository: Path, git: Git) -> None:
    founded.ok("install-hooks", "--", "./check", cwd=repository)
    git("add", "check")
    (founded.home / "identity.key").unlink()
    assert git("commit", "-m", "x\n\nmesh: k7f2").returncode == 0
    (repository.parent / "bin" / "mesh").unlink()
    assert git("commit", "--allow-empty", "-m", "y").returncode == 0


def script(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.mark.full
@pytest.mark.integration
def test_hooks_of_a_manager_keep_their_names_and_folder(
    founded: Machine, repository: Path, git: Git
) -> None:
    git("config", "core.hooksPath", ".husky/_")
    for name in ("pre-commit", "commit-msg"):
        script(repository / ".husky" / "_" / name, 'echo "$0" >> ran; [ ! -e "refuse-${0##*/}" ]')
    for _ in range(2):
        founded.ok("install-hooks", "--", "true", cwd=repository)
    (repository / "refuse-commit-msg").touch()
    assert git("commit", "--allow-empty", "-m", "x").returncode == 1
    assert (repository / "ran").read_text().split() == [
        ".husky/_/pre-commit",
        ".husky/_/commit-msg",
    ]
    founded.ok("install-hooks", "--remove", cwd=repository)
    assert git("config", "core.hooksPath").stdout == ".husky/_\n"


def test_a_global_hooks_folder_is_run_and_not_changed(
    repository: Path, git: Git, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    git("config", "--global", "core.hooksPath", str(tmp_path / "hooks"))
    script(tmp_path / "hooks" / "pre-commit", "touch global-ran")
    hooks.install(Repository.open(repository), "absent-mesh", ["false"])
    assert git("commit", "--allow-empty", "-m", "x").returncode == 1
    assert (repository / "global-ran").exists()
    assert [path.name for path in (tmp_path / "hooks").iterdir()] == ["pre-commit"]
    hooks.remove(Repository.open(repository))
    assert git("config", "--local", "core.hooksPath").returncode == 1
    assert git("commit", "--allow-empty", "-m", "x").returncode == 0


def test_the_pre_commit_framework_chains_our_hook(repository: Path, git: Git) -> None:
    folder = repository / ".git" / "hooks"
    script(folder / "pre-commit", '# File generated by pre-commit\n"$0.legacy"')
    hooks.install(Repository.open(repository), "absent-mesh", ["false"])
    assert git("config", "core.hooksPath").returncode == 1, "`pre-commit install` would refuse"
    assert git("commit", "--allow-empty", "-m", "x").returncode == 1
    hooks.remove(Repository.open(repository))
    assert not (folder / "pre-commit.legacy").exists()


def test_an_installation_of_the_last_release_is_undone(repository: Path) -> None:
    folder = repository / ".git" / "hooks"
    script(folder / "pre-commit", "# written by mesh install-hooks; --remove takes it out")
    script(folder / "pre-commit.before-mesh", "echo mine")
    hooks.install(Repository.open(repository), "mesh", [])
    assert (folder / "pre-commit").read_text() == "#!/bin/sh\necho mine\n"
    assert not (folder / "pre-commit.before-mesh").exists()


def test_the_hook_masks_secrets_and_ends_what_its_check_started(
    running: Machine, repository: Path, git: Git, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DEPLOY_TOKEN", "made-up-value-123456")
    (repository / "check").write_text("#!/bin/sh\nsleep 600 &\necho with $DEPLOY_TOKEN; exit 1\n")
    running.ok("install-hooks", "--", "./check", cwd=repository)
    git("add", ".")
    assert git("commit", "-m", "x").returncode == 1
    (task,) = running.ok("list", "--kind", "task")
    assert running.ok("show", task["id"])["fields"]["description"].strip() == f"with {HIDDEN}"
