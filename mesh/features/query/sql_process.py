"""
The child process that runs one SQL query, so that its memory and time can be limited.

It reads a JSON request from standard input and writes a JSON reply. It is run as a script, and
imports only the standard library.
"""

from __future__ import annotations

import json
import signal
import sqlite3
import sys
from contextlib import closing
from itertools import islice
from typing import Any, Final

_ALLOWED: Final = frozenset(
    {sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE}
)


def run(request: dict[str, Any]) -> dict[str, Any]:
    """
    Run a read-only SQL query, and return its `columns` and `rows` or SQLite's `error`.

    Raises MemoryError if the query exceeds its limit on memory or on the result's size.
    """
    with closing(sqlite3.connect(request["uri"], uri=True)) as database:
        database.execute(f"PRAGMA hard_heap_limit = {request['memory_bytes']:d}")
        # Temporary tables then count against that limit instead of filling the disk.
        database.execute("PRAGMA temp_store = MEMORY")
        database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, request["result_bytes"])
        database.set_authorizer(lambda action, *_: 0 if action in _ALLOWED else 1)
        rows = []
        size = 0
        try:
            cursor = database.execute(request["query"])
            for row in islice(cursor, request["rows"]):
                rows.append([_json_cell(cell) for cell in row])
                size += len(json.dumps(rows[-1]))
                if size > request["result_bytes"]:
                    raise MemoryError
        except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
            if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_TOOBIG:
                raise MemoryError from error
            return {"error": str(error)}
        return {"columns": [column[0] for column in cursor.description or ()], "rows": rows}


def _json_cell(cell: object) -> object:
    if isinstance(cell, float) and abs(cell) == float("inf"):
        return str(cell)
    return cell.hex() if isinstance(cell, bytes) else cell


def main() -> None:
    request = json.load(sys.stdin)
    # The node kills this process at the time limit. The alarm does so if the node has died.
    signal.alarm(int(request["seconds"]) + 5)
    try:
        reply = run(request)
    except MemoryError:
        reply = {"too_large": True}
    json.dump(reply, sys.stdout)


if __name__ == "__main__":
    main()
