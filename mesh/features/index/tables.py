"""The tables of the index, and how items are written to them."""

from __future__ import annotations

import json
import sqlite3
import weakref
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import lru_cache
from itertools import filterfalse
from typing import Any, Final, NamedTuple

from capability.ids import WorknodeId
from crdt.codec import decode_trusted, encode_valid
from crdt.errors import CodecError
from mesh.features.agents.usage import Used
from mesh.features.index import spent
from mesh.features.index.items import MEMORY_KINDS, Actor, Completion, Item, RunFacts, State
from mesh.features.index.spent import parameters

#: True of every row with an `amount`, which `facts` has as a JSON list, and of few others.
MAY_HAVE_AMOUNT: Final = "instr(facts, CAST('[' AS BLOB))"
#: Sessions whose keys are cached: the active ones of a large mesh.
_ACTORS_CACHED: Final = 16_384

# A change of this text makes every node rebuild its index. If only the meaning of a column
# changes, increment the number in the comment.
_TABLES: Final = f"""
    CREATE TABLE item (  -- format 8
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
        has_target INTEGER NOT NULL,
        is_proposed INTEGER NOT NULL,
        landed_key INTEGER,
        merged_key INTEGER,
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
        may_be_held INTEGER NOT NULL,  -- an open routine task
        facts BLOB NOT NULL
    );
    CREATE VIEW unheld AS SELECT * FROM item WHERE NOT may_be_held;
    CREATE TABLE held (seq INTEGER PRIMARY KEY, id BLOB NOT NULL, parent BLOB NOT NULL);
    CREATE INDEX item_place ON item (parent, place);
    CREATE INDEX item_name ON item (name);
    CREATE INDEX item_ended ON item (ended_ms) WHERE state > {State.OTHER};
    CREATE INDEX item_kind ON item (kind, created_hlc) WHERE state = {State.OTHER};
    CREATE INDEX item_unapproved ON item (id) WHERE state = {State.UNAPPROVED};
    CREATE INDEX item_duplicated ON item (id) WHERE is_duplicated;
    CREATE INDEX item_address ON item (address) WHERE address IS NOT NULL;
    CREATE INDEX item_gates ON item (id) WHERE gates IS NOT NULL;
    CREATE INDEX item_landed ON item (landed_key) WHERE landed_key IS NOT NULL;
    CREATE INDEX item_merged ON item (merged_key) WHERE merged_key IS NOT NULL;
    CREATE TABLE text (key INTEGER PRIMARY KEY, text TEXT NOT NULL, title TEXT);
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
_WRITE: Final = f"INSERT INTO item VALUES ({', '.join('?' * 30)})"


def schema() -> list[str]:
    """Return the SQL that creates the index."""
    return [_TABLES, spent.TABLE, _WORDS]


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

    @staticmethod
    def without_texts(data: bytes) -> bytes:
        """Return the blob *data* without the status, and without the runs' programs and models."""
        facts = Facts.decode(data)
        runs = (run._replace(program=None, model=None) for run in facts.runs)
        value: Any = decode_trusted(data)
        blanked: Any = None, value[1], tuple((*it[:-1], tuple(it.used)) for it in runs), *value[3:]
        return encode_valid(blanked)


class Previous(NamedTuple):
    """Selected columns of an item's index row as they were before the item was reindexed."""

    #: None for a task that was held before it had a row.
    key: int | None
    parent: WorknodeId | None
    scope: WorknodeId | None
    gates: str | None


class _Held(NamedTuple):
    seq: int
    parent: WorknodeId


