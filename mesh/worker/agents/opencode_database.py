"""OpenCode's database, which holds its sessions together with logins and standing permissions."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import sqlite3

#: A build from another channel adds its name.
FILES: Final = r"opencode(-\w+)?\.db(-wal)?"
#: As of version 1.19. The rows of any other table are dropped.
_KEPT: Final = frozenset(
    {
        *("migration", "data_migration", "__drizzle_migrations", "project", "project_directory"),
        *("session", "session_context_epoch", "session_input", "session_message"),
        *("message", "part", "todo", "event", "event_sequence"),
    }
)
_ANSWERS: Final = """
    WITH RECURSIVE family(id) AS (
        VALUES (?) UNION SELECT session.id FROM session JOIN family ON parent_id = family.id
    )
    SELECT id, session_id, data FROM message
    WHERE session_id IN family AND json_extract(data, '$.role') = 'assistant'
        AND EXISTS (SELECT 1 FROM part WHERE message_id = message.id)
    ORDER BY time_created, id
"""


@contextmanager
def _opened(path: Path, mode: str) -> Iterator[sqlite3.Connection]:
    import sqlite3  # noqa: PLC0415 - only this agent needs it

    try:
        uri = f"{path.absolute().as_uri()}?mode={mode}"
        with closing(sqlite3.connect(uri, uri=True, isolation_level=None)) as database:
            database.execute("PRAGMA trusted_schema = OFF")
            yield database
    except sqlite3.Error as error:
        raise OSError(f"{path.name}: {error}") from error


def keep_conversations(copy: Path) -> None:
    """Reduce the databases in the folder *copy* to their conversations. Raises OSError."""
    for path in copy.glob("*.db"):
        with _opened(path, "rw") as database:
            database.execute("PRAGMA secure_delete = ON")
            listing = "SELECT type, name FROM sqlite_master ORDER BY type = 'table'"
            for kind, name in database.execute(listing).fetchall():
                quoted = '"' + name.replace('"', '""') + '"'
                if kind in {"trigger", "view"}:
                    database.execute(f"DROP {kind} IF EXISTS {quoted}")
                elif kind == "table" and name not in _KEPT:
                    database.execute(f"DELETE FROM {quoted}")  # noqa: S608 - it is quoted
            database.execute("UPDATE project SET commands = NULL")
            for key, rules in database.execute("SELECT id, permission FROM session").fetchall():
                denials = _denials(rules)
                database.execute("UPDATE session SET permission = ? WHERE id = ?", (denials, key))


def _denials(rules: str | None) -> str | None:
    """Keep the rules by which an unattended session asks no questions."""
    with suppress(ValueError, TypeError, AttributeError, RecursionError):
        return json.dumps([r for r in json.loads(rules or "") if r.get("action") == "deny"])
    return None


def answers(folder: Path, session: str) -> Iterator[tuple[str, ...]]:
    """Yield the id, session and JSON of each answer that has begun in *session* or a subagent's."""
    for path in folder.glob("opencode*.db"):
        with suppress(OSError), _opened(path, "ro") as database:
            yield from (tuple(map(str, row)) for row in database.execute(_ANSWERS, (session,)))


def model_of(folder: Path, session: str) -> str | None:
    query = "SELECT json_extract(model, '$.providerID') || '/' || json_extract(model, '$.id')"
    for path in folder.glob("opencode*.db"):
        with suppress(OSError), _opened(path, "ro") as database:
            for (name,) in database.execute(f"{query} FROM session WHERE id = ?", (session,)):
                return name if isinstance(name, str) else None
    return None
