"""Conversion of a task file's rows to the documents that a node returns."""

from __future__ import annotations

import json
import sqlite3
import time
from typing import Any, Final

from crdt.classes import frozen
from mesh.api.sdk.sqlite.eligibility import stage
from mesh.core import sessions
from mesh.core.errors import NotFound, UsageError
from mesh.worknode.names import safe_name
from mesh.worknode.resolve import PREFIX_CHARACTERS_MIN
from mesh.worknode.text import ID_CHARACTERS, SHORT_CHARACTERS, iso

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
class Desk:
    """One transaction and its caller."""

    database: sqlite3.Connection
    session: str
    process: str | None
    now_ms: int
    #: The root's name in paths.
    name: str

    @classmethod
    def of(cls, database: sqlite3.Connection, given: dict[str, Any], name: str) -> Desk:
        """Create the transaction context for a request with the arguments *given*."""
        process = given.get("process")
        return cls(database, given["session"] or "", process, round(time.time() * 1000), name)

    def ask(self, statement: str, *values: object) -> list[sqlite3.Row]:
        """Run a statement and return all its rows."""
        return self.database.execute(statement, values).fetchall()

    def one(self, statement: str, *values: object) -> Any:
        """Run a statement and return its first value, or None if there are no rows."""
        row = self.database.execute(statement, values).fetchone()
        return None if row is None else row[0]

    def tell(self, type_: str, node: str, data: object) -> None:
        """Record an event."""
        self.database.execute(
            "INSERT INTO events (at, type, node, session, data) VALUES (?, ?, ?, ?, ?)",
            (self.now_ms, type_, node, self.session or None, json.dumps(data)),
        )

    # -- finding --------------------------------------------------------------------------------

    def find(self, text: str) -> sqlite3.Row:
        """
        Return the Worknode whose id is or starts with *text*.

        Raises:
            NotFound: None matches.
            UsageError: Several match.
        """
        word = text.strip().lower()
        if len(word) < PREFIX_CHARACTERS_MIN or len(word) > ID_CHARACTERS or not word.isalnum():
            raise NotFound(f"no Worknode {text!r:.200}", hint=_HINT)
        found = self.ask(
            "SELECT * FROM worknodes WHERE id >= ? AND id < ? LIMIT 2", word, f"{word}~"
        )
        if not found:
            raise NotFound(f"no Worknode {text!r:.200}", hint=_HINT)
        if len(found) > 1:
            raise UsageError(
                f"{text!r} is ambiguous: it matches several items", hint="use a longer prefix"
            )
        return found[0]

    def place(self, text: str | None) -> str:
        """Resolve *text* to the id of a subtree; the root's id is empty."""
        return ROOT if text is None or text.strip() in {"/", "."} else str(self.find(text)["id"])

    def below(self, place: str) -> frozenset[str]:
        """Return the ids of a Worknode's descendants. Cost: O(descendants)."""
        return frozenset(row["id"] for row in self.ask(_BELOW, place))

    # -- showing --------------------------------------------------------------------------------

    def view(self, node: str) -> dict[str, Any]:
        """Return a Worknode in the format of `mesh show`."""
        row = self.ask("SELECT * FROM worknodes WHERE id = ?", node)[0]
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
            "fields": dict(sorted(fields.items())),
            "created": {"at": iso(row["created"]), "by": _who(row["created_by"])},
            "updated": {"at": iso(row["updated"]), "by": _who(row["updated_by"])},
            "children": self.one("SELECT count(*) FROM worknodes WHERE parent = ?", node),
            "stage": stage(self, row),
        }

    def _path(self, parent: str, title: str) -> str:
        names = [safe_name(title)]
        while parent:
            row = self.ask("SELECT parent, fields FROM worknodes WHERE id = ?", parent)[0]
            names.append(safe_name(json.loads(row["fields"])["title"]))
            parent = row["parent"]
        return "/".join(["", self.name, *reversed(names)])

    def task_view(self, node: str) -> dict[str, Any]:
        """Return a task with its claim and results, as the caller sees them."""
        row = self.ask("SELECT holder, result FROM worknodes WHERE id = ?", node)[0]
        claims = self.ask("SELECT * FROM claims WHERE node = ? ORDER BY attempt", node)
        by_number = {claim["number"]: claim for claim in claims}
        own = [claim for claim in claims if claim["session"] == self.session]
        shown = by_number.get(row["holder"]) or (own[-1] if own else None)
        delivered = [self._result(claim) for claim in claims if claim["is_delivered"]]
        standing = by_number.get(row["result"])
        result = None if standing is None else self._result(standing)
        return {
            **self.view(node),
            "claim": None if shown is None else self._claim(shown),
            "result": result,
            "alternates": [one for one in delivered if one != result],
        }

    def _claim(self, claim: sqlite3.Row) -> dict[str, Any]:
        holds = claim["fate"] == _HOLDS
        return {
            "agent": None,
            "name": called(claim["session"]),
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
            "by": called(claim["session"]),
            "attempt": claim["attempt"],
            "at": iso(claim["ended"]),
            "text": claim["result"],
            "document": None,
        }


def _who(session: str | None) -> str | None:
    return called(session) if session else None


def called(session: str) -> str:
    """Return the display name of a session."""
    return sessions.label(session) or "somebody"
