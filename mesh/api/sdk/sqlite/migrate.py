"""Migration of a task file into a mesh, after which the file accepts no more writes."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from mesh.api.sdk.sqlite.schema import TaskFile
from mesh.api.sdk.sqlite.views import Transaction, session_label
from mesh.core.errors import Precondition
from mesh.features.imports.items import Item
from mesh.features.imports.lists.exported import item_of

#: The import's source name. It omits the path, so a moved or renamed file is the same source.
SOURCE: Final = "SQLite"


def export_for_migration(path: Path, *, is_forced: bool, is_dry: bool) -> list[Item]:
    """
    Return a SQLite task file's content for import into a mesh, and mark the file read-only.

    Args:
        path: The task file.
        is_forced: Also migrate claimed tasks, which become unclaimed.
        is_dry: Do not modify the file.

    Raises:
        Precondition: A task is claimed, and *is_forced* is false.
    """
    file = TaskFile(path, may_create=False, may_have_moved=True)
    try:
        with file.writing() as database:
            tx = Transaction.of(database, {"session": None}, path.stem)
            claims = tx.query(
                "SELECT w.id, c.session FROM worknodes AS w JOIN claims AS c ON c.number = w.holder"
            )
            if claims and not is_forced and not is_dry:
                names = ", ".join(sorted({session_label(row["session"]) for row in claims}))
                raise Precondition(
                    f"cannot migrate: {names:.200} has not finished {len(claims)} of the tasks",
                    hint="wait for those agents to finish, or drop the claims with --force",
                )
            if not is_dry:
                database.execute("INSERT OR REPLACE INTO notes VALUES ('moved', ?)", (tx.now_ms,))
            return list(_items(tx))
    finally:
        file.close()


def _items(tx: Transaction) -> Iterator[Item]:
    needs = _needs(tx)
    for row in tx.query("SELECT * FROM worknodes ORDER BY number"):
        fields: dict[str, Any] = json.loads(row["fields"])
        item = item_of(row["id"], fields["title"], row["kind"], row["parent"], fields)
        item.fields |= {"status": _imported_status(row), "created_at": row["created"]}
        item.links += [("blocks", other) for other in sorted(needs.get(row["id"], ()))]
        yield item
        yield from _results(tx, row)


def _needs(tx: Transaction) -> dict[str, set[str]]:
    """
    Map each task's id to the ids of its dependencies, except those that a user has waived.

    A dependency may be stored as `depends_on` on the task, or as `blocks` on the other item.
    """
    links = {(row["name"], row["node"], row["other"]) for row in tx.query("SELECT * FROM links")}
    needs: dict[str, set[str]] = {}
    for name, node, other in links:
        if name != "waived":
            dependant, needed = (other, node) if name == "blocks" else (node, other)
            if ("waived", dependant, needed) not in links:
                needs.setdefault(dependant, set()).add(needed)
    return needs


def _imported_status(row: sqlite3.Row) -> str | None:
    """Return the status that a row gets when migrated to a mesh; a claimed task becomes pending."""
    return "pending" if row["holder"] is not None else row["status"]


def _results(tx: Transaction, row: sqlite3.Row) -> Iterator[Item]:
    """
    Yield the results submitted for a task as child items to import.

    If several attempts submitted one, all but the accepted result get the status `obsolete`.
    """
    claims = tx.query(
        "SELECT * FROM claims WHERE node = ? AND is_delivered ORDER BY ended", row["id"]
    )
    for claim in claims:
        if claim["result"]:
            item = Item(f"{row['id']}/{claim['attempt']}", claim["result"].splitlines()[0][:200])
            item.kind, item.parent = "result", row["id"]
            status = "final" if claim["number"] == row["result"] else "obsolete"
            item.fields = {"body": claim["result"], "status": status, "created_at": claim["ended"]}
            yield item
