"""Other programs: those that people name for the mesh to run, and git."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from mesh.core.errors import NotFound, Precondition

GIT: Final = shutil.which("git") or "git"


def find_program(name: str) -> str:
    """
    Where the program is that a shell here would run for *name*.

    Raises:
        NotFound: There is none, or it may not be run.
    """
    path = shutil.which(name)
    if path is not None:
        return path
    if not Path(name).is_file():
        raise NotFound(f"no command {name!r:.200}", hint="give its path, or look at $PATH")
    if "/" not in name and shutil.which(f"./{name}"):
        raise NotFound(f"no command {name!r:.200} in $PATH", hint=f"the one here is ./{name}")
    raise NotFound(f"{name!r:.200} may not be run", hint="make it a program: chmod +x")


def git(*words: str) -> str:
    """
    What git says here to these *words*.

    Raises:
        Precondition: It refused, as where there is no repository.
    """
    done = subprocess.run(  # noqa: S603 - git, and words of ours
        (GIT, *words), capture_output=True, text=True, errors="replace", check=False
    )
    if done.returncode:
        said = done.stderr.strip().splitlines() or ["it failed"]
        raise Precondition(f"git {words[0]}: {said[-1]}", hint="do this in a git repository")
    return done.stdout.strip()
