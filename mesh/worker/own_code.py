"""
Keeping a command in a worktree from running the code of the user's checkout.

An editable install names the checkout by its absolute path, so a check would test that instead of
the merge. `redirect` makes every Python load `python_path/sitecustomize.py`, which imports from the
worktree instead. A command can drop PYTHONPATH, and with it that file. `watched` therefore has such
a Python leave its bytecode in a folder that shows what it has imported.

That misses a script which runs `python -I`, `python -E` or `env -i`, since those drop the folder's
variable too. It also misses a check that combines `-B` with a PYTHONPATH of its own.
"""

from __future__ import annotations

import os
import re
import shlex
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from mesh.core.errors import Precondition
from mesh.worker import outside
from mesh.worker.confinement import is_confined
from mesh.worker.obstacles import LandingError

_PYTHON_PATH: Final = str(Path(__file__).with_name("python_path"))
#: Search paths that tools such as direnv point into the checkout.
_SEARCH_PATHS: Final = ("PATH", "NODE_PATH", "RUBYLIB", "PERL5LIB", "CLASSPATH")
#: A Python from PATH that ignores its variables.
_DEAF: Final = re.compile(r"(?<![\w/.-])python[\d.]*(?: +-[A-Za-z]+)*? +-[bBdOPqRsuvx]*[IE]")
#: A check that chooses an environment of its own.
_SWITCHES: Final = re.compile(r"\bactivate\b|\bPATH=|\b(uv|poetry|pdm|hatch|pipenv|conda) run\b")
#: What installers write for an editable install: path files, and the modules that those import.
_INSTALL_FILES: Final = ("*.pth", "__editable__*.py", "_*editable*.py")


class ChecksCheckout(LandingError, Precondition):
    """The check would test the user's checkout instead of the merge."""

    code = "checks_checkout"
    is_shared = True
    exits_as = Precondition

    def __init__(self, cause: str) -> None:
        super().__init__(
            f"the check would test your checkout instead of the merge: {cause}",
            hint="keep PYTHONPATH, as in PYTHONPATH=$PYTHONPATH:DIR, and leave out -I and -E; or "
            "give checks their own environment: --setup 'python3 -m venv .venv && .venv/bin/pip "
            "install -e .' --check '.venv/bin/python -m pytest'",
        )


def redirect(
    argv: Sequence[str], environment: Mapping[str, str], folder: Path
) -> tuple[Sequence[str], Mapping[str, str]]:
    """Return a command that uses *folder*'s worktree wherever it would use another checkout."""
    own = folder.resolve()
    if not (others := _other_checkouts(own)):
        return argv, environment
    listed = "\n".join(map(str, (own, *others)))
    if is_confined():
        # Set inside the cell, since the tool that makes it must not run the worktree's code.
        path = f"{shlex.quote(_PYTHON_PATH)}${{PYTHONPATH:+:$PYTHONPATH}}"
        script = f'MESH_CHECKOUTS=$0 PYTHONPATH={path}; export MESH_CHECKOUTS PYTHONPATH; exec "$@"'
        return ("/bin/sh", "-c", script, listed, *argv), environment
    inherited = environment.get("PYTHONPATH")
    variables = {
        name: os.pathsep.join(_twins_first(environment[name], own, others))
        for name in _SEARCH_PATHS
        if name in environment
    }
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, (_PYTHON_PATH, inherited)))
    return argv, {**environment, **variables, "MESH_CHECKOUTS": listed}


def _other_checkouts(own: Path) -> list[Path]:
    """Return the other worktrees of the clone, if *own* is a linked one. This runs no git."""

    def target(pointer: Path) -> Path:
        text = os.fsdecode(pointer.read_bytes()).removeprefix("gitdir: ").rstrip("\n")
        return (pointer.parent / text).resolve()

    found = set()
    with suppress(OSError):
        common = target(target(own / ".git") / "commondir")
        # A submodule's git directory is elsewhere, and names its checkout.
        named = re.search(r"(?m)^\s*worktree = (.+)", os.fsdecode((common / "config").read_bytes()))
        if named or common.name == ".git":
            found.add((common / (named[1] if named else "..")).resolve())
        found.update(filter(None, [outside.recorded(common)]))
        for pointer in common.glob("worktrees/*/gitdir"):
            with suppress(OSError):
                found.add(target(pointer).parent)
    return sorted(found - {own})


