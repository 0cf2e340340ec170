"""
A home that was copied, like a restored one, may lack the tickets of `once` calls that were made.

A home that was moved to another disk looks the same, so the node goes on writing. Only its peers
can tell whether its log is behind.
"""

from __future__ import annotations

from collections.abc import Callable

from crdt.hlc import milliseconds
from mesh.core.effects import Log
from mesh.core.records import PutMeta
from mesh.node.clock import wall_ms
from mesh.replica.repair.recovery import META_UNNOTED_LOSS
from mesh.storage import Home, SqliteStore, copies


def note_if_copied(
    home: Home, store: SqliteStore, log: Callable[[Log], None], *, is_running: bool
) -> None:
    """Record the loss if *home* is a copy. From then on, it counts as the original."""
    if is_copy := copies.is_copy(home.path):
        last = store.entry(store.last_n())
        # A clock that is behind must not make the copy's tasks look newer than the loss.
        at_ms = max(wall_ms(), milliseconds(last.header.hlc) + 1 if last else 0)
        store.commit([PutMeta(META_UNNOTED_LOSS, b"%d" % at_ms)])
        log(Log("warning", "home.copied"))
    if is_copy or is_running or not (home.path / copies.NAME).exists():
        copies.mark_original(home.path)
