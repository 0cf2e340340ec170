"""
The rewrite: builds a pruned database beside the one in use.

It stores the manifest's entries, and then this replica's entries beyond the floors. The replica
goes on working meanwhile, so `finish` adds the last few while it stands still.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Generator, Mapping, Sequence
from itertools import islice
from typing import Final, Protocol

from attrs import evolve

from capability.data_body import build_data, encode_data
from capability.entry import Entry, decode_entry
from capability.errors import CapabilityError
from capability.ids import WorknodeId
from capability.lane import LaneKey, Placement
from capability.pruned_log import has_listed_body, kept_ids
from capability.pruning import MANIFEST_BYTES_MAX, Order, Pruning
from crdt.classes import define, field
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import Denied, NotHereYet, Precondition, Unavailable
from mesh.core.inputs import Now, Wanted
from mesh.core.ports import LogReader
from mesh.core.records import PutEntry, PutMeta, PutProof, PutPruning, Record
from mesh.replica.pruning import safeguards
from mesh.replica.pruning.compose import Composed
from mesh.replica.pruning.erasing import Survivors
from mesh.replica.pruning.exchange import IDS_MAX
from mesh.replica.pruning.set_aside import set_aside_stubs
from mesh.replica.replica import RULES_VERSION, Replica
from mesh.replica.state import arrivals, snapshot
from mesh.replica.state.entry_store import (
    META_BOOTSTRAP_FAILED,
    META_UNOPENED,
    META_UNVERIFIED,
    EntryStore,
)
from mesh.replica.state.eviction import prepare_snapshot
from mesh.replica.state.late_keys import read_again
from mesh.replica.state.load import empty_entry_store, read_proof
from mesh.replica.write.stubs import LateWrites, held_claims, stubs_record
from mesh.worknode.syntax.redaction import redacted_texts, with_derived_forms

#: Work in short steps. A step may yield what it wants from a peer, and is then sent the answer.
type Steps[T] = Generator[Wanted | None, Sequence[bytes] | None, T]
_COMMIT_ENTRIES: Final = 64
#: A commit compresses about as much as it adds, and the node stands still meanwhile.
_COMMIT_BYTES: Final = 256 * 1024
#: Changed items after which the finished ones are packed, to bound the memory.
_EVICT_ITEMS: Final = 8_192
#: Changed items that `finish` may have to pack. A busy node may never get down to that.
_UNPACKED_ITEMS_MAX: Final = 128
_PACKING_ROUNDS_MAX: Final = 6


class Target(LogReader, Protocol):
    """The new database, empty at first."""

    def commit(self, records: Sequence[Record]) -> None: ...


def require_keeper(replica: Replica) -> None:
    """Raise unless this node may sign a pruning of its log."""
    if not replica.entry_store.ledger.is_keeper(replica.author):
        raise Denied(
            "only the keeper may prune: the founder, or the node that recovered the mesh",
            hint="run the command on that machine",
        )
    if replica.writer.blocked:
        raise Precondition(replica.writer.blocked, hint="run `mesh doctor`")
    if replica.entry_store.unverified_n or replica.reissue.is_active:
        raise Unavailable("this node is still checking its log", hint="try again in a moment")


def sign(replica: Replica, composed: Composed, now: Now) -> Pruning:
    """Sign the next pruning. Nobody learns of it before this node has swapped it in."""
    require_keeper(replica)
    manifest = composed.manifest.encode()
    earlier = replica.entry_store.ledger.pruning
    if len(manifest) > MANIFEST_BYTES_MAX:
        raise Precondition(
            f"the list of what stays has {len(manifest)} bytes; the limit is {MANIFEST_BYTES_MAX}",
            hint="keep a shorter period",
        )
    generation = earlier.order.generation + 1 if earlier else 1
    order = Order.sign(
        replica.signer, replica.mesh_id, manifest, generation=generation, at_ms=now.wall_ms
    )
    return Pruning.of(order, manifest)


def fetch_manifest(order: Order) -> Steps[Pruning]:
    """Download the manifest of a verified order. Raises Unavailable if no peer sends it."""
    data = bytearray()
    while len(data) < order.size:
        part = b"".join((yield Wanted(order.digest, offset=len(data))) or ())
        if not part:
            raise _not_sent("the manifest")
        data += part
    try:
        return Pruning.of(order, bytes(data))
    except CapabilityError as error:
        raise _not_sent("the manifest") from error


def _not_sent(what: str) -> Unavailable:
    return Unavailable(f"the peer did not send {what} of the pruning", hint="the node tries again")


@define(eq=False)
class Rewrite:
    """Builds *target* from *replica* and *pruning*. The keeper passes what it has *composed*."""

    replica: Replica
    pruning: Pruning
    target: Target
    clock: Callable[[], Now]
    composed: Composed | None = None
    old: EntryStore = field(init=False)
    new: EntryStore = field(init=False)
    #: The items that changed by entries which this replica did not have.
    changed: set[WorknodeId] = field(factory=set)
    #: Whether `finish` has found erased text that the new log still has elsewhere.
    has_survivors: bool = False
    _survivors: Survivors = field(init=False)
    _late: LateWrites = field(factory=LateWrites)
    _records: list[Record] = field(factory=list)
    _body_bytes: int = 0
    #: The old local number up to which the entries beyond the floors are copied.
    _copied: int = 0

    def __attrs_post_init__(self) -> None:
        replica = self.replica
        self.old = replica.entry_store
        self.target.commit([PutPruning(self.pruning.encode(), self.pruning.manifest.is_encrypted)])
        verifier = replica.admission.verifier
        self.new = empty_entry_store(
            self.target, replica.mesh_id, replica.author, verifier, replica.signer
        )
        # This node's own shares may lie beyond the floors, and so come last.
        self.new.keychain.lent = self.old.keychain.all_keys()
        self.new.fold.is_quiet = True
        self._survivors = Survivors(self.new, replica.text_at)

    def steps(self) -> Steps[None]:
        """
        Do nearly all of the work. The replica must have nothing uncommitted during a step.

        Raises:
            PruningRefused: The pruning would lose work.
            Unavailable: A peer did not send what this replica lacks.
        """
        safeguards.check_floors(self.replica, self.pruning)
        yield from self._store_kept()
        safeguards.check_own_tips(self.old, self.new)
        yield from self.catch_up()
        wall_ms = self.clock().wall_ms
        safeguards.check_keys(self.old, self.new, wall_ms)
        for _ in safeguards.check_open_work(self.old, self.new, self._late.named, wall_ms):
            yield None
        if self.composed is not None:
            store = self.old.store
            for node in [store.root, *store.in_page_order(store.origins)]:
                yield None
                yield from self.catch_up()
                safeguards.check_kept_item(self.old, self.new, self.composed, node)
        for n in sorted({n for waiting in self.new.fold.waiting.values() for n, _ in waiting}):
            # These were late for an earlier pruning, and have no stub yet.
            if (data := self.new.data_at(n)) is not None:
                self._late.add(data, self.new.store)
            yield None
        for _ in self._survivors.seek():
            yield None
        yield from self.prepare_to_finish()

    def prepare_to_finish(self) -> Steps[None]:
        """Catch up, and pack what has changed, so that the node need not stand still for that."""
        for _ in range(_PACKING_ROUNDS_MAX):
            yield from self._evict()
            yield from self.catch_up()
            if len(self.new.store.dirty) <= _UNPACKED_ITEMS_MAX:
                return

    def finish(self) -> list[PutMeta]:
        """Complete the new log. Return the metadata that must replace the old database's."""
        if self.composed is not None:
            safeguards.check_choice_stands(self.old, self.composed)
        for wanted in self.catch_up():
            assert wanted is None, "entries that arrive after a loan are stored whole"
        self._copy_proofs()
        self._records.append(snapshot.dump(self.new, rules=RULES_VERSION))
        self._commit()
        self._late.named.update(self.replica.startup_rows.items_in(self.new))
        secrets = self.secrets()
        for_repair = set_aside_stubs(self.replica, self.new, self._late, secrets)
        self.old.claims.refresh()
        held = self.old.claims.open - self.old.claims.lost
        if self.replica.recovery.is_active:
            # The claims of a restored home are those of its backup, and nothing runs under them.
            held = set()
        self._late.named.update(held)
        stubs = self._late.stubs(self.old, self.new, secrets) + for_repair
        stubs += held_claims(self.old, self.new, held)
        redactions = self._survivors.redactions()
        self.has_survivors = bool(redactions)
        stubs += [encode_data(build_data([op])) for op in redactions]
        obsolete = [META_UNVERIFIED, META_BACKFILL, META_BOOTSTRAP_FAILED, META_UNOPENED]
        obsolete += (arrivals.meta_key(author) for author, _ in self.pruning.manifest.departed)
        return [stubs_record(self.replica.stubs + stubs), *(PutMeta(key, b"") for key in obsolete)]

    def secrets(self) -> list[str]:
        """Return the redacted texts as the old log has them, even if the redactions are news."""
        return with_derived_forms(sorted(redacted_texts(self.new.store, self.replica.text_at)))

    # -- the manifest's entries -----------------------------------------------------------------

    def _store_kept(self) -> Steps[None]:
        manifest = self.pruning.manifest
        ledger = self.new.ledger
        ids = kept_ids(manifest)
        while batch := list(islice(ids, IDS_MAX)):
            for entry in (yield from self._entries(batch)):
                header = entry.header
                is_placed = entry.id == ledger.mesh_id or ledger.genesis is not None
                lane = ledger.lane(header.author, header.lane)
                floor = manifest.floor(header.author, header.lane)
                if not is_placed or not (len(lane) if lane else 0) < header.seq <= floor:
                    raise _malformed()
                touched = self._store(entry)
                if entry.id not in self.old.table.number:
                    self.changed.update(touched)
                if len(self.new.store.dirty) >= _EVICT_ITEMS:
                    yield from self._evict()
                yield None
        for key, tip in manifest.floors.items():
            if (lane := ledger.lane(*key)) is None or lane.tip != tip:
                raise _malformed()

    def _entries(self, ids: Sequence[bytes]) -> Steps[list[Entry]]:
        """Return these entries as the manifest has them: from this replica, or else from a peer."""
        found: dict[bytes, Entry] = {}
        for entry_id in ids:
            if (entry := self._own_copy(entry_id)) is not None and self._is_as_listed(entry):
                found[entry_id] = entry
            yield None
        while missing := tuple(it for it in ids if it not in found):
            for data in (yield Wanted(self.pruning.order.digest, ids=missing)) or ():
                try:
                    entry = decode_entry(data, may_be_blanked=True)
                    self.replica.admission.verifier.check(entry, self.replica.mesh_id)
                except CapabilityError as error:
                    raise _not_sent("the entries") from error
                if self._is_as_listed(entry):
                    found[entry.id] = entry
                yield None
            if missing[0] not in found:
                raise _not_sent("the entries")
        return [found[entry_id] for entry_id in ids]

    def _own_copy(self, entry_id: bytes) -> Entry | None:
        if (n := self.old.table.number.get(entry_id)) is None:
            return None
        try:
            entry = self.old.read(n)
            if n <= self.old.unverified_n:
                self.replica.admission.verifier.check(entry, self.replica.mesh_id)
        except NotHereYet, CapabilityError:
            return None
        bodies: Mapping[bytes, bytes] = self.composed.bodies if self.composed else {}
        if entry_id in bodies:
            return evolve(entry, body=zlib.decompress(bodies[entry_id]), is_blanked=True)
        return entry if entry.id == entry_id else None

    def _is_as_listed(self, entry: Entry) -> bool:
        return has_listed_body(entry, self.pruning)

    # -- the entries beyond the floors ----------------------------------------------------------

    def catch_up(self) -> Steps[None]:
        """Copy the entries and fork proofs beyond the floors that the new log still lacks."""
        table = self.old.table
        manifest = self.pruning.manifest
        has_grown = self._copied < table.last
        while self._copied < table.last:
            n = self._copied = self._copied + 1
            key = table.authors[n], table.lanes[n]
            if table.seqs[n] > manifest.floor(*key) and self._is_carried(key):
                if table.seqs[n] <= self.old.ledger.floor(key):
                    raise safeguards.twin_pruning()
                (entry,) = yield from self._entries([table.ids[n]])
                self._carry(entry)
            yield None
        if has_grown:
            self._copy_proofs()

    def _is_carried(self, key: LaneKey) -> bool:
        """Whether the lane's author still has a grant. Those of departed runners are gone."""
        ledger = self.new.ledger
        is_known = bool(ledger.grants_held(key[0])) or ledger.links.is_root(key[0])
        if not is_known and key[0] == self.replica.author:
            raise safeguards.own_log_differs()
        return is_known

    def _carry(self, entry: Entry) -> None:
        if self.new.ledger.continues(entry.header, entry.id) in (Placement.NEXT, Placement.BRANCH):
            self._store(entry)
            if (data := self.new.data_of(entry)) is not None:
                self._late.add(data, self.new.store)
        elif entry.header.author == self.replica.author:
            raise safeguards.own_log_differs()
        # Any other entry is on a branch that left its lane below the floor, which settles the fork.

    def _copy_proofs(self) -> None:
        for data in self.old.reader.proofs():
            first, second = read_proof(data)
            if change := self.new.ledger.add_proof(first, second, was_held=True):
                self.new.apply_change(change)
                self._records.append(PutProof(first.header.author, first.header.lane, data))
        self.new.fold.fold_due(self.new.clock.last)

    # -- the new database -----------------------------------------------------------------------

    def _store(self, entry: Entry) -> tuple[WorknodeId, ...]:
        n, touched, _ = self.new.add(entry, wall_ms=self.clock().wall_ms)
        while self.new.rereading is not None:
            read_again(self.new)
        self.new.fold.fold_due(self.new.clock.last)
        self._follow_claims()
        self._records += [PutEntry(n, entry, touched, own=False), *self.new.take_opened()]
        self._body_bytes += len(entry.body)
        if len(self._records) >= _COMMIT_ENTRIES or self._body_bytes >= _COMMIT_BYTES:
            self._commit()
        return touched

    def _follow_claims(self) -> None:
        """Do it while the changed items are in memory, or `finish` would read each from disk."""
        self.new.store.tree  # noqa: B018 - reading it applies queued moves, which change items
        self.new.claims.refresh()

    def _evict(self) -> Steps[None]:
        """Move finished items to disk, so that neither memory nor `finish` has all of them."""
        for _ in prepare_snapshot(self.new):
            yield None
        self.new.store.origins.pages()
        yield None
        # Only its pages are needed yet. The rest has every open task, and takes long to compress.
        self._records.append(evolve(snapshot.dump(self.new, rules=RULES_VERSION), data=b""))
        yield None
        self._commit()
        yield None

    def _commit(self) -> None:
        self.target.commit(self._records)
        self._records = []
        self._body_bytes = 0
        self.new.committed()


def _malformed() -> safeguards.PruningRefused:
    return safeguards.PruningRefused(
        "the entries that the pruning keeps do not lead to its floors",
        hint="run `mesh doctor` on the keeper, and report it",
    )
