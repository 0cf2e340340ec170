"""
An index of the commits that have a task's trailer, so that each commit is read only once.

It is a cache in the clone, which may be deleted at any time. It lists commits of every history
that was searched, so callers check which of them a tip contains.
"""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing, suppress
from typing import Final

from mesh.worker.git.clones.repository import Repository

TRAILER: Final = "Mesh-Task"
#: The latest tips whose whole history is indexed. There are several if a clone has several targets.
_TIPS_MAX: Final = 16
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS tips (id TEXT UNIQUE);
CREATE TABLE IF NOT EXISTS landings (key, id, UNIQUE (key, id));
"""


def commits_with(repository: Repository, tip: str, key: str) -> list[str]:
    """Return commits with the trailer *key*, newest first. None in *tip*'s history is missing."""
    path = repository.state / "landings.db"
    try:
        with repository.lock("landings"):
            return _search(repository, str(path), tip, key)
    except sqlite3.Error:
        # It is damaged, or the disk is full.
        with suppress(OSError):
            path.unlink()
        return _search(repository, ":memory:", tip, key)


def _search(repository: Repository, path: str, tip: str, key: str) -> list[str]:
    with closing(sqlite3.connect(path)) as index, index:
        index.executescript(_SCHEMA)
        tips = [known for (known,) in index.execute("SELECT id FROM tips")]
        if tip not in tips:
            index.executemany(
                "INSERT OR IGNORE INTO landings VALUES (?, ?)", _read(repository, tip, tips)
            )
            newest = index.execute("INSERT INTO tips VALUES (?)", (tip,)).lastrowid
            index.execute("DELETE FROM tips WHERE rowid <= ? - ?", (newest, _TIPS_MAX))
        found = index.execute("SELECT id FROM landings WHERE key = ? ORDER BY rowid DESC", (key,))
        return [commit for (commit,) in found]


def _read(repository: Repository, tip: str, known: list[str]) -> list[tuple[str, str]]:
    """Return the trailers that *tip* has and *known* tips lack, oldest first."""
    # Not only first parents: after a `git pull`, earlier landings are behind a second parent.
    search = ("--fixed-strings", f"--grep={TRAILER}: ", "--format=%x00%H%n%B", "--reverse")
    # Raise if *tip* is missing, since `--ignore-missing` below would hide that.
    repository.tree_of(tip)
    listed = repository.git("rev-list", *search, "--ignore-missing", tip, "--not", *known, "--")
    return [
        (key, message.partition("\n")[0])
        for message in listed.split("\0")[1:]
        for key in re.findall(f"(?m)^{TRAILER}: ([a-z0-9/]+)$", message)
    ]
