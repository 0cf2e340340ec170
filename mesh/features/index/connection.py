"""
The open file of the index, and what happens when it fails.

A damaged file is deleted and built again. If the file cannot be written, the index is kept in
memory instead. Either way, the caller gets IndexReset.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from crdt.errors import CodecError
from mesh.core.effects import Log
from mesh.node.node import Node
from mesh.storage.index_file import NAME, IndexReset, delete_index, is_damage, open_index
from mesh.worknode.state.store import Store
lazy from mesh.features.index.checkpoint import Checkpoint, Redactions, global_digest, redactions_of
lazy from mesh.features.index.purge import Copy
lazy from mesh.features.index.tables import Tables, schema


class Connection:
    """The index's database, and which state of the node it reflects."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._home: Path | None = node.home.path
        self._tables: Tables | None = None
        #: The store and the `global_digest` for which it was opened.
        self.store: Store | None = None
        self.basis = b""
        #: How often it was opened.
        self.generation = 0
        #: Fills the queue after opening. No checkpoint is written until it is exhausted.
        #: Each step yields the number of items or entries that it has read.
        self.opening: Iterator[int] | None = None
        #: The redactions that all of the file reflects; None if there is no such set.
        self.redactions: Redactions | None = None
        #: The files that are to replace this one, by name.
        self.copies: dict[str, Copy] = {}

    def open(self) -> Checkpoint | None:
        """Open the file, and return its checkpoint. Without a usable one, begin an empty file."""
        self.disconnect()
        replica = self._node.replica
        self.store = replica.store
        self.basis = global_digest(replica.entry_store)
        self.generation += 1
        self._tables = Tables(open_index(self._home, schema()))
        stored = self.rows("SELECT data FROM checkpoint")
        with suppress(CodecError, LookupError, TypeError, ValueError):  # It is missing or damaged.
            if (checkpoint := Checkpoint.decode(stored[0][0])).can_resume(replica):
                self.redactions = checkpoint.redactions
                return checkpoint
        if stored:
            self.discard()
            self._tables = Tables(open_index(self._home, schema()))
        self.redactions = redactions_of(replica)
        return None

    def tables(self) -> Tables:
        """Return the open tables. Raises IndexReset if there are none."""
        if self._tables is None:
            raise IndexReset("the search index is being rebuilt", hint="try again")
        return self._tables

    def rows(self, query: str, *values: object) -> list[Any]:
        """Run a query on the rows as they are, without those of the held tasks."""
        try:
            return self.tables().database.execute(query, values).fetchall()
        except (sqlite3.DatabaseError, OSError) as error:
            raise self.failed(error) from error

    def queue_length(self) -> int:
        """Count the items that are waiting to be indexed."""
        return int(self.rows("SELECT count(*) FROM due")[0][0])

    @property
    def is_open(self) -> bool:
        """Whether the rows can be read without a rebuild, though they may lack recent changes."""
        replica = self._node.replica
        return (
            self._tables is not None
            and self.store is replica.store
            and self.basis == global_digest(replica.entry_store)
        )

    @property
    def is_in_memory(self) -> bool:
        return self._home is None

    @property
    def exists(self) -> bool:
        """Whether the search index has been created, in this run of the node or an earlier one."""
        return self._tables is not None or (self._node.home.path / NAME).exists()

    @property
    def has_history(self) -> bool:
        """Whether items of a rebuild are left to index."""
        with self.guarded():
            return self.tables().has_history

    @property
    def has_held(self) -> bool:
        """Whether the rows of some open tasks are yet to be written."""
        return self._tables is not None and bool(self._tables.held)

    @property
    def needs_purge(self) -> bool:
        """Whether the open file may have a redacted text, or hide one that no longer is."""
        return self._tables is not None and self.redactions != redactions_of(self._node.replica)

    def note_redactions(self) -> None:
        """Before a write, note that no earlier set of redactions will hold for all rows again."""
        redactions = redactions_of(self._node.replica)
        if self.redactions != redactions:
            self.redactions = None
        for copy in self.copies.values():
            if copy.redactions != redactions:
                copy.redactions = None

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Turn an error of the file into IndexReset; see `failed`."""
        try:
            yield
        except (sqlite3.DatabaseError, OSError) as error:
            raise self.failed(error) from error

    def failed(self, error: Exception) -> IndexReset:
        """
        Discard the search index after *error*, and return the IndexReset to raise.

        A corrupt file is rebuilt on disk. After any other error, the index is rebuilt in memory.
        """
        self.discard()
        if not is_damage(error):
            self._home = None
        fields = (("error", str(error)), ("in_memory", self._home is None))
        self._node.log(Log("warning", "index.discarded", fields))
        return IndexReset(f"the search index failed and will be rebuilt: {error}", hint="try again")

    def discard(self) -> None:
        """Close and delete the file."""
        self.copies.clear()
        self.disconnect()
        try:
            if self._home is not None:
                delete_index(self._home)
        except OSError:
            self._home = None

    def disconnect(self) -> None:
        """Close the index file; uncommitted updates are rolled back, and redone on reopening."""
        tables = self._tables
        self._tables = None
        self.opening = None
        if tables is not None:
            tables.database.close()
