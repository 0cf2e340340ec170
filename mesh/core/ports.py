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
    """Read access to the committed log. Uncommitted records are never visible."""

    def last_n(self) -> int:
        """Return the greatest local number, or 0 if the log is empty."""

    def entries(self, after: int = 0) -> Iterator[StoredEntry]:
        """Yield all entries with a number above *after*, ascending."""

    def entry(self, n: int) -> Entry | None:
        """Return the entry with this local number."""

    def peek(self, n: int) -> Entry | None:
        """
        Like `entry`, but cheaper, for callers that need only the kind and body.

        Fields derived from other entries, such as the id and the encoded bytes, may be empty.
        """

    def export_all(self) -> Iterator[bytes]:
        """Yield the whole log as chunks for a new member; nothing if that is not possible."""

    def export_state(self) -> Iterator[bytes]:
        """Yield the latest snapshot and the entries after it, as chunks."""

    def export_log(self, after: int, until: int) -> Iterator[bytes]:
        """Yield the entries after *after* up to *until*, and the index up to *until*, as chunks."""

    def entries_by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        """Return the stored entries among *ids*, in the given order."""

    def touching(self, node: WorknodeId) -> list[int]:
        """Return the numbers of the entries that affect *node*, ascending."""

    def pending(self) -> list[tuple[int, bytes]]:
        """Return the buffered local writes that are not in the log yet, as (slot, data)."""

    def proofs(self) -> list[bytes]:
        """Return the stored evidence that authors signed conflicting log entries, encoded."""

    def meta(self, key: str) -> bytes | None:
        """Return one of the home's metadata values."""

    def peers(self) -> list[tuple[NodeKey, bytes]]:
        """Return the stored peer records as (node, data)."""

    def snapshot(self) -> tuple[int, bytes] | None:
        """Return the latest snapshot as (n, data)."""

    def table_page(self, number: int) -> bytes:
        """Return a page of the entry table, or empty bytes. The snapshot has its checksum."""

    def last_cursor(self) -> int:
        """Return the greatest event cursor, or 0 if there are no events."""

    def events(self, after: int, limit: int) -> list[Event]:
        """Return the events after a cursor."""


class ReplicaPort(Protocol):
    """The interface through which the gossip protocols read this node's copy of the logs."""

    @property
    def mesh_id(self) -> bytes:
        """The hash of the genesis entry."""

    @property
    def version(self) -> int:
        """A counter that increases whenever a log entry or evidence of a fork is stored."""

    def roots(self) -> tuple[bytes, bytes]:
        """Return the Merkle roots that summarize all stored authority logs and data logs."""

    def rows(self, lane: int) -> Sequence[FrontierRow]:
        """Return the head of each author's authority log (*lane* 0) or data log (1), sorted."""

    def rows_since(self, version: int) -> Sequence[FrontierRow]:
        """Return the log heads that changed after *version*, ascending by (lane, author)."""

    def row(self, author: NodeKey, lane: int) -> FrontierRow:
        """Return the head of one author's log. Its seq is 0 if no entry is stored."""

    def read_range(
        self, author: NodeKey, lane: int, first: int, last: int, bytes_max: int
    ) -> Sequence[bytes]:
        """Return an author's encoded entries first..last, up to *bytes_max* but at least one."""

    def header_at(self, author: NodeKey, lane: int, seq: int) -> SignedHeader | None:
        """Return the signed header at *seq* of an author's log, preferring the selected branch."""

    def entries_by_id(self, ids: Sequence[bytes], bytes_max: int) -> Sequence[bytes]:
        """Return the stored entries among *ids*, encoded and in order, within the budget."""

    def fork_proof(self, author: NodeKey, lane: int) -> tuple[SignedHeader, SignedHeader] | None:
        """Return the two conflicting headers that prove that an author's log has forked."""

    def end(self, author: NodeKey, lane: int) -> int | None:
        """Return the last seq of an author's log that accepts no more entries, else None."""

    def holds(self, author: NodeKey, lane: int, seq: int, entry_id: bytes) -> bool:
        """Whether this exact entry is stored on any branch. True for the predecessor of seq 1."""

    def awaits(self, row: FrontierRow) -> bool:
        """Whether a pin selected this head of a forked log, but the entry is not stored yet."""

    def expect(self, ids: Sequence[bytes]) -> None:
        """Accept these entries of a forked log's selected branch, even beyond its size limit."""


@frozen
class Peer:
    """The peer on a link, from its accepted hello. It can be dialled at `addresses`."""

    key: NodeKey
    features: int
    addresses: tuple[Address, ...]
    region: str = ""


class LinkMachine(Protocol):
    """A sub-protocol on peer connections, such as heartbeats or voting."""

    @property
    def message_types(self) -> tuple[type, ...]:
        """The message classes that `handle` accepts. Each class belongs to one state machine."""

    @property
    def deadline(self) -> int | None:
        """When `tick` is due, in monotonic ms."""

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Handle a link whose peer has been verified as a member."""

    def closed(self, link: int) -> None:
        """Handle a closed link, which may never have been ready."""

    def handle(self, link: int, message: Any, now: Now) -> list[Effect]:
        """Handle a message on a ready link. Raises ProtocolViolation before changing anything."""

    def tick(self, now: Now) -> list[Effect]:
        """Do any work that is due after time has passed or the replica has changed."""
