"""
What the machines see of each other and of the disk, so that floor 4 need not know its siblings.

`LogReader` is the durable log as the replica reads it; `ReplicaPort` is the replica as gossip
sees it. Both are synchronous and answer from memory or a local index. `LinkMachine` is what the
engine sees of a machine that has to do with peers and not with the flow of entries.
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
    """An entry under its local number."""

    n: int
    entry: Entry


class LogReader(Protocol):
    """The committed log. Numbers ascend; every method reads only what is committed."""

    def last_n(self) -> int:
        """The greatest local number, 0 when the log is empty."""

    def entries(self, after: int = 0) -> Iterator[StoredEntry]:
        """All entries with a number above *after*, ascending."""

    def entry(self, n: int) -> Entry | None:
        """The entry under this number."""

    def glance(self, n: int) -> Entry | None:
        """
        The same for whoever reads its kind and body alone.

        What follows from other entries may be empty, and is not computed: its id and its bytes.
        """

    def lend(self) -> Iterator[bytes]:
        """All of it, in pieces for a new member; none if it cannot be lent."""

    def lend_state(self) -> Iterator[bytes]:
        """The last own snapshot, with what came after it."""

    def lend_log(self, after: int, until: int) -> Iterator[bytes]:
        """The entries after *after* up to *until*, and the index of all up to there."""

    def entries_by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        """Those of *ids* that are held, in the given order."""

    def touching(self, node: WorknodeId) -> list[int]:
        """Numbers of the entries whose fold touches *node*, ascending."""

    def pending(self) -> list[tuple[int, bytes]]:
        """LOCAL rows that wait: (slot, data), ascending."""

    def proofs(self) -> list[bytes]:
        """Encoded fork proofs."""

    def meta(self, key: str) -> bytes | None:
        """A named value of this home."""

    def peers(self) -> list[tuple[NodeKey, bytes]]:
        """What is remembered of peers: (node, data)."""

    def snapshot(self) -> tuple[int, bytes] | None:
        """This node's last own snapshot: (n, data)."""

    def table_page(self, number: int) -> bytes:
        """A page that a snapshot has brought, empty if there is none. The snapshot has its sum."""

    def last_cursor(self) -> int:
        """The greatest event cursor, 0 when there is none."""

    def events(self, after: int, limit: int) -> list[Event]:
        """Events after a cursor."""


class ReplicaPort(Protocol):
    """The replica as gossip sees it. "Version" is the local number of the last entry."""

    @property
    def mesh_id(self) -> bytes:
        """The hash of the genesis entry."""

    @property
    def version(self) -> int:
        """Grows with each entry or proof that is held."""

    def roots(self) -> tuple[bytes, bytes]:
        """Frontier roots of the authority and the data lanes."""

    def rows(self, lane: int) -> Sequence[FrontierRow]:
        """All frontier rows of one lane number, ascending by author."""

    def rows_since(self, version: int) -> Sequence[FrontierRow]:
        """Rows that moved after *version*, ascending by (lane, author)."""

    def row(self, author: NodeKey, lane: int) -> FrontierRow:
        """One row; seq 0 when nothing is held."""

    def read_range(
        self, author: NodeKey, lane: int, first: int, last: int, bytes_max: int
    ) -> Sequence[bytes]:
        """Encoded entries first..last on the frontier's branch, at least one, within the budget."""

    def header_at(self, author: NodeKey, lane: int, seq: int) -> SignedHeader | None:
        """The signed header at *seq* on the frontier's (or first held) branch."""

    def entries_by_id(self, ids: Sequence[bytes], bytes_max: int) -> Sequence[bytes]:
        """Encoded entries that are held, in the given order, within the budget."""

    def fork_proof(self, author: NodeKey, lane: int) -> tuple[SignedHeader, SignedHeader] | None:
        """The canonical proof that the lane is forked."""

    def end(self, author: NodeKey, lane: int) -> int | None:
        """The last number of a lane that takes no more, None while it goes on."""

    def holds(self, author: NodeKey, lane: int, seq: int, entry_id: bytes) -> bool:
        """Whether this very entry is held, on whatever branch; what precedes number 1 is."""

    def awaits(self, row: FrontierRow) -> bool:
        """Whether a row ends with a tip that a pin names and that is not held."""

    def expect(self, ids: Sequence[bytes]) -> None:
        """Take these entries although their lane is full: a pin stands behind them."""


@frozen
class Peer:
    """Who is on a link, by the hello that was accepted. `addresses` are where it may be dialled."""

    key: NodeKey
    features: int
    addresses: tuple[Address, ...]
    region: str = ""


class LinkMachine(Protocol):
    """A machine beside the flow of entries; `mesh.engine.machines` lists them."""

    @property
    def hears(self) -> tuple[type, ...]:
        """The classes of messages that `handle` takes; no two machines have one in common."""

    @property
    def deadline(self) -> int | None:
        """When `tick` is due, in monotonic ms."""

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """The peer is a member and may be spoken to."""

    def closed(self, link: int) -> None:
        """The link is gone; it may never have been ready."""

    def handle(self, link: int, message: Any, now: Now) -> list[Effect]:
        """A message on a ready link. Raises ProtocolViolation, having changed nothing."""

    def tick(self, now: Now) -> list[Effect]:
        """Time has passed, or what is held has changed: do what is due."""
