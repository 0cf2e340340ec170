"""Moves a file of tasks into a mesh: all that is in it as items, and nobody writes it after."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from mesh.api.sdk.sqlite.schema import TaskFile
from mesh.api.sdk.sqlite.views import Desk, called
from mesh.core.errors import Precondition
from mesh.features.imports.items import Item
from mesh.features.imports.lists.exported import item_of

#: Of the source of the import: a file that was moved or renamed is the same one.
SOURCE: Final = "SQLite"


def leave(path: Path, *, is_forced: bool, is_dry: bool) -> list[Item]:
    """
    All that is in the file, which takes no more work from then on.

    Args:
        path: The file.
        is_forced: Whether tasks that somebody holds are moved, too; they are free then.
        is_dry: Only look.

    Raises:
        Precondition: Somebody works on a task.
    """
    file = TaskFile(path, may_create=False, may_have_moved=True)
    try:
        with file.writing() as database:
            desk = Desk.of(database, {"session": None}, path.stem)
            held = desk.ask(
                "SELECT w.id, c.session FROM worknodes AS w JOIN claims AS c ON c.number = w.holder"
            )
            if held and not is_forced and not is_dry:
                who = ", ".join(sorted({called(row["session"]) for row in held}))
                raise Precondition(
                    f"{who:.200} has not finished {len(held)} of the tasks",
                    hint="wait for that, or give it up: --force",
                )
            if not is_dry:
                database.execute("INSERT OR REPLACE INTO notes VALUES ('moved', ?)", (desk.now_ms,))
            return list(_items(desk))
    finally:
        file.close()


def _items(desk: Desk) -> Iterator[Item]:
    needs = _needs(desk)
    for row in desk.ask("SELECT * FROM worknodes ORDER BY number"):
        said: dict[str, Any] = json.loads(row["fields"])
        item = item_of(row["id"], said["title"], row["kind"], row["parent"], said)
        item.fields |= {"status": _free(row), "created_at": row["created"]}
        item.links += [("blocks", other) for other in sorted(needs.get(row["id"], ()))]
        yield item
        yield from _results(desk, row)


def _needs(desk: Desk) -> dict[str, set[str]]:
    """What each waits for, whichever of the two says so, and nobody has waived."""
    links = {(row["name"], row["node"], row["other"]) for row in desk.ask("SELECT * FROM links")}
    found: dict[str, set[str]] = {}
    for name, node, other in links:
        if name != "waived":
            waits, needed = (other, node) if name == "blocks" else (node, other)
            if ("waived", waits, needed) not in links:
                found.setdefault(waits, set()).add(needed)
    return found


def _free(row: sqlite3.Row) -> str | None:
    """Its state; what somebody held is free."""
    return "pending" if row["holder"] is not None else row["status"]


def _results(desk: Desk, row: sqlite3.Row) -> Iterator[Item]:
    """What the task came to, as documents below it; those that did not stand are superseded."""
    found = desk.ask(
        "SELECT * FROM claims WHERE node = ? AND is_delivered ORDER BY ended", row["id"]
    )
    for claim in found:
        if claim["result"]:
            item = Item(f"{row['id']}/{claim['attempt']}", claim["result"].splitlines()[0][:200])
            item.kind, item.parent = "result", row["id"]
            status = "final" if claim["number"] == row["result"] else "obsolete"
            item.fields = {"body": claim["result"], "status": status, "created_at": claim["ended"]}
            yield item
