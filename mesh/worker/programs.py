"""External programs: finding those that users name, and running git."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from mesh.core.errors import NotFound, Precondition

GIT: Final = shutil.which("git") or "git"


def find_program(name: str) -> str:
    """
    Return the path of the program that a shell would run for *name*.

    Raises:
        NotFound: It does not exist or is not executable.
    """
    path = shutil.which(name)
    if path is not None:
        return path
    if not Path(name).is_file():
        raise NotFound(
            f"the command {name!r:.200} was not found",
            hint="pass its full path, or add its folder to $PATH",
        )
    if "/" not in name and shutil.which(f"./{name}"):
        raise NotFound(
            f"the command {name!r:.200} is not in $PATH",
            hint=f"to run the file in this folder, use ./{name}",
        )
    raise NotFound(f"{name!r:.200} is not executable", hint="make it executable with `chmod +x`")


def git(*arguments: str) -> str:
    """
    Run git with these arguments and return its output.

    Raises:
        Precondition: Git failed, for example outside a repository.
    """
    done = subprocess.run(  # noqa: S603 - git, with our own arguments
        (GIT, *arguments), capture_output=True, text=True, errors="replace", check=False
    )
    if done.returncode:
        errors = done.stderr.strip().splitlines() or ["no error message"]
        raise Precondition(
            f"git {arguments[0]} failed: {errors[-1]}", hint="run this command in a git repository"
        )
    return done.stdout.strip()
