"""The tables of the index, and how items are written to them."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, Final, NamedTuple

from capability.ids import WorknodeId
from crdt.codec import INT_MAX, decode_trusted, encode_valid
from crdt.errors import CodecError
from mesh.features.agents.usage import Used
from mesh.features.index.items import Actor, Completion, Item, RunFacts, State

#: True of every row with an `amount`, which `facts` has as a JSON list, and of few others.
MAY_HAVE_AMOUNT: Final = "instr(facts, CAST('[' AS BLOB))"
#: Sessions whose keys are cached: the active ones of a large mesh.
_ACTORS_CACHED: Final = 16_384

# A change of this text makes every node rebuild its index. If only the meaning of a column
# changes, increment the number in the comment.
_TABLES: Final = f"""
    CREATE TABLE item (  -- format 7
        key INTEGER PRIMARY KEY,
        id BLOB NOT NULL UNIQUE,
        parent BLOB,
        scope BLOB,  -- NULL if it is the parent
        place BLOB NOT NULL,
        kind TEXT NOT NULL,
        name INTEGER NOT NULL,
        choice TEXT,
        state INTEGER NOT NULL,
        has_ended INTEGER NOT NULL,
        is_internal INTEGER NOT NULL,
        has_dependencies INTEGER NOT NULL,
        is_duplicated INTEGER NOT NULL,
        priority INTEGER NOT NULL,
        created_hlc INTEGER NOT NULL,
        changed_hlc INTEGER NOT NULL,
        ended_ms INTEGER NOT NULL,
        result_actor INTEGER,
        claim_ms INTEGER,
        result_ms INTEGER,
        gates TEXT,
        tags TEXT NOT NULL,
        batch TEXT,
        address BLOB,  -- for a part: the task to which its runs belong
        facts BLOB NOT NULL
    );
    CREATE INDEX item_place ON item (parent, place);
    CREATE INDEX item_name ON item (name);
    CREATE INDEX item_ended ON item (ended_ms) WHERE state > {State.OTHER};
    CREATE INDEX item_kind ON item (kind, created_hlc) WHERE state = {State.OTHER};
    CREATE INDEX item_unapproved ON item (id) WHERE state = {State.UNAPPROVED};
    CREATE INDEX item_duplicated ON item (id) WHERE is_duplicated;
    CREATE INDEX item_address ON item (address) WHERE address IS NOT NULL;
    CREATE INDEX item_gates ON item (id) WHERE gates IS NOT NULL;
    CREATE TABLE text (key INTEGER PRIMARY KEY, text TEXT NOT NULL, title TEXT);
    CREATE TABLE spent (  -- the runs that count against budgets
        at_ms INTEGER, item INTEGER, number INTEGER, tokens INTEGER, cost INTEGER, unpriced INTEGER,
        estimated INTEGER,
        PRIMARY KEY (at_ms, item, number)
    ) WITHOUT ROWID;
    CREATE TABLE actor (
        key INTEGER PRIMARY KEY, author BLOB, session BLOB, UNIQUE (author, session)
    );
    CREATE TABLE due (  -- changes have positive positions, the history of a rebuild negative ones
        seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE
    );
    CREATE TABLE checkpoint (key INTEGER PRIMARY KEY, data BLOB NOT NULL)
"""
_WORDS: Final = """
    CREATE VIRTUAL TABLE words USING fts5(
        title, text, error, tokenize = 'porter unicode61 remove_diacritics 2'
    )
"""
_WRITE: Final = f"INSERT INTO item VALUES ({', '.join('?' * 25)})"


def schema() -> list[str]:
    """Return the SQL that creates the index."""
    return [_TABLES, _WORDS]


class Facts(NamedTuple):
    """
    The details of an indexed item that no query filters by, stored together as one blob.

    Agents are referred to by their key in the table `actor`.
    """

    status: Any
    since_ms: int
    runs: list[RunFacts]
    completion: Completion | None
    duplication: tuple[str, int, bool] | None
    is_check: bool
    has_parts: bool
    amount: float | None
    estimate: int | None

    @classmethod
    def decode(cls, data: bytes) -> Facts:
        """
        Decode an indexed item's details, such as its status, attempts and time estimate.

        Raises sqlite3.DatabaseError if the blob *data* is damaged.
        """
        try:
            value: Any = decode_trusted(data)
            status, since_ms, runs, completion, duplication, is_check, has_parts, sums = value
            return cls(
                status,
                since_ms,
                [RunFacts._make((*run[:-1], Used._make(run[-1]))) for run in runs],
                completion and Completion._make(completion),
                duplication,
                is_check,
                has_parts,
                *(json.loads(sums) if sums else (None, None)),
            )
        except (CodecError, TypeError, ValueError) as error:
            raise sqlite3.DatabaseError(
                f"a row of the search index cannot be decoded: {error}"
            ) from error


class Spent(NamedTuple):
    """The model tokens and cost of one attempt at a task, as charged to spending budgets."""

    at_ms: int
    number: int
    tokens: int
    cost_micros: int
    is_unpriced: bool
    estimated_micros: int | None


def spent_by(runs: Iterable[RunFacts]) -> list[Spent]:
    """Return the token usage and cost of each attempt at a task that is charged to budgets."""
    return [
        Spent(
            run.at_ms,
            number,
            min(run.used.tokens or 0, INT_MAX),
            run.used.cost_micros or 0,
            # An agent that was killed, or that reports nothing, has cost something too.
            run.used.is_unpriced or (bool(run.program) and run.used.cost_micros is None),
            run.used.estimated_micros,
        )
        for number, run in enumerate(run for run in runs if run.is_counted)
    ]


class Previous(NamedTuple):
    """Selected columns of an item's index row as they were before the item was reindexed."""

    key: int
    parent: WorknodeId | None
    scope: WorknodeId | None
    gates: str | None
    spent: list[Spent]


