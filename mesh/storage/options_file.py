"""
The file in which a starting node saves its options while `config.toml` is a link.

Earlier releases did not use this file, so a user may have a *foreign* file of the same name. Only
the node's own file begins with `HEADER`.
"""

from __future__ import annotations

import os
from itertools import count
from pathlib import Path
from typing import Final

from mesh.storage.home import OPTIONS_FILE

HEADER: Final = "Options that override the linked config.toml, until `mesh up --reset`."


def is_foreign(home: Path) -> bool:
    """Whether the home has a file of that name that no node has written."""
    try:
        with (home / OPTIONS_FILE).open("rb") as file:
            return not file.readline().startswith(f"# {HEADER}".encode())
    except OSError:
        return False


def is_ignored(home: Path) -> bool:
    """Whether to ignore a foreign file. If `config.toml` is a link, even a foreign file is read."""
    return not os.path.islink(home / "config.toml") and is_foreign(home)  # noqa: PTH114 - never raises


def set_aside(home: Path) -> None:
    """Rename a foreign file, so that the node can write or remove its own."""
    if is_foreign(home):
        names = (home / f"{OPTIONS_FILE}.{number}.bak" for number in count(1))
        (home / OPTIONS_FILE).rename(next(it for it in names if not os.path.lexists(it)))
