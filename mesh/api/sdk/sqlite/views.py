"""Conversion of a SQLite task file's rows to the JSON objects that a node would return."""

from __future__ import annotations

import json
import sqlite3
import time
from typing import Any, Final

from crdt.classes import frozen
from mesh.api.sdk.sqlite.eligibility import stage
from mesh.core import sessions
from mesh.core.errors import NotFound, UsageError
from mesh.core.json_values import RESULT_MARK
from mesh.worknode.items.resolve import PREFIX_CHARACTERS_MIN
from mesh.worknode.lookup.names import safe_name
from mesh.worknode.swarms.inputs import INPUT
from mesh.worknode.syntax.text import ID_CHARACTERS, SHORT_CHARACTERS, iso

#: The parent of top-level Worknodes, named by `/` or `.`.
ROOT: Final = ""
_HINT: Final = "use its id, or a prefix of it"
_HOLDS: Final = "holds"
_BELOW: Final = """
WITH RECURSIVE below (id) AS (
    SELECT id FROM worknodes WHERE parent = ?
    UNION ALL SELECT w.id FROM worknodes AS w JOIN below ON w.parent = below.id)
SELECT id FROM below
"""


@frozen
class Transaction:
    """An open transaction on a SQLite task file, with the calling agent and the current time."""

    database: sqlite3.Connection
    session: str
    process: str | None
    now_ms: int
    #: The root's name in paths.
    name: str

    @classmethod
    def of(cls, database: sqlite3.Connection, args: dict[str, Any], name: str) -> Transaction:
        """Wrap an open SQLite transaction with the current time and the agent named in *args*."""
        process = args.get("process")
        return cls(database, args["session"] or "", process, round(time.time() * 1000), name)

    def query(self, statement: str, *values: object) -> list[sqlite3.Row]:
        """Run a statement and return all its rows."""
        return self.database.execute(statement, values).fetchall()

    def scalar(self, statement: str, *values: object) -> Any:
        """Run a statement and return its first value, or None if there are no rows."""
        row = self.database.execute(statement, values).fetchone()
        return None if row is None else row[0]

    def record_event(self, type_: str, node: str, data: object) -> None:
        """Append an event about the item *node* to the `events` table, for subscribers to read."""
        self.database.execute(
            "INSERT INTO events (at, type, node, session, data) VALUES (?, ?, ?, ?, ?)",
            (self.now_ms, type_, node, self.session or None, json.dumps(data)),
        )

    def set_hidden(self, node: str, name: str, text: str | None) -> None:
        """Set or remove a field that no view shows."""
        fields = json.loads(self.scalar("SELECT fields FROM worknodes WHERE id = ?", node))
        if fields.pop(name, None) != text:
            stored = json.dumps(fields if text is None else {**fields, name: text})
            self.database.execute("UPDATE worknodes SET fields = ? WHERE id = ?", (stored, node))

    # -- finding --------------------------------------------------------------------------------

    def find(self, text: str) -> sqlite3.Row:
        """
        Return the row of the item whose id is or starts with *text*.

        Raises:
            NotFound: No item matches.
            UsageError: Several items match.
        """
        prefix = text.strip().lower()
        if (
            len(prefix) < PREFIX_CHARACTERS_MIN
            or len(prefix) > ID_CHARACTERS
            or not prefix.isalnum()
        ):
            raise NotFound(f"no item matches {text!r:.200}", hint=_HINT)
        rows = self.query(
            "SELECT * FROM worknodes WHERE id >= ? AND id < ? LIMIT 2", prefix, f"{prefix}~"
        )
        if not rows:
            raise NotFound(f"no item matches {text!r:.200}", hint=_HINT)
        if len(rows) > 1:
            raise UsageError(
                f"the id prefix {text!r} is ambiguous: it matches several items",
                hint="use a longer prefix",
            )
        return rows[0]

    def resolve_subtree(self, text: str | None) -> str:
        """Resolve an id or id prefix to an item's id; None, `/` and `.` give the root's, `""`."""
        return ROOT if text is None or text.strip() in {"/", "."} else str(self.find(text)["id"])

    def below(self, subtree: str) -> frozenset[str]:
        """Return the ids of all descendants of the item *subtree*. Cost: O(descendants)."""
        return frozenset(row["id"] for row in self.query(_BELOW, subtree))

    # -- showing --------------------------------------------------------------------------------

    def view(self, node: str) -> dict[str, Any]:
        """Return the item with the id *node* as a JSON object, in the format of `mesh show`."""
        row = self.query("SELECT * FROM worknodes WHERE id = ?", node)[0]
        fields = json.loads(row["fields"])
        if row["status"] is not None:
            fields["status"] = row["status"]
        return {
            "id": node,
            "short": node[:SHORT_CHARACTERS],
            "kind": row["kind"],
            "title": fields["title"],
            "parent": row["parent"] or None,
            "path": self._path(row["parent"], fields["title"]),
            "archived": False,
            "status": row["status"],
            "priority": fields.get("priority"),
            "fields": {name: fields[name] for name in sorted(fields.keys() - {INPUT, RESULT_MARK})},
            "created": {"at": iso(row["created"]), "by": _author(row["created_by"])},
            "updated": {"at": iso(row["updated"]), "by": _author(row["updated_by"])},
            "children": self.scalar("SELECT count(*) FROM worknodes WHERE parent = ?", node),
            "stage": stage(self, row),
        }

    def _path(self, parent: str, title: str) -> str:
        names = [safe_name(title)]
        while parent:
            row = self.query("SELECT parent, fields FROM worknodes WHERE id = ?", parent)[0]
            names.append(safe_name(json.loads(row["fields"])["title"]))
            parent = row["parent"]
        return "/".join(["", self.name, *reversed(names)])

    def task_view(self, node: str) -> dict[str, Any]:
        """
        Return a task as a JSON object, with its results and its active claim.

        If it has no active claim, the calling agent's latest one is shown instead.
        """
        row = self.query("SELECT holder, result, fields FROM worknodes WHERE id = ?", node)[0]
        claims = self.query("SELECT * FROM claims WHERE node = ? ORDER BY attempt", node)
        by_number = {claim["number"]: claim for claim in claims}
        own = [claim for claim in claims if claim["session"] == self.session]
        current = by_number.get(row["holder"]) or (own[-1] if own else None)
        delivered = [self._result(claim) for claim in claims if claim["is_delivered"]]
        accepted = by_number.get(row["result"])
        result = None if accepted is None else self._result(accepted)
        return {
            **self.view(node),
            **({"has_input": True} if INPUT in json.loads(row["fields"]) else {}),
            "claim": None if current is None else self._claim(current),
            "result": result,
            "alternates": [other for other in delivered if other != result],
        }

    def _claim(self, claim: sqlite3.Row) -> dict[str, Any]:
        holds = claim["fate"] == _HOLDS
        return {
            "agent": None,
            "name": session_label(claim["session"]),
            "session": claim["session"] or None,
            "node_id": None,
            "attempt": claim["attempt"],
            "token": f"{claim['attempt']:016x}{claim['number']:024x}",
            "since": iso(claim["since"]),
            "lease": "held" if holds else "over",
            "away": False,
            "won": holds and claim["session"] == self.session,
            "told": None if holds else claim["fate"],
        }

    def _result(self, claim: sqlite3.Row) -> dict[str, Any]:
        return {
            "by": session_label(claim["session"]),
            "attempt": claim["attempt"],
            "at": iso(claim["ended"]),
            "text": claim["result"],
            "document": None,
        }


def _author(session: str | None) -> str | None:
    return session_label(session) if session else None


def session_label(session: str) -> str:
    """Return the display name of an agent, from its session name."""
    return sessions.label(session) or "somebody"
