"""
What Python's tools keep outside a worktree, and find again by its path.

A lander's checks all run at one path, so one check would get what another has installed or built.
"""

from __future__ import annotations

import base64
import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.worker.confinement import is_confined
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.watchdog import delete_folder

_MANIFESTS: Final = (":(glob)**/pyproject.toml", ":(glob)**/setup.py", ":(glob)**/Pipfile")
#: The names of virtual environments, around the id of a path.
_POETRY: Final = "*-{}-py*"
_PIPENV: Final = "*-{}"
_HATCH: Final = "env/virtual/*/{}"


def forget(worktree: Worktree) -> None:
    """Delete the virtual environments of *worktree*, and make uv build its packages again."""
    manifests = [worktree.folder / name for name in worktree.git.paths("ls-files", *_MANIFESTS)]
    for manifest in manifests:
        # uv reuses a build until the manifest's inode changes, whatever has become of the sources.
        with suppress(OSError):
            status = manifest.lstat()
            os.utime(manifest, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)
        path_id = _id_of(manifest if manifest.name == "Pipfile" else manifest.parent)
        for store, pattern in _stores(worktree):
            for environment in list(store.glob(pattern.format(path_id))):
                delete_folder(environment)
    if manifests:
        worktree.git.run("update-index", "-q", "--refresh")


def _id_of(path: Path) -> str:
    """Return the id that Poetry, Pipenv and Hatch all derive from a path."""
    return base64.urlsafe_b64encode(hashlib.sha256(os.fsencode(path)).digest())[:8].decode()


def _stores(worktree: Worktree) -> Iterator[tuple[Path, str]]:
    if is_confined():
        # The other tools use the private home, which ends with its command.
        store = worktree.repository.state.resolve() / "cache/check/pypoetry/virtualenvs"
        if os.path.realpath(store) == str(store):
            yield store, _POETRY
        return
    home = Path.home()
    cache = _moved("XDG_CACHE_HOME", home / ".cache")
    data = _moved("XDG_DATA_HOME", home / ".local/share")
    for folder in (cache, home / "Library/Caches"):
        poetry = _moved("POETRY_CACHE_DIR", folder / "pypoetry")
        yield _moved("POETRY_VIRTUALENVS_PATH", poetry / "virtualenvs"), _POETRY
    for folder in (data, home / "Library/Application Support"):
        yield _moved("HATCH_DATA_DIR", folder / "hatch"), _HATCH
    yield _moved("WORKON_HOME", data / "virtualenvs"), _PIPENV


def _moved(variable: str, default: Path) -> Path:
    return Path(os.environ.get(variable) or default)