class Tables:
    """Write access to the search index's SQLite tables and its queue of items to index."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self.database = database
        self._actor_key: Callable[[Actor], int] = lru_cache(_ACTORS_CACHED)(self._add_actor)
        #: The highest position in the queue so far.
        self.last_seq: int = database.execute("SELECT max(0, max(seq)) FROM due").fetchone()[0] or 0

    def begin(self) -> None:
        """Start a transaction unless one is open."""
        if not self.database.in_transaction:
            self.database.execute("BEGIN")

    def enqueue(self, nodes: Iterable[WorknodeId]) -> None:
        """Queue the items with the ids *nodes* for indexing."""
        rows = list(enumerate(nodes, self.last_seq + 1))
        if rows:
            self.begin()
            self.last_seq += len(rows)
            ids = [(node,) for _, node in rows]
            self.database.executemany("DELETE FROM due WHERE id = ? AND seq < 0", ids)
            self.database.executemany("INSERT OR IGNORE INTO due VALUES (?, ?)", rows)

    def dequeue(self, first_seq: int, last_seq: int) -> None:
        """Remove the items from one position of the queue to another, inclusive."""
        self.database.execute("DELETE FROM due WHERE seq BETWEEN ? AND ?", (first_seq, last_seq))

    def enqueue_history(self, rows: Iterable[tuple[int, bytes]]) -> None:
        """
        Queue (position, id) *rows* for low-priority indexing during a full rebuild.

        Their queue positions are negative, which lets queries that need no finished tasks skip
        them.
        """
        self.begin()
        self.database.executemany("INSERT OR IGNORE INTO due VALUES (?, ?)", rows)

    def _previous(self, node: WorknodeId) -> Previous | None:
        query = "SELECT key, parent, coalesce(scope, parent), gates, facts FROM item WHERE id = ?"
        row = self.database.execute(query, (node,)).fetchone()
        return row and Previous._make((*row[:-1], spent_by(Facts.decode(row[-1]).runs)))

    def write(self, node: WorknodeId, item: Item) -> Previous | None:
        """Store the index row *item* under the id *node*; return the replaced row, if any."""
        execute = self.database.execute
        if (previous := self._previous(node)) is not None:
            # REPLACE would open a savepoint, at which FTS5 writes a segment for each item.
            execute("DELETE FROM item WHERE key = ?", (previous.key,))
        key = execute(_WRITE, (previous and previous.key, node, *self._columns(item))).lastrowid
        assert key is not None
        self._write_text(key, item)
        self._write_spent(key, previous.spent if previous else [], spent_by(item.runs))
        if item.words or (previous and item.state is State.OTHER):
            execute("DELETE FROM words WHERE rowid = ?", (key,))
            if item.words:
                insert = "INSERT INTO words (rowid, title, text, error) VALUES (?, ?, ?, ?)"
                execute(insert, (key, *item.words))
        return previous

    def _columns(self, item: Item) -> tuple[object, ...]:
        keys = [self._actor_key(actor) for actor in item.actors]
        has_sums = item.amount is not None or item.estimate is not None
        facts: Any = (
            item.status if item.status is None else str(item.status),
            item.since_ms,
            tuple((keys[run.actor], *run[1:-1], tuple(run.used)) for run in item.runs),
            item.completion and (keys[item.completion.actor], *item.completion[1:]),
            item.duplication and (str(item.duplication[0]), *item.duplication[1:]),
            item.is_check,
            item.has_parts,
            json.dumps((item.amount, item.estimate)) if has_sums else "",
        )
        return (
            item.parent,
            None if item.scope == item.parent else item.scope,
            item.place,
            item.kind,
            item.name,
            item.choice,
            int(item.state),
            item.has_ended,
            item.is_internal,
            item.has_dependencies,
            item.duplication is not None,
            item.priority,
            item.created_hlc,
            item.changed_hlc,
            item.ended_ms,
            *((keys[item.result[0]], *item.result[1:]) if item.result else (None, None, None)),
            json.dumps(item.gates) if item.gates else None,
            item.tags,
            item.batch,
            item.address,
            encode_valid(facts),
        )

    def _write_spent(self, key: int, old: list[Spent], new: list[Spent]) -> None:
        if old != new:
            for run in old:
                delete = "DELETE FROM spent WHERE at_ms = ? AND item = ?"
                self.database.execute(delete, (run.at_ms, key))
            for run in new:
                insert = "REPLACE INTO spent VALUES (?, ?, ?, ?, ?, ?, ?)"
                self.database.execute(insert, (run.at_ms, key, *run[1:]))

    def _write_text(self, key: int, item: Item) -> None:
        execute = self.database.execute
        old = execute("SELECT text, title FROM text WHERE key = ?", (key,)).fetchone()
        if old != (item.text, item.title):
            execute("REPLACE INTO text VALUES (?, ?, ?)", (key, item.text, item.title))

    def _add_actor(self, actor: Actor) -> int:
        execute = self.database.execute
        row = execute("SELECT key FROM actor WHERE author = ? AND session = ?", actor).fetchone()
        key = row[0] if row else execute("INSERT INTO actor VALUES (NULL, ?, ?)", actor).lastrowid
        assert key is not None
        return key