def _twins_first(search_path: str, own: Path, others: Sequence[Path]) -> Iterator[str]:
    """Yield the entries, each after its counterpart in the worktree *own* if that exists."""
    for entry in search_path.split(os.pathsep):
        path = Path(os.path.realpath(entry))
        tops = [top for top in (own, *others) if path.is_relative_to(top)]
        # Whether a command gets the active environment or a new one is its user's choice.
        if entry.startswith("/") and tops and not os.path.lexists(path.parent / "pyvenv.cfg"):
            twin = own / path.relative_to(max(tops))
            if twin != path and os.path.lexists(twin):
                yield str(twin)
        yield entry


@contextmanager
def watched(check: str, checkout: Path) -> Iterator[dict[str, str]]:
    """
    Yield the further variables with which to run *check*.

    Raises:
        ChecksCheckout: The check ignores the redirection, and imports from *checkout*.
    """
    install = None
    # A sandbox hides the checkout, so there such a check fails by itself.
    if not is_confined():
        install = _editable_install(checkout, _searched())
        if install and (deaf := _DEAF.search(check)) and not _SWITCHES.search(check):
            raise ChecksCheckout(f"`{deaf[0]}` ignores PYTHONPATH, and {install} leads there")
        install = install or _editable_install(checkout, [checkout / ".venv"])
    if install is None:
        yield {}
        return
    with tempfile.TemporaryDirectory(prefix="mesh-bytecode-", ignore_cleanup_errors=True) as folder:
        yield {
            "PYTHONPYCACHEPREFIX": folder,
            "PYTHONDONTWRITEBYTECODE": "",
            # What a Python that is redirected goes back to.
            "MESH_PYCACHEPREFIX": os.environ.get("PYTHONPYCACHEPREFIX", ""),
            "MESH_DONTWRITEBYTECODE": os.environ.get("PYTHONDONTWRITEBYTECODE", ""),
        }
        if source := next(_imported(Path(folder), checkout), None):
            raise ChecksCheckout(f"it replaces PYTHONPATH, so {install} made it import {source}")


def _imported(bytecode: Path, checkout: Path) -> Iterator[Path]:
    """Yield the checkout's own source files for which the folder *bytecode* has an entry."""
    for parent, folders, names in os.walk(bytecode):
        source = Path("/", os.path.relpath(parent, bytecode))
        if source.name == "site-packages" or os.path.lexists(source / "pyvenv.cfg"):
            folders.clear()
        elif source.resolve().is_relative_to(checkout):
            if os.path.lexists(source / "os.py") or source.resolve().is_relative_to(_PYTHON_PATH):
                folders.clear()  # The standard library, in a checkout that is the user's home.
            else:
                yield from (source / f"{name.partition('.')[0]}.py" for name in sorted(names))


def _searched() -> list[Path]:
    """Return the prefixes whose packages the Pythons on PATH use, also behind pyenv's shims."""
    folders = [Path(entry) for entry in os.environ.get("PATH", "").split(os.pathsep) if entry]
    versions = (p for f in folders if f.name == "shims" for p in f.parent.glob("versions/*"))
    return [*(folder.parent for folder in folders), *versions, Path.home() / ".local"]


def _editable_install(checkout: Path, prefixes: Sequence[Path]) -> Path | None:
    """Return a file by which a Python under one of *prefixes* imports from *checkout*."""
    named = re.compile(re.escape(os.fsencode(checkout)) + rb"(?![^/'\"\r\n])")
    for prefix in dict.fromkeys(prefixes):
        with suppress(OSError):
            for site in prefix.glob("lib/python3*/*-packages"):
                for file in (file for name in _INSTALL_FILES for file in site.glob(name)):
                    if named.search(file.read_bytes()):
                        return file
    return None
