"""Disk usage of the database, by table."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from mesh.storage.schema import storage_error
from mesh.storage.side_readers import side_reader


def sizes(path: Path) -> dict[str, int] | None:
    """
    Return the size of each table with its indexes, or None if SQLite cannot report it.

    Thread-safe. Cost: reads the whole file, about a second per GB.

    Raises:
        StorageError: The database cannot be read.
    """
    try:
        with side_reader(path) as reader:
            rows = reader.execute(
                "SELECT tbl_name, sum(pgsize) FROM dbstat "
                "JOIN sqlite_master USING (name) GROUP BY tbl_name"
            )
            return dict(rows.fetchall())
    except sqlite3.OperationalError:
        return None
    except sqlite3.Error as error:
        raise storage_error(path, "read", error) from error
