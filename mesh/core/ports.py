"""
Protocols that decouple the state machines from each other and from storage.

`LogReader` is the replica's view of the durable log, and `ReplicaPort` is gossip's view of the
replica. Both are synchronous and answer from memory or a local index. `LinkMachine` is the engine's
view of a state machine that talks to peers but does not replicate entries.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Protocol

from capability.entry import Entry, SignedHeader
from capability.frontier import FrontierRow
from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.effects import Effect
from mesh.core.events import Event
from mesh.core.inputs import Address, Now


@frozen
class StoredEntry:
    """A log entry and its sequence number in this node's database."""

    n: int
    entry: Entry


class LogReader(Protocol):
    """Read access to a node's log entries, snapshot and metadata. Only committed data is seen."""

    def last_n(self) -> int:
        """Return the local sequence number of the newest log entry, or 0 if the log is empty."""

    def entries(self, after: int = 0) -> Iterator[StoredEntry]:
        """Yield the log entries whose local sequence number is above *after*, ascending."""

    def entry(self, n: int) -> Entry | None:
        """Return the log entry with the local sequence number *n*, or None."""

    def peek(self, n: int) -> Entry | None:
        """
        Return log entry number *n* cheaply, for callers that need only its type and body.

        Fields derived from other entries, such as the id and the encoded bytes, may be empty.
        """

    def export_all(self) -> Iterator[bytes]:
        """Yield the whole log, in chunks, to send to a new member; nothing if it is unavailable."""

    def export_state(self) -> Iterator[bytes]:
        """Yield the latest state snapshot and later log entries, in chunks, for a new member."""

    def export_log(self, after: int, until: int) -> Iterator[bytes]:
        """
        Yield a range of old log entries, in chunks, for a new member that has only the state.

        The range excludes the row number *after* and includes *until*. The index of which entries
        affect which item, up to *until*, is sent too.
        """

    def entries_by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        """Return the stored log entries among *ids*, in the given order."""

    def touching(self, node: WorknodeId) -> list[int]:
        """Return the row numbers of the log entries that affect the tree item *node*, sorted."""

    def pending(self) -> list[tuple[int, bytes]]:
        """Return the buffered local writes that are not in the log yet, as (row id, data)."""

    def proofs(self) -> list[bytes]:
        """Return the stored evidence that authors signed conflicting log entries, encoded."""

    def meta(self, key: str) -> bytes | None:
        """Return the value of *key* in the node's metadata table, or None."""

    def peers(self) -> list[tuple[NodeKey, bytes]]:
        """Return what is stored about each known peer, as (public key, encoded record)."""

    def snapshot(self) -> tuple[int, bytes] | None:
        """Return the latest state snapshot as (number of the last log entry included, data)."""

    def table_page(self, number: int) -> bytes:
        """
        Return one page of the snapshot's table of log entries; empty bytes if it is missing.

        The snapshot contains the page's checksum.
        """

    def last_cursor(self) -> int:
        """Return the sequence number (cursor) of the newest stored event, or 0 if there is none."""

    def events(self, after: int, limit: int) -> list[Event]:
        """Return up to *limit* stored change events whose sequence number is above *after*."""


class ReplicaPort(Protocol):
    """The interface through which the gossip protocols read this node's copy of the logs."""

    @property
    def mesh_id(self) -> bytes:
        """The network's id, which is the hash of its founding log entry."""

    @property
    def version(self) -> int:
        """A counter that increases whenever a log entry or evidence of a fork is stored."""

    def roots(self) -> tuple[bytes, bytes]:
        """Return Merkle roots over all authors' logs: one for permission changes, one for data."""

    def rows(self, lane: int) -> Sequence[FrontierRow]:
        """Return each author's latest permission change (*lane* 0) or data write (1), sorted."""

    def rows_since(self, version: int) -> Sequence[FrontierRow]:
        """
        Return the last entry of each author's log that changed after the counter *version*.

        The result is sorted by log type, then by author.
        """

    def row(self, author: NodeKey, lane: int) -> FrontierRow:
        """Return the last entry of one author's log; its position is 0 if none is stored."""

    def read_range(
        self, author: NodeKey, lane: int, first: int, last: int, bytes_max: int
    ) -> Sequence[bytes]:
        """
        Return entries *first* to *last* of an author's log, encoded, to send to a peer.

        Stops at *bytes_max*, but always includes the first entry.
        """

    def header_at(self, author: NodeKey, lane: int, seq: int) -> SignedHeader | None:
        """
        Return the signed header at position *seq* of an author's log, or None.

        If the author signed conflicting histories, the one that is accepted as valid is preferred.
        """

    def entries_by_id(self, ids: Sequence[bytes], bytes_max: int) -> Sequence[bytes]:
        """Return the stored log entries among *ids*, encoded and in order, up to *bytes_max*."""

    def fork_proof(self, author: NodeKey, lane: int) -> tuple[SignedHeader, SignedHeader] | None:
        """Return the two conflicting headers that prove that an author's log has forked."""

    def end(self, author: NodeKey, lane: int) -> int | None:
        """
        Return the position after which this node refuses an author's log entries, or None.

        That is where the log reached the limit on unauthorized entries.
        """

    def holds(self, author: NodeKey, lane: int, seq: int, entry_id: bytes) -> bool:
        """
        Whether an author's log has the entry *entry_id* at position *seq*, on any branch.

        Also true for position 0 and the id that the log's first entry links back to.
        """

    def awaits(self, row: FrontierRow) -> bool:
        """
        Whether the log entry that a peer advertises in *row* is needed here to resolve a fork.

        It is if its author signed conflicting histories, a member with authority over the author
        named this entry as the end of the valid one, and it is not stored yet.
        """

    def expect(self, ids: Sequence[bytes]) -> None:
        """
        Accept the log entries *ids*, which this node is fetching, even if their log is full.

        Storage is limited for an author that signs conflicting histories, but the entries of the
        valid history must always fit.
        """


@frozen
class Peer:
    """A connected peer, as described by its accepted hello message. It listens at `addresses`."""

    key: NodeKey
    features: int
    addresses: tuple[Address, ...]
    region: str = ""


class LinkMachine(Protocol):
    """A state machine for one protocol between peers, such as heartbeats or voting."""

    @property
    def message_types(self) -> tuple[type, ...]:
        """The message classes that `handle` accepts. Each class belongs to one state machine."""

    @property
    def deadline(self) -> int | None:
        """The monotonic time in ms at which this protocol's `tick` must next run, or None."""

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Handle a new connection whose peer has been verified as a member of the network."""

    def closed(self, link: int) -> None:
        """Handle a closed peer connection, even one for which `ready` was never called."""

    def handle(self, link: int, message: Any, now: Now) -> list[Effect]:
        """Handle a verified peer's message. Raises ProtocolViolation before changing anything."""

    def tick(self, now: Now) -> list[Effect]:
        """Do this protocol's pending work, after a timer has expired or the replica has changed."""
