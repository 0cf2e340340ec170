"""A repository whose git runs the hooks that `mesh git` installs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cli.machine import ROOT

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
