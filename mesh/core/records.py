"""Storage records for `Persist` effects. Each batch is written in one atomic transaction."""

from __future__ import annotations

from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen, statically_frozen
from mesh.core.events import Event


@statically_frozen
class PutEntry:
    """
    Append an entry as row *n*. Row numbers ascend and are never reused.

    *touched* lists the items that the entry affects. Entries written by this node (*own*) must be
    on disk before anything else happens; others can be fetched from peers again.
    """

    n: int
    entry: Entry
    touched: tuple[WorknodeId, ...]
    own: bool


@frozen
class PutPending:
    """Store a buffered write. A later write to the same field reuses the *slot*."""

    slot: int
    data: bytes


@frozen
class DeletePending:
    """A database write that deletes buffered changes as they are appended to the signed log."""

    slots: tuple[int, ...]


@statically_frozen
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
    """Store a peer record. Empty data deletes it."""

    node: NodeKey
    data: bytes


@frozen
class PutProof:
    """Store a fork proof, two signed headers, that the stored entries do not imply."""

    author: NodeKey
    lane: int
    data: bytes


@frozen
class PutSnapshot:
    """Store a snapshot of the state after the entries up to *n*."""

    n: int
    data: bytes
    #: New pages of the entry table, by number. Pages from earlier snapshots are kept.
    pages: tuple[tuple[int, bytes], ...] = ()


@frozen
class PutPruning:
    """Store the encoded pruning that the log follows. That raises the database's format number."""

    data: bytes
    is_encrypted: bool = False


@frozen
class PutLent:
    """Store the packed entries *first* to *last* of a loan, replacing any with those numbers."""

    first: int
    last: int
    data: bytes


@frozen
class PutTouches:
    """Store a loan's index rows: (item, number of its first entry, numbers of further entries)."""

    rows: tuple[tuple[WorknodeId, int, bytes], ...]


@frozen
class PutOpened:
    """Index stored entries by the items that a later key has revealed in them: (item, number)."""

    rows: tuple[tuple[WorknodeId, int], ...]


#: Records that a node writes in normal operation, as opposed to bootstrap.
OwnRecord = (
    PutEntry | PutPending | DeletePending | PutEvents | PutMeta | PutPeer | PutProof | PutSnapshot
)
Record = OwnRecord | PutOpened | PutPruning | PutLent | PutTouches
