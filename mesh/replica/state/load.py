"""
Start-up: builds the in-memory state from the log on disk.

The ledger is loaded first, so that every verdict is final before anything is applied. The ledger
and the state come either from a snapshot and the entries after it, or from the log alone. Tests
check that both give the same result.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain

from capability.entry import Entry, SignedHeader, decode_signed_header
from capability.errors import FormError
from capability.form import record
from capability.ids import NodeKey, root_worknode
from capability.keys import Signer
from capability.ledger import Change, Ledger
from capability.pruning import Pruning, decode_pruning
from capability.verifier import ED25519, Verifier
from crdt.codec import decode
from crdt.errors import CodecError
from crdt.hlc import Clock, milliseconds
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import DamagedRecord, StorageError
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.ports import LogReader
from mesh.core.progress import with_progress
from mesh.replica.state import former_keys, late_keys, snapshot
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.entry_store import META_PARKED, META_UNOPENED, META_UNVERIFIED, EntryStore
from mesh.replica.state.fold import entry_info
from mesh.replica.state.pruned_notes import read_notes
from mesh.worknode.state.store import Store

_PROOF_BYTES_MAX = 2048


def load_entry_store(
    reader: LogReader,
    *,
    mesh_id: bytes,
    author: NodeKey,
    wall_ms: int,
    rules: int,
    verifier: Verifier = ED25519,
    signer: Signer | None = None,
) -> EntryStore:
    """
    Load the stored entries, their validity and the tree state, using a snapshot if possible.

    In an encrypted mesh, it reads what the keys given to *signer* open.

    Raises:
        StorageError: The log is inconsistent.

    Cost: O(entries after the snapshot), or O(log) if there is no snapshot or a log has forked.
    """
    saved = reader.snapshot()
    if saved is None or not 0 < saved[0] <= reader.last_n() or reader.meta(META_UNOPENED):
        saved = None
    empty = partial(empty_entry_store, reader, mesh_id, author, verifier, signer)
    try:
        return _load(empty(), saved, wall_ms=wall_ms, rules=rules)
    except snapshot.Unreadable, DamagedRecord:
        # The snapshot may have been partly restored, so start again from an empty state.
        return _load(empty(), None, wall_ms=wall_ms, rules=rules)


def empty_entry_store(
    reader: LogReader,
    mesh_id: bytes,
    author: NodeKey,
    verifier: Verifier,
    signer: Signer | None = None,
) -> EntryStore:
    """Return a store without entries, ready for those of the log in *reader*."""
    table = EntryTable()
    pruning = stored_pruning(reader)
    ledger = Ledger(mesh_id, pruning=pruning)
    store = Store(
        root_worknode(mesh_id), table.order, table.dot_id, author=author, scopes=ledger.links.scopes
    )
    entry_store = EntryStore(ledger, table, store, Clock(), reader, author, verifier.data)
    keychain = entry_store.keychain
    if signer is not None:
        keychain.recipient = signer
        keychain.lent = former_keys.decode(reader.meta(former_keys.META), signer, mesh_id)
    if pruning is not None:
        store.manifest, store.pruned_keys = pruning.manifest, pruning.manifest.keys
        store.notes = read_notes(pruning.manifest.notes, keychain)
    return entry_store


def stored_pruning(reader: LogReader) -> Pruning | None:
    """Return the pruning that the stored log follows, if any. Raises StorageError."""
    data = reader.pruning()
    try:
        return None if data is None else decode_pruning(data)
    except FormError as error:
        raise StorageError(
            f"the stored pruning cannot be read: {error}",
            hint="the log is damaged; run `mesh doctor`",
        ) from error


def _load(
    entry_store: EntryStore, saved: tuple[int, bytes] | None, *, wall_ms: int, rules: int
) -> EntryStore:
    table = entry_store.table
    folded = saved[0] if saved is not None else 0
    entry_store.parked_from = int.from_bytes(entry_store.reader.meta(META_PARKED) or b"", "big")
    entry_store.unverified_n = int.from_bytes(
        entry_store.reader.meta(META_UNVERIFIED) or b"", "big"
    )
    entry_store.is_behind = entry_store.reader.meta(META_BACKFILL) is not None
    if entry_store.parked_from:
        # Keep them parked until the first batch ends: they need events, and a load emits none.
        wall_ms = min(wall_ms, milliseconds(entry_store.parked_from) - SKEW_MS_MAX - 1)
    is_unverified = bool(entry_store.unverified_n)
    parts = saved and snapshot.read(saved[1], n=folded, rules=rules, is_unverified=is_unverified)
    entry_store.saved_n = folded if parts else 0
    is_known = parts is not None and snapshot.restore_log(entry_store, parts)
    changes = _load_ledger(entry_store, after=folded if is_known else 0)
    has_forked = _load_proofs(entry_store) or any(map(_involves_fork, changes))
    if is_known and not has_forked:
        _set_verdicts(
            entry_store, wall_ms, after=folded, again=_suspects(entry_store, changes, until=folded)
        )
    else:
        _set_verdicts(entry_store, wall_ms, after=0)
    late_keys.read_keys(entry_store)
    if entry_store.reader.meta(META_UNOPENED) is not None:
        entry_store.opened, entry_store.is_snapshot_stale = [], True
    entry_store.fold.is_quiet = True
    unsaved = range(entry_store.saved_n + 1, table.last + 1)
    numbers = with_progress("building the state (3/3)", unsaved, len(unsaved))
    if parts is None:
        for n in numbers:
            _fold_one(entry_store, n)
    else:
        _fold_tail(entry_store, snapshot.restore(entry_store, parts), numbers)
    entry_store.startup_n = table.last
    entry_store.store.displaced()  # These moves were reported before the restart.
    entry_store.fold.is_quiet = False
    return entry_store


def _fold_tail(entry_store: EntryStore, basis: snapshot.Basis, tail: Iterable[int]) -> None:
    """Apply the entries after the snapshot, and rebuild items whose writes changed validity."""
    try:
        for n in sorted(basis.parked):
            entry = entry_store.read(n)
            if (data := entry_store.data_of(entry)) is None:
                late_keys.lock(entry_store, n, entry)
            elif data.keys is not None:
                late_keys.reveal(entry_store, n, data)
        for n in tail:
            _fold_one(entry_store, n)
        snapshot.settle(entry_store, basis)
    except snapshot.DECODE_ERRORS as error:
        # Snapshot records are decoded lazily, so damage surfaces here. A bug in the fold itself
        # will be raised again by the full replay.
        raise snapshot.Unreadable.because(error) from error


def _load_ledger(entry_store: EntryStore, *, after: int) -> list[Change]:
    """
    Feed the entries after *after* to the ledger and the table.

    Return the changes that they cause to the validity of a snapshot's entries.
    """
    changes: list[Change] = []
    total = entry_store.reader.last_n() - after
    for stored in with_progress("reading the log (1/3)", entry_store.reader.entries(after), total):
        entry = stored.entry
        try:
            if (change := entry_store.ledger.add(entry)) and after:
                changes.append(change)
        except AssertionError as error:
            raise StorageError(
                f"log entry {stored.n} does not follow its author's previous entry: {error}",
                hint="the log is damaged; run `mesh doctor`",
            ) from error
        n = entry_store.table.append(entry.id, entry.header)
        if after:
            entry_store.remember(n, entry)
        if n != stored.n:
            raise StorageError(
                f"the stored log has a gap: expected entry {n}, but found entry {stored.n}",
                hint="the log is damaged; run `mesh doctor`",
            )
    return changes


def _involves_fork(change: Change) -> bool:
    return bool(change.lanes or change.ended or change.forked or change.dropped)


def _suspects(entry_store: EntryStore, changes: Iterable[Change], *, until: int) -> list[int]:
    """Return entries up to *until* whose validity later grants or members may have changed."""
    table = entry_store.table
    leaves = {leaf for change in changes for leaf in change.leaves}
    found = {n for leaf in leaves for n in table.citing(leaf) if n <= until}
    introduced = {author for change in changes for author in change.introduced}
    # An author introduced after the snapshot has no earlier entries, unless those had waited.
    if not introduced.isdisjoint(entry.header.author for entry in entry_store.kept.values()):
        found.update(n for n in range(1, until + 1) if table.authors[n] in introduced)
    return sorted(found)


def _load_proofs(entry_store: EntryStore) -> bool:
    """Load the stored fork proofs; return whether there are any."""
    found = entry_store.reader.proofs()
    for data in found:
        entry_store.ledger.add_proof(*read_proof(data), was_held=True)
    return bool(found)


def read_proof(data: bytes) -> tuple[SignedHeader, SignedHeader]:
    """Decode a stored proof of a log fork into its two conflicting headers. Raises StorageError."""
    try:
        first, second = record(decode(data, size_max=_PROOF_BYTES_MAX), 2, "fork proof")
        return decode_signed_header(first), decode_signed_header(second)
    except (CodecError, FormError) as error:
        raise StorageError(
            f"the stored proof that a node signed conflicting log entries cannot be read: {error}",
            hint="the log is damaged; run `mesh doctor`",
        ) from error


def _set_verdicts(
    entry_store: EntryStore, wall_ms: int, *, after: int, again: Iterable[int] = ()
) -> None:
    """
    Validate the entries after number *after* and those in *again*; park new future-dated ones.

    *again* are the snapshot's entries whose validity newer grants may have changed.
    """
    table = entry_store.table
    if after:
        _observe(entry_store, wall_ms, until=after)
    new = range(after + 1, table.last + 1)
    for n in chain(again, with_progress("checking permissions (2/3)", new, len(new))):
        # Reading the log again would double the start-up time.
        header = table.header(n)
        table.set_verdict(n, *entry_store.ledger.validate(header, table.ids[n]))
        table.required[n] = entry_store.ledger.requires(header, table.ids[n])
        if n > after:
            entry_store.observe(n, header, wall_ms=wall_ms)


def _observe(entry_store: EntryStore, wall_ms: int, *, until: int) -> None:
    """Advance the HLC past the entries up to number *until*, parking those too far ahead."""
    # Timestamps increase along a chain, and no lane has forked.
    lanes = (entry_store.ledger.lane(*key) for key in entry_store.ledger.lanes())
    table = entry_store.table
    last = max(lane.stamp for lane in lanes if lane is not None)
    if milliseconds(last) <= wall_ms + SKEW_MS_MAX:
        entry_store.clock.observe(last)
        return
    for n in range(1, until + 1):
        entry_store.observe(n, table.header(n), wall_ms=wall_ms)


def _fold_one(entry_store: EntryStore, n: int) -> None:
    entry: Entry = entry_store.read(n)
    data = entry_store.data_of(entry)
    if data is None:
        late_keys.lock(entry_store, n, entry)
    elif entry_store.opened is not None and data.keys is not None:
        late_keys.reveal(entry_store, n, data)
    elif entry_store.table.required[n]:
        entry_store.fold.learn_origins(n, data)
    if data is not None and entry_store.table.should_apply(n):
        entry_store.fold.fold(entry_info(n, entry), data)
