"""
Takes redacted and pruned text out of the index, and keeps all other rows.

SQLite leaves deleted text in free pages, in the gaps of pages that it has rebalanced, in the WAL
and in FTS5's segments. `secure_delete` covers only some of those. So a thread copies the index,
edits the copy, and writes its live rows into a new file, while the node goes on with the old one.

The row of an item that stays is *blanked*: it loses its text, and is queued as history. Its runs
stay in `spent`, so no claim waits until it is indexed again.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from itertools import batched
from pathlib import Path
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.index.checkpoint import Checkpoint, Redactions
from mesh.features.index.items import ANY_NAME, MEMORY_KINDS, State, storable, tag
from mesh.features.index.spent import parameters
from mesh.features.index.tables import Facts, Tables
from mesh.replica.pruning.differences import Difference
from mesh.storage.index_file import edited_copy
from mesh.worknode.syntax.fuzzy_match import unaccented
from mesh.worknode.syntax.redaction import REDACTED, SECRET_CHARS_MIN

#: What follows a secret that was cut off: an ellipsis, or the end of a field.
_CUTS: Final = "…\n"
#: SQLite allows a statement 32,766 parameters.
_CHOSEN_AT_ONCE: Final = 10_000
_KEYS: Final = "SELECT key FROM item WHERE id IN chosen"
_CHOOSE_MATCHING: Final = """
    INSERT OR IGNORE INTO chosen SELECT id FROM item CROSS JOIN text USING (key)
    WHERE instr(facts, :bytes) OR instr(batch, :head) OR instr(tags, :tag) OR CASE
        WHEN NOT instr(text, :folded_head) THEN 0
        WHEN instr(text, :folded) THEN 1
        ELSE has_part(text, :folded, :folded_head)
    END
"""
#: The row of a task is derived from its subtasks and its other parts, too.
_IS_RELATIVE: Final = f"""
    state > {State.OTHER} AND (
        id IN (SELECT parent FROM item WHERE id IN chosen)
        OR coalesce(address, id) IN (SELECT address FROM item WHERE id IN chosen)
    )
