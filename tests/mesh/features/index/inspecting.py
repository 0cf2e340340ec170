"""What an index stores and finds."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from mesh.features.index.items import ItemReader
from mesh.features.index.service import current_index
from mesh.features.index.spent import write_spent
from mesh.features.index.tables import Tables, schema
from mesh.node.node import Node
from mesh.storage.index_file import NAME, open_index
from tests.mesh.features.members import Member

SECRET = "zq7xkj9wv3secret"
_TABLES = (
    "SELECT id, item.* FROM item",
    "SELECT id, text.* FROM text LEFT JOIN item USING (key)",
    "SELECT id, words.rowid, words.* FROM words LEFT JOIN item ON key = words.rowid",
    "SELECT task, 0, * FROM spent",
)


async def titles(member: Member, query: str) -> set[str]:
    return {task["title"] for task in await member.do("search", text=query)}


def _bytes_of(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:  # A thread has deleted its draft.
        return b""


def contents(home: Path) -> bytes:
    return b"".join(map(_bytes_of, home.glob(f"{NAME}*")))


def files_with(home: Path, text: str) -> list[str]:
    """Return the files of a home that have *text* anywhere in their bytes."""
    files = (path for path in home.rglob("*") if path.is_file())
    return [path.name for path in files if text.encode() in _bytes_of(path)]


async def check_index(node: Node) -> None:
    """Assert that a node's index has the rows that a new one would have, apart from their keys."""
    index = await current_index(node)
    store = node.replica.store
    with closing(open_index(None, schema())) as database:
        fresh = Tables(database)
        database.executemany(
            "INSERT INTO actor VALUES (?, ?, ?)", index.rows("SELECT * FROM actor")
        )
        for key in {store.root, *store.worknodes}:
            item = ItemReader(node.replica).read(key)
            fresh.write({key: item})
            write_spent(database, {key: item.task_runs})
        for query in _TABLES:
            kept = {(row[0], *row[2:]) for row in index.rows(query)}
            new = {(row[0], *row[2:]) for row in database.execute(query)}
            assert kept == new, f"{query} has {kept - new} in place of {new - kept}"
