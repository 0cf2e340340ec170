"""Storage records for `Persist` effects. Each batch is written in one atomic transaction."""

from __future__ import annotations

from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.events import Event


@frozen
class PutEntry:
    """
    A database write that appends a log entry as row number *n* (ascending, never reused).

    *touched* lists the tree items that the entry affects. Entries written by this node (*own*) must
    be on disk before anything else happens; others can be fetched from peers again.
    """

    n: int
    entry: Entry
    touched: tuple[WorknodeId, ...]
    own: bool


@frozen
class PutPending:
    """
    A database write that stores a buffered local change, not yet in the signed log.

    A later change to the same field reuses the row *slot*.
    """

    slot: int
    data: bytes


@frozen
class DeletePending:
    """A database write that deletes buffered changes as they are appended to the signed log."""

    slots: tuple[int, ...]


@frozen
class PutEvents:
    """A database write that appends change events. Only the last `EVENTS_KEPT_MAX` are kept."""

    events: tuple[Event, ...]


@frozen
class PutMeta:
    """A database write that sets a key in the node's metadata. An empty value deletes the key."""

    key: str
    value: bytes


@frozen
class PutPeer:
    """A database write that stores what is known about a peer. Empty data deletes the record."""

    node: NodeKey
    data: bytes


@frozen
class PutProof:
    """
    A database write that stores evidence that an author's log has forked.

    The evidence is two conflicting signed headers. It is needed only if the stored entries do not
    show the fork themselves.
    """

    author: NodeKey
    lane: int
    data: bytes


@frozen
class PutSnapshot:
    """A database write that stores a snapshot of the state after applying log entries up to *n*."""

    n: int
    data: bytes
    #: New pages of the entry table, by number. Pages from earlier snapshots are kept.
    pages: tuple[tuple[int, bytes], ...] = ()


@frozen
class PutLent:
    """
    A database write that stores log entries *first* to *last*, copied in bulk from a peer.

    Used while a new member bootstraps. It replaces any entries stored under those numbers.
    """

    first: int
    last: int
    data: bytes


@frozen
class PutTouches:
    """
    A database write that stores which log entries affect each item, as copied from a peer.

    Each row is (item id, first entry's number, further entries' numbers).
    """

    rows: tuple[tuple[WorknodeId, int, bytes], ...]


#: Records that a node writes in normal operation, as opposed to bootstrap.
OwnRecord = (
    PutEntry | PutPending | DeletePending | PutEvents | PutMeta | PutPeer | PutProof | PutSnapshot
)
Record = OwnRecord | PutLent | PutTouches
