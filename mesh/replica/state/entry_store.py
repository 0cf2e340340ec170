"""
The entry store: adds entries to the required set and handles changes of validity.

Received, local and reloaded entries all pass through it. It keeps the entry table, the ledger and
the fold consistent, parks entries that have future timestamps or lack their key, and determines
which items must be rebuilt.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from heapq import heappop, heappush
from itertools import takewhile
from typing import Final

from capability.boxes import is_encrypted, plain_body
from capability.data_body import EMPTY_BODY, Data
from capability.entry import (
    DATA_KINDS,
    KIND_DATA,
    KIND_REVOKE,
    KIND_ROTATE,
    KIND_SEAL,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    Header,
)
from capability.epochs import Epochs
from capability.ids import NodeKey, WorknodeId, body_hash
from capability.ledger import Change, Ledger
from capability.readers import Readers
from capability.verdict import Verdict
from capability.verifier import data_of
from crdt.classes import define, field
from crdt.hlc import Clock, milliseconds
from mesh.core.bounded import drop_oldest
from mesh.core.errors import NotHereYet, Replaced
from mesh.core.inputs import Now
from mesh.core.limits import EXPECTED_MAX, SKEW_MS_MAX
from mesh.core.ports import LogReader
from mesh.core.records import PutMeta, PutOpened, Record
from mesh.replica.state import late_keys
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import correction
from mesh.replica.state.fold import Fold, entry_info, touched_by
from mesh.replica.state.keychain import Keychain
from mesh.replica.state.open_claims import OwnClaims
from mesh.replica.state.paged_index import PagedLane
from mesh.replica.state.parked_runs import ParkedRuns
from mesh.replica.state.required import origins_in
from mesh.replica.state.witnesses import Witnesses
from mesh.worknode.state.statehash import StateHash
from mesh.worknode.state.store import Store

LaneKey = tuple[NodeKey, int]

_STILL_DOWNLOADING: Final = "this new member is still downloading the log"

#: Uncommitted or recently read entries that are kept decoded.
_RECENT_MAX: Final = 2_048
#: Interval between checks for displaced items, plus 1 ms per batch of known moves. Any member can
#: force a check to replay all moves, at 1.5 µs each; this limits the cost to 2 % of the time.
DISPLACEMENT_CHECK_MS: Final = 1_000
_MOVES_PER_MS: Final = 10
#: The lowest parked timestamp. The next start-up applies entries from there and emits events.
META_PARKED: Final = "parked"
#: How much of the log is unverified bootstrap data; 0 once verification has failed.
META_UNVERIFIED: Final = "lent"
#: Why the bootstrap data failed verification. The next load discards the data.
META_BOOTSTRAP_FAILED: Final = "lent_false"
#: Set while the snapshot or the log's index may lack items in boxes, as after a repair.
META_UNOPENED: Final = "unopened"


def _retired_page(_: int) -> bytes:
    raise Replaced.by_pruning()


@define
class EntryStore:
    """All stored entries, their validity and the materialized state."""

    ledger: Ledger
    table: EntryTable
    store: Store
    clock: Clock
    reader: LogReader
    #: This node's key. Its own entries are never parked.
    author: NodeKey = NodeKey(b"")
    #: Decodes entry bodies (`capability.verifier`). In an encrypted mesh it opens their boxes.
    data_of: Callable[[Entry], Data | None] = data_of
    fold: Fold = field(init=False)
    readers: Readers = field(init=False)
    keychain: Keychain = field(init=False)
    #: The entries that are parked for lack of a key, by epoch, and those dated in the future.
    locked: dict[bytes, set[int]] = field(factory=dict)
    early: set[int] = field(factory=set)
    #: The items that late keys have revealed in stored entries, until `take_opened`.
    opened: list[tuple[WorknodeId, int]] | None = None
    rereading: late_keys.Rereading | None = None
    #: Whether the stored snapshot or index may lack what this node's keys open (`META_UNOPENED`).
    is_snapshot_stale: bool = False
    #: Stored but not committed, so not yet available from the reader.
    uncommitted: dict[int, Entry] = field(factory=dict)
    recent: dict[int, Entry] = field(factory=dict)
    #: Authority entries and lane tips from the last snapshot. Reading each from the log costs a
    #: bundle.
    kept: dict[int, Entry] = field(factory=dict)
    touch_uncommitted: dict[WorknodeId, list[int]] = field(factory=dict)
    #: Lanes whose frontier row may have changed since the last refresh.
    moved: set[LaneKey] = field(factory=set)
    #: Whether a revocation has arrived that links have not been checked against.
    has_revocation: bool = False
    #: How often a revocation, an adoption or a fork has changed an entry's validity since loading.
    reversals: int = 0
    #: Authors introduced since admission last checked.
    new_authors: list[NodeKey] = field(factory=list)
    #: Requested entries of a pinned branch, to be accepted even if their lane is full.
    expected: dict[bytes, None] = field(factory=dict)
    #: (timestamp, number) of the parked entries. A heap, because peers can park any number.
    _parked_heap: list[tuple[int, int]] = field(factory=list, repr=False)
    parked_runs: ParkedRuns = field(init=False)
    hash: StateHash = field(factory=StateHash)
    #: The stored value of `META_PARKED`; 0 if nothing is parked.
    parked_from: int = 0
    #: When `report_displaced` is due, in monotonic ms.
    displacement_due_ms: int | None = None
    claims: OwnClaims = field(init=False)
    #: The last local number at start-up.
    startup_n: int = 0
    #: The last local number covered by the snapshot loaded at start-up; 0 if there was none.
    saved_n: int = 0
    #: The last local number of unverified bootstrap data (`META_UNVERIFIED`).
    unverified_n: int = 0
    #: Whether that log is still arriving (`mesh.replica.bootstrap.backfill`).
    is_behind: bool = False
    is_retired: bool = False
    witnesses: Witnesses = field(factory=Witnesses)

    def __attrs_post_init__(self) -> None:
        self.readers = Readers(self.ledger)
        self.keychain = Keychain(Epochs(self.ledger, self.readers, SKEW_MS_MAX, self.clock))
        self.fold = Fold(
            self.store, self.table, self.ledger, self.data_at, self.touching, self.keychain
        )
        self.parked_runs = ParkedRuns(self.data_at)
        self.claims = OwnClaims(self.store, self.author)
        self.store.pages.read = self.table.past.read = self.reader.table_page

    def retire(self) -> None:
        """Refuse further reads from disk: the reader now has a pruned file, with other numbers."""
        self.is_retired = True
        self.store.pages.read = self.table.past.read = _retired_page

    def require_current(self) -> None:
        """Raise Replaced if a pruning has changed the local numbers since this was obtained."""
        if self.is_retired:
            raise Replaced.by_pruning()

    # -- reading --------------------------------------------------------------------------------

    def read(self, n: int) -> Entry:
        """Return entry *n*, from memory or disk."""
        entry = self.uncommitted.get(n) or self.recent.get(n) or self.kept.get(n)
        if entry is None:
            entry = self._found(n, self.reader.entry(n))
            self.remember(n, entry)
        return entry

    def data_at(self, n: int) -> Data | None:
        """
        Return the decoded operations of entry *n*; None if it has no valid data body.

        Cost: a tenth of `read` for an entry that is not cached.
        """
        entry = self.uncommitted.get(n) or self.recent.get(n) or self.kept.get(n)
        return self.data_of(entry or self._found(n, self.reader.peek(n)))

    def peek(self, n: int) -> Entry:
        """Return entry *n* without caching it."""
        entry = self.uncommitted.get(n) or self.recent.get(n) or self.kept.get(n)
        return entry or self._found(n, self.reader.peek(n))

    def _found(self, n: int, entry: Entry | None) -> Entry:
        self.require_current()
        if entry is None and self.is_behind:
            raise NotHereYet(_STILL_DOWNLOADING, hint="try again in a moment")
        assert entry is not None, f"entry {n} is in the table but not in the log"
        return entry

    def remember(self, n: int, entry: Entry) -> None:
        """Cache an entry that will be read soon."""
        if len(self.recent) >= _RECENT_MAX:
            self.recent.pop(next(iter(self.recent)))
        self.recent[n] = entry

    def touching(self, node: WorknodeId) -> list[int]:
        """Return the numbers of the stored entries that affect an item, ascending."""
        if self.is_behind:
            raise NotHereYet(_STILL_DOWNLOADING, hint="try again in a moment")
        self.require_current()
        found = self.reader.touching(node)
        # Between the end of a commit and `committed`, its entries are in both places.
        recent = self.touch_uncommitted.get(node)
        return sorted({*found, *recent}) if recent else found

    def committed(self) -> None:
        """After a database commit, free the in-memory copies of what is now on disk."""
        if self.uncommitted:
            self.recent.update(self.uncommitted)
            drop_oldest(self.recent, _RECENT_MAX)
            self.uncommitted.clear()
            self.touch_uncommitted.clear()
        self.store.worknodes.cool()
        self.store.pages.release_saved()
        for author, seq in self.table.page_out(keep=self.kept).items():
            lane = self.ledger.lane(author, LANE_DATA)
            assert lane is not None, "an author with indexed entries has a log"
            lane.page_out(seq, PagedLane(self.table.past, author))

    def expect(self, ids: Iterable[bytes]) -> None:
        """
        Accept these entries of a selected branch on arrival, even if their lane is full.

        Only the latest `EXPECTED_MAX` ids are kept.
        """
        for entry_id in ids:
            self.expected.pop(entry_id, None)
            self.expected[entry_id] = None
        drop_oldest(self.expected, EXPECTED_MAX)

    # -- holding --------------------------------------------------------------------------------

    def add(self, entry: Entry, *, wall_ms: int) -> tuple[int, tuple[WorknodeId, ...], Change]:
        """
        Store a verified entry, and apply it if it is valid.

        Return its number, the items that it affects, and its effect on other entries' validity.
        """
        had_runners = self.ledger.links.has_runners
        change = self.ledger.add(entry)
        # The first runner's grant shuts out older nodes, as a revocation does a member.
        self.has_revocation |= self.ledger.links.has_runners != had_runners
        self.has_revocation |= entry.header.kind in (KIND_REVOKE, KIND_SEAL, KIND_ROTATE)
        self.moved.add((entry.header.author, entry.header.lane))
        n = self.table.append(entry.id, entry.header)
        data = self.data_of(entry)
        if data is not None:
            self.witnesses.add(n, entry, data.refs[: data.nheads])
        touched = touched_by(data)
        self.note_uncommitted(n, entry, touched)
        self.settle(n, entry, data, wall_ms=wall_ms)
        if change:
            self.apply_change(change)
        if self.ledger.key_entries and entry.header.lane == LANE_AUTHORITY:
            late_keys.use_new_keys(self)
        return n, touched, change

    def take_revocation_flag(self) -> bool:
        """Whether a revocation has arrived since the last call."""
        has_cut, self.has_revocation = self.has_revocation, False
        return has_cut

    def note_uncommitted(self, n: int, entry: Entry, touched: Iterable[WorknodeId]) -> None:
        """Serve entry *n* from memory until it is committed."""
        self.uncommitted[n] = entry
        for node in touched:
            self.touch_uncommitted.setdefault(node, []).append(n)

    def settle(self, n: int, entry: Entry, data: Data | None, *, wall_ms: int) -> None:
        """
        Validate newly stored entry *n*, and if it is valid, park or apply it.

        The origins that it states are recorded even if it is invalid, provided that it is required.
        """
        header = entry.header
        if self.ledger.requires(header, entry.id):
            self.fold.learn_origins(n, data)
        else:
            self.table.required[n] = 0
        verdict, reason = self.ledger.validate(header, entry.id)
        self.table.set_verdict(n, verdict, reason)
        is_unread = data is None and header.lane == LANE_DATA and not late_keys.lock(self, n, entry)
        if verdict is not Verdict.COUNTS:
            self.fold.refuse(str(reason))
        elif is_unread:
            kinds = DATA_KINDS if self.keychain.is_on else (KIND_DATA,)
            self.fold.refuse("malformed body" if header.kind in kinds else "unknown kind")
        if not self.observe(n, header, wall_ms=wall_ms):
            return
        if data is not None and self.table.should_apply(n):
            self.fold.fold(entry_info(n, entry), data)

    def observe(self, n: int, header: Header, *, wall_ms: int) -> bool:
        """
        Advance the HLC to an entry's timestamp, or park it if it is too far ahead.

        Return whether to apply it now. Timestamps increase along a lane, so the successors of a
        parked entry are parked too. This node's own entries are never parked, because it must not
        reuse one of its timestamps.
        """
        if milliseconds(header.hlc) <= wall_ms + SKEW_MS_MAX or header.author == self.author:
            self.clock.observe(header.hlc)
            return True
        if header.lane != LANE_DATA:
            return True
        self.table.parked.add(n)
        self.early.add(n)
        heappush(self._parked_heap, (header.hlc, n))
        self.parked_runs.park(n, header.hlc)
        return False

    # -- parking --------------------------------------------------------------------------------

    def wake_parked(self, wall_ms: int) -> int:
        """Apply the parked entries that are now due. Return how many."""
        table = self.table
        due = []
        while self._parked_heap and milliseconds(self._parked_heap[0][0]) <= wall_ms + SKEW_MS_MAX:
            hlc, n = heappop(self._parked_heap)
            due.append(n)
            self.early.remove(n)
            if not any(n in it for it in self.locked.values()):
                table.parked.remove(n)
            self.parked_runs.wake(n, hlc)
        due.sort()
        for n in due:
            self.clock.observe(table.hlcs[n])
            entry = self.read(n)
            data = self.data_of(entry)
            if data is not None and table.should_apply(n):
                self.fold.fold(entry_info(n, entry), data)
        return len(due)

    def next_wake_ms(self) -> int | None:
        """Return the wall time in ms when the next entry delayed for clock skew is due."""
        return milliseconds(self._parked_heap[0][0]) - SKEW_MS_MAX if self._parked_heap else None

    def note_parked(self) -> list[Record]:
        """
        Return the record that stores the lowest parked timestamp, if it has changed.

        It tells the next start-up which entries still need events.
        """
        least = self._parked_heap[0][0] if self._parked_heap else 0
        if least == self.parked_from:
            return []
        self.parked_from = least
        return [PutMeta(META_PARKED, least.to_bytes(8, "big") if least else b"")]

    # -- keys -----------------------------------------------------------------------------------

    def take_opened(self) -> list[Record]:
        """Return the records that add to the log's index what late keys have revealed."""
        rows, self.opened = self.opened, None
        return [] if rows is None else [PutOpened(tuple(rows))]

    def awaits_key(self, wall_ms: int) -> bool:
        """Whether this node lacks a key that it is due, and so may not see what it may read."""
        keychain = self.keychain
        if not (keychain.is_on or self.ledger.links.has_restricted):
            return False
        if self.rereading is not None:
            return True
        paths = self.readers.of(self.author, wall_ms).values()
        if not keychain.held:
            return bool(paths) and (keychain.is_on or () not in paths)
        standing = keychain.epochs.standing(wall_ms)
        used = (keychain.held.keys() | self.locked.keys()) & standing.confirmed
        return not all(keychain.covers(it, paths) for it in used - standing.ahead)

    def is_exposed(self, entry: Entry) -> bool:
        """Whether an entry has a full reader's operations in plain text."""
        if entry.header.lane != LANE_DATA or is_encrypted(entry) or entry.body == EMPTY_BODY:
            return False
        return self.keychain.epochs.has_been_full_reader(entry.header.author)

    def plain_body(self, entry: Entry) -> bytes | None:
        """Return the signed body of an entry that a pruning has encrypted, if all of it opens."""
        opened = self.keychain.open(entry) if entry.is_blanked and is_encrypted(entry) else None
        body = None if opened is None else plain_body(opened)
        return body if body is not None and body_hash(body) == entry.header.body_hash else None

    # -- places ---------------------------------------------------------------------------------

    def schedule_displacement_check(self, mono_ms: int) -> None:
        """If items were moved, schedule a check for moves undone by conflicting ones."""
        if self.displacement_due_ms is None and self.store.may_displace:
            pause_ms = DISPLACEMENT_CHECK_MS + self.store.move_count // _MOVES_PER_MS
            self.displacement_due_ms = mono_ms + pause_ms

    def wake(self, now: Now) -> None:
        """Apply the parked entries that are due and, at a limited rate, report displaced items."""
        self.wake_parked(now.wall_ms)
        if self.displacement_due_ms is not None and self.displacement_due_ms <= now.mono_ms:
            self.report_displaced()

    def report_displaced(self) -> None:
        """
        Queue update events for items whose move was undone or skipped to avoid a cycle.

        A concurrent move that arrives late can cause this. It is not a write to those items, so
        subscribers would otherwise not learn that their parent has changed.
        """
        self.displacement_due_ms = None
        hlc = self.clock.last
        self.fold.drafts += [correction(node, hlc) for node in self.store.displaced()]

    # -- verdicts -------------------------------------------------------------------------------

    def apply_change(self, change: Change) -> None:
        """Revalidate the entries that *change* affects. `Fold.fold_due` rebuilds their state."""
        self.new_authors.extend(change.introduced)
        self.moved.update(change.lanes, change.forked, change.ended)
        for author in (*change.introduced, *map(NodeKey, change.dropped)):
            self.moved.update(((author, LANE_AUTHORITY), (author, LANE_DATA)))
        nodes = self._revalidate(self._suspects(change))
        gained, lost = self._update_required(change)
        orphans = self.forget(lost)
        self.fold.corrected |= orphans
        self.fold.fold_later(nodes | orphans)
        for n in gained:
            self.fold.learn_origins(n, self.data_at(n))

    def _suspects(self, change: Change) -> set[int]:
        """Return the entries whose verdict may have changed."""
        suspects: set[int] = set()
        for leaf in change.leaves:
            suspects.update(self.table.citing(leaf))
        for key in change.lanes:
            suspects.update(self._after_fork(*key))
        suspects.update(self._between_ends(change))
        return suspects

    def _revalidate(self, suspects: Iterable[int]) -> set[WorknodeId]:
        """Revalidate these entries. Return the items of those whose validity changed."""
        nodes: set[WorknodeId] = set()
        for n in sorted(suspects):
            # Use the table's header: most verdicts are unchanged, and need no read of the log.
            found = self.ledger.validate(self.table.header(n), self.table.ids[n])
            verdict = found[0]
            before = self.table.verdicts[n]
            # Under an adopter's authority, a different set of its operations may be valid.
            was_adopted = n in self.table.adopted
            self.table.set_verdict(n, *found)
            is_reauthorized = was_adopted or n in self.table.adopted
            if verdict == before and not is_reauthorized:
                continue
            if Verdict.COUNTS in (verdict, before) and n not in self.table.parked:
                touched = touched_by(self.data_at(n))
                nodes.update(touched)
                if is_reauthorized:
                    self.fold.reauthorized.add(n)
                if before == Verdict.UNDECIDED:
                    # Its grant arrived after it, so subscribers have not seen its events yet.
                    self.fold.unreported.add(n)
                else:
                    self.fold.corrected.update(touched)
                    self.reversals += 1
        return nodes

    def _update_required(self, change: Change) -> tuple[list[int], list[int]]:
        """Return the numbers of the entries that became required, and that ceased to be."""
        authors = (*change.introduced, *map(NodeKey, change.dropped))
        found = [n for author in authors for n in self._from(author, LANE_DATA, 1)]
        found += self._between_ends(change)
        for author, lane in change.lanes:
            if lane == LANE_DATA:
                found += self._after_fork(author, lane)
        gained: list[int] = []
        lost: list[int] = []
        for n in sorted(set(found)):
            is_required = self.ledger.requires(self.table.header(n), self.table.ids[n])
            if is_required != self.table.required[n]:
                self.table.required[n] = is_required
                (gained if is_required else lost).append(n)
        return gained, lost

    def drop_if_not_required(self, n: int) -> set[WorknodeId]:
        """
        Forget the items created by this node's entry *n*, if it is not required.

        All replicas must agree on which items exist, so this one must not rely on an entry that
        peers need not store. Return the items to rebuild.
        """
        if self.ledger.requires(self.table.header(n), self.table.ids[n]):
            return set()
        self.table.required[n] = 0
        return self.forget([n])

    def forget(self, lost: Iterable[int]) -> set[WorknodeId]:
        """Forget the origins stated only by the entries *lost*. Return the items to rebuild."""
        # Decode one body at a time: a lane may be long, and decoding expands it 17 times.
        gone = {node for n in lost for node in self._created_in(n)}
        others = {n for node in gone for n in self.touching(node) if self.table.required[n]}
        for n in sorted(others):
            gone.difference_update(self.fold.supplied_by(n))
        return self.fold.forget_origins(gone) if gone else set()

    def _created_in(self, n: int) -> Iterator[WorknodeId]:
        return (node for node, _ in origins_in(self.data_at(n)))

    def _between_ends(self, change: Change) -> list[int]:
        """Return the entries between a lane's previous end and its current one."""
        ended = zip(change.ended, change.between, strict=True)
        return [n for key, (low, high) in ended for n in self._from(*key, low + 1, high)]

    def _after_fork(self, author: NodeKey, lane: int) -> list[int]:
        held = self.ledger.lane(author, lane)
        if held is None or held.fork_seq is None:
            return []
        return self._from(author, lane, held.fork_seq)

    def _from(self, author: NodeKey, lane: int, seq: int, last: int | None = None) -> list[int]:
        held = self.ledger.lane(author, lane)
        if held is None:
            return []
        found = held.stored_from(seq)
        if last is not None:
            found = takewhile(lambda at: at[0] <= last, found)
        return [self.table.number[entry_id] for _, entry_id in found]