class Tables:
    """Write access to the search index's SQLite tables and its queue of items to index."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self.database = database
        weakref.finalize(self, database.close).atexit = False
        self._actor_key: Callable[[Actor], int] = lru_cache(_ACTORS_CACHED)(self._add_actor)
        #: The highest position in the queue so far.
        self.last_seq: int = database.execute("SELECT max(0, max(seq)) FROM due").fetchone()[0] or 0
        self.last_key: int = database.execute("SELECT max(key) FROM item").fetchone()[0] or 0
        rows = database.execute("SELECT seq, id, parent FROM held ORDER BY seq").fetchall()
        #: The tasks of which only `spent` is up to date, the oldest first.
        self.held: dict[WorknodeId, _Held] = {task: _Held(seq, at) for seq, task, at in rows}
        self._last_held: int = rows[-1][0] if rows else 0

    @property
    def has_history(self) -> bool:
        return bool(self.database.execute("SELECT 1 FROM due WHERE seq < 0 LIMIT 1").fetchone())

    def begin(self) -> None:
        """Start a transaction unless one is open."""
        if not self.database.in_transaction:
            self.database.execute("BEGIN")

    def save(self, checkpoint: bytes) -> None:
        """Commit, with an encoded *checkpoint*."""
        self.begin()
        self.database.execute("REPLACE INTO checkpoint VALUES (1, ?)", (checkpoint,))
        self.database.execute("COMMIT")

    def enqueue(self, nodes: Iterable[WorknodeId]) -> None:
        """Queue the items with the ids *nodes* for indexing."""
        rows = list(enumerate(nodes, self.last_seq + 1))
        if rows:
            self.begin()
            self.last_seq += len(rows)
            if self.has_history:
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

    def among_history(self, nodes: Collection[WorknodeId]) -> list[WorknodeId]:
        """Return those of a few *nodes* that are queued as history."""
        query = f"SELECT id FROM due WHERE +seq < 0 AND id IN ({parameters(nodes)})"
        return [node for (node,) in self.database.execute(query, tuple(nodes))]

    def hold(self, parents: Mapping[WorknodeId, WorknodeId]) -> None:
        """Hold these tasks, except those whose present rows can be seen in `unheld`."""
        new = [task for task in parents if task not in self.held]
        query = f"SELECT id FROM unheld WHERE id IN ({parameters(new)})"
        visible = {task for (task,) in self.database.execute(query, new)}
        rows = []
        for task in filterfalse(visible.__contains__, new):
            self._last_held += 1
            self.held[task] = _Held(self._last_held, parents[task])
            rows.append((self._last_held, task, parents[task]))
        self.database.executemany("INSERT INTO held VALUES (?, ?, ?)", rows)

    def write(self, items: Mapping[WorknodeId, Item]) -> dict[WorknodeId, Previous]:
        """Store the rows of some items, and return what was known of them before."""
        previous = self._release(items)
        query = (
            "SELECT id, key, parent, coalesce(scope, parent), gates, kind, text, title "
            f"FROM item CROSS JOIN text USING (key) WHERE id IN ({parameters(items)})"
        )
        stored = {row[0]: row[1:] for row in self.database.execute(query, tuple(items))}
        rows = []
        texts = []
        for node, item in items.items():
            if node in stored:
                *columns, kind, text, title = stored[node]
                previous[node] = Previous(*columns)
                key = columns[0]
            else:
                kind = text = title = None
                key = self.last_key = self.last_key + 1
            rows.append((key, node, *self._columns(item)))
            if (text, title) != (item.text, item.title):
                texts.append((key, item.text, item.title))
            if item.words or kind in MEMORY_KINDS:
                self._write_words(key, item)
        executemany = self.database.executemany
        # REPLACE would open a savepoint, at which FTS5 writes a segment for each item.
        executemany("DELETE FROM item WHERE key = ?", [row[:1] for row in stored.values()])
        executemany(_WRITE, rows)
        executemany("REPLACE INTO text VALUES (?, ?, ?)", texts)
        return previous

    def _release(self, nodes: Iterable[WorknodeId]) -> dict[WorknodeId, Previous]:
        held = {node: self.held.pop(node) for node in nodes if node in self.held}
        self.database.executemany(
            "DELETE FROM held WHERE seq = ?", [it[:1] for it in held.values()]
        )
        return {task: Previous(None, it.parent, it.parent, None) for task, it in held.items()}

    def _write_words(self, key: int, item: Item) -> None:
        self.database.execute("DELETE FROM words WHERE rowid = ?", (key,))
        if item.words:
            insert = "INSERT INTO words (rowid, title, text, error) VALUES (?, ?, ?, ?)"
            self.database.execute(insert, (key, *item.words))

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
            item.has_target,
            item.is_proposed,
            *item.commit_keys,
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
            item.may_be_held,
            encode_valid(facts),
        )

    def _add_actor(self, actor: Actor) -> int:
        execute = self.database.execute
        row = execute("SELECT key FROM actor WHERE author = ? AND session = ?", actor).fetchone()
        key = row[0] if row else execute("INSERT INTO actor VALUES (NULL, ?, ?)", actor).lastrowid
        assert key is not None
        return key
