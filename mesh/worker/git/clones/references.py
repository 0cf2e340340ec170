"""
Repairing the worker's own git references after a kill or a power failure.

Callers name the references by patterns, which never cover the user's own, and hold the lock under
which workers write them.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from mesh.worker.git.clones.process import is_commit_id

if TYPE_CHECKING:
    from mesh.worker.git.clones.repository import Repository

#: A git that takes none of our locks, such as the user's `git gc`, gets this long to finish with a
#: reference. Git itself waits 0.1 s (`core.filesRefLockTimeout`).
LOCKED_S_MAX: Final = 2.0


def repair(repository: Repository, *patterns: str) -> None:
    """Unlock and restore the references whose names start with one of the glob *patterns*."""
    unlock(repository, *patterns)
    restore(repository, *patterns)


def restore(repository: Repository, *patterns: str) -> None:
    """
    Reset each broken reference to its last commit that this clone has, or else delete it.

    This needs no lock: git replaces a reference in one step, so it is never broken for a moment.
    """
    values = {}
    for path in _files(repository, patterns):
        with suppress(FileNotFoundError):
            value = path.read_text(errors="replace").strip()
            if path.suffix != ".lock" and not value.startswith("ref:"):
                values[path] = value
    present = _present(repository, list(values.values()))
    for path in (path for path, value in values.items() if value not in present):
        name = path.relative_to(repository.common).as_posix()
        logged = _logged(repository.common / "logs" / name)
        intact = _present(repository, logged)
        path.unlink(missing_ok=True)
        if last := next((commit for commit in reversed(logged) if commit in intact), None):
            repository.git("update-ref", "-m", "mesh", name, last)


def _files(repository: Repository, patterns: tuple[str, ...]) -> list[Path]:
    found: set[Path] = set()
    for pattern in patterns:
        # Git deletes a folder of references when it becomes empty.
        with suppress(FileNotFoundError):
            for path in repository.common.glob(f"{pattern}*"):
                found.update(path.rglob("*") if path.is_dir() else [path])
    return sorted(path for path in found if path.is_file())


def unlock(repository: Repository, *patterns: str) -> None:
    locks = [path for path in _files(repository, patterns) if path.suffix == ".lock"]
    before = list(map(_identity, locks))
    if locks:
        repository.clock.sleep(LOCKED_S_MAX)
    for lock, identity in zip(locks, before, strict=True):
        if identity is not None and _identity(lock) == identity:
            lock.unlink(missing_ok=True)


def _identity(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_ctime_ns


def _present(repository: Repository, values: list[str]) -> set[str]:
    asked = "".join(f"{value}\n" for value in values if is_commit_id(value))
    if not asked:
        return set()
    # The line of an object that is missing has a second word.
    return set(repository.git("cat-file", "--batch-check=%(objectname)", stdin=asked).split("\n"))


def _logged(reflog: Path) -> list[str]:
    """Return the values that a reference has had, oldest first."""
    try:
        lines = reflog.read_text(errors="replace").splitlines()
    except FileNotFoundError:
        return []
    return [value for line in lines for value in line.split(" ")[1:2]]
