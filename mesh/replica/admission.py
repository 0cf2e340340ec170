"""
Admission of entries received from peers (see docs/development/formats/log.md).

    bad encoding, hash, size, signature   close the link
    wrong mesh, or timestamp too early    reject permanently, and report
    author has no known grant             buffer until the grant arrives
    gap before it                         defer, and request from the local head
    a different predecessor is stored     report; bisection of headers finds the fork
    chained, with a known author          store (`mesh.replica.state.entry_store`)

Signatures are verified before an entry is buffered, so nobody can fill a buffer in another author's
name.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.entry import Entry, SignedHeader
from capability.errors import CapabilityError, FormError
from capability.ids import NodeKey
from capability.lane import Placement
from capability.ledger import Change
from capability.verifier import ED25519, Verifier
from crdt.classes import define, field, frozen
from mesh.core.errors import ProtocolViolation
from mesh.core.limits import (
    DEFERRED_BYTES_MAX,
    DEFERRED_ENTRIES_MAX,
    REFUSALS_KEPT_MAX,
    WAITING_BYTES_MAX,
    WAITING_ENTRIES_MAX,
)
from mesh.core.records import PutEntry, Record
from mesh.replica.entry_buffer import EntryBuffer, LaneKey
from mesh.replica.state.entry_store import EntryStore

_REFUSED: Final = {
    Placement.STALE: "timestamp is not after the previous entry's",
    Placement.FULL: "the author's log is full",
    Placement.FOREIGN: "first entry of a different mesh",
}


@frozen
class Refusal:
    """A permanently rejected entry and the reason."""

    author: NodeKey
    lane: int
    seq: int
    reason: str


@define
class Admitted:
    """The result of admitting one batch of entries."""

    stored: list[Entry] = field(factory=list)
    records: list[Record] = field(factory=list)
    #: Lanes with deferred entries, to be requested from the local head.
    gaps: set[LaneKey] = field(factory=set)
    #: Lanes in which the sender has a different entry than this node, and its seq.
    mismatches: dict[LaneKey, int] = field(factory=dict)
    #: Authors with no stored grant chain.
    unknown: set[NodeKey] = field(factory=set)
    introduced: list[NodeKey] = field(factory=list)
    forked: list[LaneKey] = field(factory=list)
    #: Forked lanes whose proof or winning branch may have changed.
    settled: set[LaneKey] = field(factory=set)
    #: Data lanes whose end has moved or been lifted.
    ended: set[LaneKey] = field(factory=set)
    refused: list[Refusal] = field(factory=list)
    #: (author, lane, seq) of each well-formed entry that was already stored or buffered.
    known_positions: list[tuple[NodeKey, int, int]] = field(factory=list)
    #: (author, lane, seq) of each entry that is newly stored or buffered.
    new_positions: list[tuple[NodeKey, int, int]] = field(factory=list)
    #: A peer has entries of this node's own log that this node did not write.
    own_branch: bool = False
    #: One of those entries contradicts an entry of that log that this node has.
    own_conflict: bool = False

    @property
    def divergences(self) -> list[tuple[tuple[int, NodeKey], int]]:
        """Where a peer's copies of lanes differ from ours, as ((lane, author), seq)."""
        return sorted(((lane, author), seq) for (author, lane), seq in self.mismatches.items())

    def note(self, change: Change) -> None:
        """Merge in the ledger's result for one entry or fork proof."""
        if not change:
            return
        self.introduced.extend(change.introduced)
        self.settled.update(change.lanes)
        self.ended.update(change.ended)
        self.forked.extend(change.forked)


