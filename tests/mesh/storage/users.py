"""Helpers that run as a user to whom file permissions apply, which they do not to root."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

NOBODY = 65534


@contextmanager
def unprivileged() -> Iterator[None]:
    """If root, switch to the user nobody for the block; other users stay as they are."""
    if os.geteuid() != 0:
        yield
        return
    try:
        os.setresuid(NOBODY, NOBODY, 0)
    except OSError as error:
        pytest.skip(f"root cannot be another user here: {error}")
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


def chown_unprivileged(folder: Path) -> None:
    """Give *folder* and its contents to the user that `unprivileged` switches to."""
    if os.geteuid() == 0:
        for path in (folder, *folder.rglob("*")):
            os.chown(path, NOBODY, -1, follow_symlinks=False)


@contextmanager
def inaccessible(path: Path) -> Iterator[None]:
    """Remove all permissions from *path* for the block."""
    mode = path.stat().st_mode
    path.chmod(0)
    try:
        yield
    finally:
        path.chmod(mode)


@contextmanager
def open_folder() -> Iterator[Path]:
    """Yield a folder that every user can reach; pytest's own admits only its owner."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name).resolve()
        folder.chmod(0o755)
        with unprivileged():
            is_reached = os.access(folder, os.R_OK | os.X_OK)
        if not is_reached:
            pytest.skip(f"not everybody may go to {folder}")
        yield folder
