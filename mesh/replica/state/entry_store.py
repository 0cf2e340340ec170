"""
Holding: what happens when an entry enters the required set, and when verdicts change.

This is the part of the replica that received, own and reloaded entries share. It keeps the table,
the ledger and the fold in step, parks what is stamped in the future, and says which Worknodes must
be folded again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from heapq import heappop, heappush
from itertools import takewhile
from typing import Final

from capability.data_body import Data
from capability.entry import (
    KIND_DATA,
    KIND_REVOKE,
    KIND_ROTATE,
    KIND_SEAL,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    Header,
)
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Change, Ledger
from capability.notary import data_of
from capability.verdict import Verdict
from crdt.classes import define, field
from crdt.hlc import Clock, milliseconds
from mesh.core.errors import NotHereYet
from mesh.core.inputs import Now
from mesh.core.limits import EXPECTED_MAX, SKEW_MS_MAX
from mesh.core.ports import LogReader
from mesh.core.records import PutMeta, Record
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import correction
from mesh.replica.state.fold import Fold, facts_of, touched_by
from mesh.replica.state.open_claims import OwnClaims
from mesh.replica.state.required import births_in
from mesh.worknode.statehash import StateHash
from mesh.worknode.store import Store

LaneKey = tuple[NodeKey, int]

_COMING: Final = "this new member is still downloading the log"

#: Entries that are kept decoded because they are not committed or were read lately.
_RECENT_MAX: Final = 2_048
#: Moves that came are looked at once in so long, and one ms more for each of so many that there
#: are: a look may redo all of them, at 1.5 µs each, and anybody may see to that. So it takes 2 %.
PLACES_MS: Final = 1_000
_MOVES_PER_MS: Final = 10
#: The least stamp that was parked: who starts later folds from there on, and tells of it.
META_PARKED: Final = "parked"
#: How far the log was lent and is not checked; 0 once it was found to be false.
META_LENT: Final = "lent"
#: Why what was lent is false; with the next load it is thrown away.
META_FALSE: Final = "lent_false"


@define
class Held:
    """Everything that is held, judged and folded."""

    ledger: Ledger
    table: EntryTable
    store: Store
    clock: Clock
    reader: LogReader
    #: This node's own key: what it wrote itself is never parked.
    author: NodeKey = NodeKey(b"")
    #: How bodies are read (`capability.notary`).
    data_of: Callable[[Entry], Data | None] = data_of
    fold: Fold = field(init=False)
    #: Held but not committed: the reader does not have them yet.
    uncommitted: dict[int, Entry] = field(factory=dict)
    recent: dict[int, Entry] = field(factory=dict)
    #: Acts and the ends of lanes, as of the last snapshot: in the log each costs a whole bundle.
    kept: dict[int, Entry] = field(factory=dict)
    touch_uncommitted: dict[WorknodeId, list[int]] = field(factory=dict)
    #: Lanes whose frontier row may have moved since the last look.
    moved: set[LaneKey] = field(factory=set)
    #: Whether a revocation has come, and nobody has looked yet whose links it ends.
    has_cut: bool = False
    #: Authors who were introduced since admission last looked.
    newcomers: list[NodeKey] = field(factory=list)
    #: Entries on a branch that a pin names, asked for: to be taken however full their lane is.
    expected: dict[bytes, None] = field(factory=dict)
    #: (stamp, number) of just what is parked, as a heap: peers may park as much as they like.
    _alarms: list[tuple[int, int]] = field(factory=list, repr=False)
    hash: StateHash = field(factory=StateHash)
    #: What stands under `META_PARKED`, 0 while nothing is parked.
    parked_from: int = 0
    #: When `tell_displaced` is due, in monotonic ms.
    places_due_ms: int | None = None
    claims: OwnClaims = field(init=False)
    #: The last local number that the start has found.
    found_n: int = 0
    #: So far goes the saved state from which it has started, 0 if it has none.
    saved_n: int = 0
    #: So far the log was lent, and nobody has looked at its signatures yet (`META_LENT`).
    lent_n: int = 0
    #: Whether that log is still arriving (`mesh.replica.bootstrap.backfill`).
    is_behind: bool = False

    def __attrs_post_init__(self) -> None:
        self.fold = Fold(self.store, self.table, self.ledger, self.data_at, self.touching)
        self.claims = OwnClaims(self.store, self.author)

    # -- reading --------------------------------------------------------------------------------

    def read(self, n: int) -> Entry:
        """The entry under a local number, from memory or the log."""
        entry = self.uncommitted.get(n) or self.recent.get(n) or self.kept.get(n)
        if entry is None:
            entry = self._found(n, self.reader.entry(n))
            self.remember(n, entry)
        return entry

    def data_at(self, n: int) -> Data | None:
        """`data_of` an entry, without the rest of it. Cost: of an old one a tenth of `read`."""
        entry = self.uncommitted.get(n) or self.recent.get(n) or self.kept.get(n)
        return self.data_of(entry or self._found(n, self.reader.glance(n)))

    def _found(self, n: int, entry: Entry | None) -> Entry:
        if entry is None and self.is_behind:
            raise NotHereYet(_COMING, hint="try again in a moment")
        assert entry is not None, f"entry {n} is in the table but not in the log"
        return entry

    def remember(self, n: int, entry: Entry) -> None:
        """Have an entry at hand that will be read soon."""
        if len(self.recent) >= _RECENT_MAX:
            self.recent.pop(next(iter(self.recent)))
        self.recent[n] = entry

    def touching(self, node: WorknodeId) -> list[int]:
        """Numbers of the held entries that touch *node*, ascending."""
        if self.is_behind:
            raise NotHereYet(_COMING, hint="try again in a moment")
        found = self.reader.touching(node)
        last = found[-1] if found else 0
        # Between the end of a commit and `committed` both know of its entries. A commit takes all
        # that is uncommitted, so what the log does not have yet comes after all that it has.
        return found + [n for n in self.touch_uncommitted.get(node, ()) if n > last]

    def committed(self) -> None:
        """What was uncommitted is in the log now."""
        if self.uncommitted:
            for n, entry in self.uncommitted.items():
                self.remember(n, entry)
            self.uncommitted.clear()
            self.touch_uncommitted.clear()
        self.store.worknodes.cool()

    def expect(self, ids: Iterable[bytes]) -> None:
        """Take these entries whenever they come; beyond `EXPECTED_MAX` the oldest are forgotten."""
        for entry_id in ids:
            self.expected.pop(entry_id, None)
            self.expected[entry_id] = None
        while len(self.expected) > EXPECTED_MAX:
            del self.expected[next(iter(self.expected))]

    # -- holding --------------------------------------------------------------------------------

    def hold(self, entry: Entry, *, wall_ms: int) -> tuple[int, tuple[WorknodeId, ...], Change]:
        """Take an entry into the required set: number, touched Worknodes, what it changed."""
        change = self.ledger.add(entry)
        self.has_cut |= entry.header.kind in (KIND_REVOKE, KIND_SEAL, KIND_ROTATE)
        self.moved.add((entry.header.author, entry.header.lane))
        n = self.table.append(entry.id, entry.header)
        data = self.data_of(entry)
        touched = touched_by(data)
        self.note_uncommitted(n, entry, touched)
        self.settle(n, entry, data, wall_ms=wall_ms)
        if change:
            self.apply_change(change)
        return n, touched, change

    def had_cut(self) -> bool:
        """Whether a revocation has come since the last call."""
        has_cut, self.has_cut = self.has_cut, False
        return has_cut

    def note_uncommitted(self, n: int, entry: Entry, touched: Iterable[WorknodeId]) -> None:
        """Until the commit, *n* is read from memory."""
        self.uncommitted[n] = entry
        for node in touched:
            self.touch_uncommitted.setdefault(node, []).append(n)

    def settle(self, n: int, entry: Entry, data: Data | None, *, wall_ms: int) -> None:
        """Learn births, park or judge and fold one entry that the ledger has taken."""
        header = entry.header
        if self.ledger.requires(header, entry.id):
            self.fold.learn_births(data)
        else:
            self.table.required[n] = 0
        verdict, reason = self.ledger.judge(header, entry.id)
        self.table.judged(n, verdict, reason)
        if verdict is not Verdict.COUNTS:
            self.fold.refuse(str(reason))
        elif data is None and header.lane == LANE_DATA:
            self.fold.refuse("malformed body" if header.kind == KIND_DATA else "unknown kind")
        if not self.observe(n, header, wall_ms=wall_ms):
            return
        if data is not None and self.table.counts(n):
            self.fold.fold(facts_of(n, entry), data)

    def observe(self, n: int, header: Header, *, wall_ms: int) -> bool:
        """
        Take note of a stamp, or park the entry if it is too far ahead; whether it may be folded.

        Stamps ascend along a chain, so what follows a parked entry is parked by itself. Own entries
        are taken whatever the clock says now, since a stamp of one's own must never come again.
        """
        if milliseconds(header.hlc) <= wall_ms + SKEW_MS_MAX or header.author == self.author:
            self.clock.observe(header.hlc)
            return True
        if header.lane != LANE_DATA:
            return True
        self.table.parked.add(n)
        heappush(self._alarms, (header.hlc, n))
        return False

    # -- parking --------------------------------------------------------------------------------

    def wake_parked(self, wall_ms: int) -> int:
        """Fold what is no longer in the future; how many entries that were."""
        table = self.table
        due = []
        while self._alarms and milliseconds(self._alarms[0][0]) <= wall_ms + SKEW_MS_MAX:
            due.append(heappop(self._alarms)[1])
            table.parked.remove(due[-1])
        due.sort()
        for n in due:
            self.clock.observe(table.hlcs[n])
            entry = self.read(n)
            data = self.data_of(entry)
            if data is not None and table.counts(n):
                self.fold.fold(facts_of(n, entry), data)
        return len(due)

    def next_wake_ms(self) -> int | None:
        """The wall time at which something parked may be folded."""
        return milliseconds(self._alarms[0][0]) - SKEW_MS_MAX if self._alarms else None

    def note_parked(self) -> list[Record]:
        """What a start has to know of what is parked, if that is another than is on disk."""
        least = self._alarms[0][0] if self._alarms else 0
        if least == self.parked_from:
            return []
        self.parked_from = least
        return [PutMeta(META_PARKED, least.to_bytes(8, "big") if least else b"")]

    # -- places ---------------------------------------------------------------------------------

    def look_at_places(self, mono_ms: int) -> None:
        """The end of a batch: have `tell_displaced` called if any moves have come."""
        if self.places_due_ms is None and self.store.may_displace:
            pause_ms = PLACES_MS + self.store.move_count // _MOVES_PER_MS
            self.places_due_ms = mono_ms + pause_ms

    def wake(self, now: Now) -> None:
        """Do what is due by either clock."""
        self.wake_parked(now.wall_ms)
        if self.places_due_ms is not None and self.places_due_ms <= now.mono_ms:
            self.tell_displaced()

    def tell_displaced(self) -> None:
        """Subscribers hear of Worknodes that stand elsewhere than they were told."""
        self.places_due_ms = None
        hlc = self.clock.last
        self.fold.drafts += [correction(node, hlc) for node in self.store.displaced()]

    # -- verdicts -------------------------------------------------------------------------------

    def apply_change(self, change: Change) -> None:
        """Judge anew what *change* bears on; `Fold.fold_due` folds again what that touches."""
        self.newcomers.extend(change.introduced)
        self.moved.update(change.lanes, change.forked, change.ended)
        for author in (*change.introduced, *map(NodeKey, change.dropped)):
            self.moved.update(((author, LANE_AUTHORITY), (author, LANE_DATA)))
        nodes = self._judge_anew(self._suspects(change))
        gained, lost = self._cover_anew(change)
        orphans = self.forget(lost)
        self.fold.corrected |= orphans
        self.fold.fold_later(nodes | orphans)
        for n in gained:
            self.fold.learn_births(self.data_at(n))

    def _suspects(self, change: Change) -> set[int]:
        """The entries of which the verdict may be another one."""
        suspects: set[int] = set()
        for leaf in change.leaves:
            suspects.update(self.table.citing(leaf))
        for key in change.lanes:
            suspects.update(self._after_fork(*key))
        suspects.update(self._between_ends(change))
        return suspects

    def _judge_anew(self, suspects: Iterable[int]) -> set[WorknodeId]:
        """The Worknodes touched by what counts now and did not, or the reverse."""
        nodes: set[WorknodeId] = set()
        for n in sorted(suspects):
            # By what the table has of it: most verdicts stay, and the log need not be read then.
            found = self.ledger.judge(self.table.header(n), self.table.ids[n])
            verdict, before = found[0], self.table.verdicts[n]
            # By another's authority other operations of it may count.
            is_other = verdict != before or n in self.table.adopted
            self.table.judged(n, *found)
            if not is_other and n not in self.table.adopted:
                continue
            if Verdict.COUNTS in (verdict, before) and n not in self.table.parked:
                touched = touched_by(self.data_at(n))
                nodes.update(touched)
                if before == Verdict.UNDECIDED:
                    # The grant that it cites has come after it, and subscribers wait.
                    self.fold.unheard.add(n)
                else:
                    self.fold.corrected.update(touched)
        return nodes

    def _cover_anew(self, change: Change) -> tuple[list[int], list[int]]:
        """Entries of data lanes that are required now and were not, and the reverse."""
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

    def cover(self, n: int) -> set[WorknodeId]:
        """Forget what an entry stated that was taken for a required one, if it is none."""
        if self.ledger.requires(self.table.header(n), self.table.ids[n]):
            return set()
        self.table.required[n] = 0
        return self.forget([n])

    def forget(self, lost: Iterable[int]) -> set[WorknodeId]:
        """Forget the births that only these entries stated: the Worknodes to be folded again."""
        # One body after the other: a lane may be long, and takes 17 times its bytes when decoded.
        gone = {node for n in lost for node in self._born_in(n)}
        others = {n for node in gone for n in self.touching(node) if self.table.required[n]}
        for n in sorted(others):
            gone.difference_update(self._born_in(n))
        return self.fold.forget_births(gone) if gone else set()

    def _born_in(self, n: int) -> Iterator[WorknodeId]:
        return (node for node, _ in births_in(self.data_at(n)))

    def _between_ends(self, change: Change) -> list[int]:
        """What stands between where a lane has ended and where it ends now."""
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
        found = held.held_from(seq)
        if last is not None:
            found = takewhile(lambda at: at[0] <= last, found)
        return [self.table.number[entry_id] for _, entry_id in found]