"""


@define(eq=False)
class Copy:
    """A new file for the index, and what has happened to the old one since it was begun."""

    path: Path
    #: `Checkpoint.covered_ms` at the beginning.
    covered_ms: float
    #: The redactions that the file is to reflect; None once they have changed.
    redactions: Redactions | None
    #: The items that have changed since.
    missed: set[WorknodeId] = field(factory=set)

    def write_redacted(self, secrets: Sequence[str]) -> None:
        """Write the file without *secrets*. Blocks; raises OSError or sqlite3.Error."""
        with edited_copy(self.path) as database:
            database.create_function("has_part", 3, _has_part)
            _choose(database)
            # A row with the placeholder may hide a text that is no longer redacted.
            for secret in (*secrets, REDACTED):
                database.execute(_CHOOSE_MATCHING, _forms(secret))
            _blank(database)

    def write_pruned(self, differences: Mapping[WorknodeId, Difference]) -> None:
        """Write the file for the state after a pruning. Blocks; raises OSError or sqlite3.Error."""
        with edited_copy(self.path) as database:
            _choose(database, (node for node, it in differences.items() if it is Difference.GONE))
            _queue_as_history(database, _IS_RELATIVE)
            for table in ("text", "words"):
                database.execute(f"DELETE FROM {table} WHERE rowid IN ({_KEYS})")
            for table in ("item", "held", "due"):
                database.execute(f"DELETE FROM {table} WHERE id IN chosen")
            database.execute("DELETE FROM spent WHERE task IN chosen")
            _choose(database, (node for node, it in differences.items() if it is Difference.ERASED))
            _blank(database)
            _choose(database, (key for key, it in differences.items() if it is Difference.CHANGED))
            _blank(database)
            _queue_as_changes(database, "SELECT id FROM chosen")

    def finish(self, checkpoint: Checkpoint) -> None:
        """Queue the missed changes in the file, so that it can resume from *checkpoint*."""
        uri = f"{self.path.as_uri()}?mode=rw"
        # The garbage collector closes it again, from any thread.
        with closing(sqlite3.connect(uri, uri=True, check_same_thread=False)) as database:
            tables = Tables(database)
            tables.enqueue(self.missed)
            own = checkpoint._replace(covered_ms=self.covered_ms, redactions=self.redactions)
            tables.save(own.encode())


def _forms(secret: str) -> dict[str, str | bytes]:
    """Return *secret* and its start, as the columns would have them."""
    head = secret[:SECRET_CHARS_MIN]
    folded = storable(unaccented(secret))
    folded_head = storable(unaccented(head))
    # Folding can join the last character of the head with the next.
    while not folded.startswith(folded_head):
        folded_head = folded_head[:-1]
    return {
        "head": storable(head),
        "bytes": storable(head).encode(),
        "tag": tag("labels", head)[2:-1],
        "folded": folded,
        "folded_head": folded_head,
    }


def _has_part(text: str, secret: str, head: str) -> bool:
    """Whether *secret* may be cut off in *text*. A start such as `https://` is not enough."""
    text += "\n"
    at = -1
    while (at := text.find(head, at + 1)) >= 0:
        end = at + len(head)
        while end - at < len(secret) and text.startswith(secret[end - at], end):
            end += 1
        # The last character may be folded differently.
        if end - at >= len(secret) - 1 or any(cut in text[at : end + 2] for cut in _CUTS):
            return True
    return False


def _blank(database: sqlite3.Connection) -> None:
    """Take all text out of the chosen rows, and queue them."""
    database.create_function("without_texts", 1, Facts.without_texts)
    database.execute(f"UPDATE text SET text = '', title = NULL WHERE key IN ({_KEYS})")
    database.execute(f"DELETE FROM words WHERE rowid IN ({_KEYS})")
    database.execute(
        f"UPDATE item SET name = {ANY_NAME}, choice = NULL, tags = '', batch = NULL, "
        "facts = without_texts(facts) WHERE id IN chosen"
    )
    _queue_as_history(database, "id IN chosen")
    # `recall` and the briefs of agents do not wait for history.
    kinds = (*MEMORY_KINDS, "message")
    urgent = f"SELECT id FROM item WHERE id IN chosen AND kind IN ({parameters(kinds)})"
    _queue_as_changes(database, urgent, kinds)


def _queue_as_history(database: sqlite3.Connection, condition: str) -> None:
    [(before,)] = database.execute(
        "SELECT min(0, coalesce((SELECT min(seq) FROM due), 0)) - 1 - coalesce(max(key), 0) "
        "FROM item"
    )
    insert = f"INSERT OR IGNORE INTO due SELECT ? + key, id FROM item WHERE {condition}"
    database.execute(insert, (before,))


def _queue_as_changes(database: sqlite3.Connection, ids: str, values: Sequence[str] = ()) -> None:
    [(last,)] = database.execute("SELECT max(0, coalesce(max(seq), 0)) FROM due")
    insert = f"REPLACE INTO due SELECT ? + row_number() OVER (), id FROM ({ids})"
    database.execute(insert, (last, *values))


def _choose(database: sqlite3.Connection, nodes: Iterable[WorknodeId] = ()) -> None:
    """Make *nodes* the contents of the temporary table `chosen`."""
    database.execute("DROP TABLE IF EXISTS temp.chosen")
    database.execute("CREATE TEMP TABLE chosen (id BLOB PRIMARY KEY) WITHOUT ROWID")
    # With a statement for each, the thread would wait for the interpreter's lock as often.
    for some in batched(nodes, _CHOSEN_AT_ONCE, strict=False):
        database.execute(f"INSERT INTO chosen VALUES {','.join(['(?)'] * len(some))}", some)