@define
class Admission:
    """Verifies received entries, then stores, buffers or rejects them."""

    entry_store: EntryStore
    mesh_id: bytes
    #: This node's key. A second branch of its own log is never accepted from a peer.
    own: NodeKey
    verifier: Verifier = ED25519
    deferred: EntryBuffer = field(
        factory=lambda: EntryBuffer(DEFERRED_ENTRIES_MAX, DEFERRED_BYTES_MAX)
    )
    waiting: EntryBuffer = field(
        factory=lambda: EntryBuffer(WAITING_ENTRIES_MAX, WAITING_BYTES_MAX)
    )
    refusals: list[Refusal] = field(factory=list)

    def receive(self, batch: Sequence[bytes], *, wall_ms: int) -> Admitted:
        """
        Verify and store a peer's encoded entries, which may be unordered or duplicated.

        Raises:
            ProtocolViolation: An entry is malformed or has a bad signature. Earlier entries of the
                batch are stored (see the error's `outcome`); later ones are ignored.
        """
        # A proof or a local write may have introduced an author since the last batch.
        outcome = self.admit_new_authors(wall_ms=wall_ms)
        for data in batch:
            try:
                entry = self.verifier.read(data)
                at = (entry.header.author, entry.header.lane, entry.header.seq)
                if self._known(entry):
                    outcome.known_positions.append(at)
                    if entry.id in self.waiting.entries:
                        outcome.unknown.add(entry.header.author)
                    continue
                self.verifier.check(entry, self.mesh_id)
                self._admit([entry], outcome, wall_ms)
                if self._known(entry):
                    outcome.new_positions.append(at)
            except CapabilityError as error:
                raise BadEntry(str(error), outcome) from error
        return outcome

    def receive_proof(self, first: SignedHeader, second: SignedHeader) -> Admitted:
        """
        Verify and store proof that a log forked: two signed headers for the same position.

        Raises:
            ProtocolViolation: The headers do not conflict, or a signature is invalid.
        """
        outcome = Admitted()
        try:
            self.verifier.check(first, self.mesh_id)
            self.verifier.check(second, self.mesh_id)
            change = self.entry_store.ledger.add_proof(first, second)
        except CapabilityError as error:
            raise BadEntry(str(error), outcome) from error
        if change:
            outcome.note(change)
            self.entry_store.apply_change(change)
        if change is None:
            self._note_earlier_fork(first, outcome)
        return outcome

    def _note_earlier_fork(self, signed: SignedHeader, outcome: Admitted) -> None:
        """
        Note an earlier fork if the predecessor of a proof's header *signed* is not the stored one.

        Its position goes into `outcome.mismatches`, so that the node searches for it with the peer.
        """
        key = (signed.header.author, signed.header.lane)
        before = signed.header.seq - 1
        lane = self.entry_store.ledger.lane(*key)
        if lane is None or lane.lacks(before) or lane.holds(before, signed.header.prev):
            return
        if self._forks_earlier(key, before):
            outcome.mismatches[key] = before

    def _known(self, entry: Entry) -> bool:
        header = entry.header
        lane = self.entry_store.ledger.lane(header.author, header.lane)
        return (
            (lane is not None and (header.seq <= lane.floor or lane.holds(header.seq, entry.id)))
            or entry.id in self.deferred.entries
            or entry.id in self.waiting.entries
        )

    def admit_new_authors(self, *, wall_ms: int) -> Admitted:
        """Retry entries that were buffered for lack of a grant, if it has since arrived."""
        outcome = Admitted()
        self._admit(self._take_new_authors(), outcome, wall_ms)
        return outcome

    def _admit(self, queue: list[Entry], outcome: Admitted, wall_ms: int) -> None:
        while queue:
            item = queue.pop()
            if self._place(item, outcome, wall_ms):
                queue.extend(self._next_in_lane(item))
                queue.extend(self._take_new_authors())

    def _take_new_authors(self) -> list[Entry]:
        """Remove and return the buffered entries of newly authorized authors, last first."""
        if not self.entry_store.new_authors:
            return []
        authors, self.entry_store.new_authors = self.entry_store.new_authors, []
        return [
            self.waiting.take(entry_id)
            for author in authors
            for entry_id in reversed(self.waiting.of_author(author))
        ]

    def _next_in_lane(self, entry: Entry) -> list[Entry]:
        key = (entry.header.author, entry.header.lane)
        waiting = self.deferred.at(key, entry.header.seq + 1)
        return [self.deferred.take(entry_id) for entry_id in waiting]

    def _place(self, entry: Entry, outcome: Admitted, wall_ms: int) -> bool:
        """Store, buffer or reject one verified entry. Return whether it is newly stored."""
        header = entry.header
        key = (header.author, header.lane)
        placement = self.entry_store.ledger.place(header, entry.id)
        if placement is Placement.FULL and entry.id in self.entry_store.expected:
            placement = self.entry_store.ledger.continues(header, entry.id)
        if header.author == self.own and placement is not Placement.HELD:
            # Only this node's key can sign it, so the home has been copied.
            outcome.own_branch = True
        if header.author == self.own and placement in (Placement.BRANCH, Placement.MISMATCH):
            outcome.own_conflict = True
            self.refuse(entry, "conflicts with this node's own log", outcome)
            return False
        match placement:
            case Placement.NEXT | Placement.BRANCH:
                n, touched, change = self.entry_store.add(entry, wall_ms=wall_ms)
                outcome.records.append(PutEntry(n, entry, touched, own=False))
                outcome.stored.append(entry)
                outcome.note(change)
                return True
            case Placement.HELD | Placement.PRUNED:
                pass
            case Placement.UNINTRODUCED:
                self.waiting.put(entry)
                outcome.unknown.add(header.author)
            case Placement.GAP:
                self.deferred.put(entry)
                outcome.gaps.add(key)
            case Placement.MISMATCH:
                if self._forks_earlier(key, header.seq - 1):
                    outcome.mismatches[key] = header.seq - 1
            case _:
                self.refuse(entry, _REFUSED[placement], outcome)
        return False

    def _forks_earlier(self, key: LaneKey, seq: int) -> bool:
        """Whether a conflict at position *seq* of a log precedes any fork already known in it."""
        lane = self.entry_store.ledger.lane(*key)
        if lane is None or 0 < seq <= lane.floor:
            return False
        return lane.fork_seq is None or seq < lane.fork_seq

    def refuse(self, entry: Entry, reason: str, outcome: Admitted) -> None:
        """Report a permanently rejected entry."""
        refusal = Refusal(entry.header.author, entry.header.lane, entry.header.seq, reason)
        outcome.refused.append(refusal)
        self.refusals.append(refusal)
        del self.refusals[:-REFUSALS_KEPT_MAX]


class BadEntry(ProtocolViolation):
    """
    A peer sent a malformed or badly signed entry or fork proof.

    `outcome` is the result for the valid entries that preceded it in the same batch.
    """

    code = "bad_entry"

    def __init__(self, message: str, outcome: Admitted) -> None:
        super().__init__(message)
        self.outcome = outcome


__all__ = ["Admission", "Admitted", "BadEntry", "FormError", "Refusal"]
