"""The operation `index_check`, with which `mesh doctor` finds damage that no query notices."""

from __future__ import annotations

import sqlite3
from typing import TypedDict

import trio

from mesh.features.index.service import index_of
from mesh.operations.args import IndexCheckArgs
from mesh.operations.context import Context
from mesh.storage.index_file import NAME, find_damage
from mesh.storage.schema import storage_error


class IndexCheck(TypedDict):
    """The damage for which the search index is now rebuilt; None if it is intact."""

    damage: str | None


async def index_check(context: Context, _: IndexCheckArgs) -> IndexCheck:
    """Check the index file, and discard it if it is damaged. Cost: copies and reads the file."""
    home = context.node.home.path
    try:
        damage = await trio.to_thread.run_sync(find_damage, home)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(home / NAME, "check the search index", error) from error
    if damage:
        index_of(context.node).rebuild(damage)
    return {"damage": damage or None}
