"""Storage records for `Persist` effects. Each batch is written in one atomic transaction."""

from __future__ import annotations

from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.events import Event


@frozen
class PutEntry:
    """
    Append an entry to the log with the local number *n* (ascending, never reused).

    *touched* lists the Worknodes that the entry affects. *own* entries must be durable before any
    later effect runs; other entries can be fetched again.
    """

    n: int
    entry: Entry
    touched: tuple[WorknodeId, ...]
    own: bool


@frozen
class PutPending:
    """Store a buffered local write. A later write to the same field replaces the same slot."""

    slot: int
    data: bytes


@frozen
class DeletePending:
    """Delete buffered local writes that were appended to the log in the same transaction."""

    slots: tuple[int, ...]


@frozen
class PutEvents:
    """Append to the event list; the store trims it to `EVENTS_KEPT_MAX`."""

    events: tuple[Event, ...]


@frozen
class PutMeta:
    """Set one of the home's metadata values. An empty value deletes it."""

    key: str
    value: bytes


@frozen
class PutPeer:
    """Store a peer record. Empty data deletes it."""

    node: NodeKey
    data: bytes


@frozen
class PutProof:
    """Store a fork proof (two encoded signed headers) that the stored entries do not imply."""

    author: NodeKey
    lane: int
    data: bytes


@frozen
class PutSnapshot:
    """Store a snapshot of the materialized state, covering the log up to a local number."""

    n: int
    data: bytes
    #: New pages of the entry table, by number. Pages from earlier snapshots are kept.
    pages: tuple[tuple[int, bytes], ...] = ()


@frozen
class PutLent:
    """Store the packed entries *first* to *last* of a transferred log, replacing any there."""

    first: int
    last: int
    data: bytes


@frozen
class PutTouches:
    """Store index rows of a transferred log: Worknode, first entry, further entries."""

    rows: tuple[tuple[WorknodeId, int, bytes], ...]


#: Records that a node writes in normal operation, as opposed to bootstrap.
OwnRecord = (
    PutEntry | PutPending | DeletePending | PutEvents | PutMeta | PutPeer | PutProof | PutSnapshot
)
Record = OwnRecord | PutLent | PutTouches
