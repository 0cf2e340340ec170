"""
Reissue: rewrites the stranded work of a retired key under the node's new key.

A home that ran twice, or whose clock ran ahead, gets a new key (`mesh.node.rekey`). The old key's
data entries are set aside, and those that the mesh has come back from peers. Once this node has
synced with every member, any that are still missing or invalid are stranded, and their operations
are appended to the new key's log. Operations on fields (`LOOSE`) keep their original time unless it
is in the future. Other operations have only their entry's timestamp, so they get the current time.

The work is done in steps, so that links and interfaces are not blocked for long. Each step is one
commit that also records the progress.

Items keep their ids, which name the old key. Creating one with another author's key requires WRITE
on its parent. Only the old key may write their own fields, so an exclusive task's voters move to
another register.

A result counts only with a claim by the same key. If the old key's claim was replicated and still
holds the task, the new key repeats that claim before it writes the result.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final, cast

from attrs import evolve

from capability.authority import Authority
from capability.bodies import SESSION
from capability.data_body import Data, build_data, encode_data
from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey, WorknodeId, session_id
from capability.ops import (
    OP_CLAIM,
    OP_RESULT,
    STRICT,
    Claim,
    Create,
    Op,
    Payload,
    Register,
    Removal,
    Result,
    WireDot,
)
from crdt.cells import Dot, dot, dot_entry
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.effects import Effect, Log, Persist
from mesh.core.errors import Denied, MeshError
from mesh.core.inputs import Now
from mesh.core.ports import LogReader
from mesh.core.records import PutMeta
from mesh.replica.repair.recovery import (
    META_FORMER_KEYS,
    WAIT_FOR_ONE,
    former_keys,
    read_set_aside,
    set_aside_error,
)
from mesh.replica.repair.rekeyed_rows import META_STRANDED_ROWS, SealedRowFilter, parsed_operations
from mesh.replica.repair.settled import Settled
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.transient import lasting_members
from mesh.replica.write.writer import Writer
from mesh.worknode.state.record import CLAIMABLE, REISSUED_VOTERS, STUB, VOTERS
from mesh.worknode.state.store import Origin

#: The old key's set-aside data entries, and which peers to wait for, as in a recovery.
META_STRANDED: Final = "stranded"
META_REISSUE: Final = "reissue"
#: Progress: how many entries are done, and which new entries replace them.
META_REISSUED: Final = "reissued"
#: The progress value after a repair: the recovered log may be further along, with other numbers.
IN_DOUBT: Final = encode((0, 0, ()))
#: At half a millisecond per entry, a step takes about as long as a driver batch.
STEP_ENTRIES_MAX: Final = 100

_DIGEST_BYTES: Final = 16


@define
class Reissue:
    """Tracks the entries still to be reissued after a key change. Idle if there are none."""

    entry_store: EntryStore
    writer: Writer
    mode: bytes = b""
    #: Entries of one or more old keys, each log in order.
    entries: tuple[Entry, ...] = ()
    former_keys: frozenset[NodeKey] = frozenset()
    #: When the next step is due, in monotonic ms; None before the first.
    due_ms: int | None = None
    #: How many entries are done, and the reissued runs as (position, new seq, count).
    done: int = 0
    runs: list[tuple[int, int, int]] = field(factory=list)
    lost: int = 0
    #: Whether it was in progress at start-up, and no peer has confirmed that the home is current.
    awaits_peer: bool = False
    #: Whether a repair has intervened, so that progress must be derived from the log.
    is_in_doubt: bool = False
    row_filter: SealedRowFilter = field(init=False)
    _rewriter: Rewriter | None = None
    _settled: Settled | None = None
    #: Members that this node has been in sync with since start-up.
    synced: set[NodeKey] = field(factory=set)

    def __attrs_post_init__(self) -> None:
        self.row_filter = SealedRowFilter(self.entry_store)

    @classmethod
    def load(cls, reader: LogReader, entry_store: EntryStore, writer: Writer) -> Reissue:
        """Restore the state left by a key change. Raises StorageError if it is unreadable."""
        entries = read_set_aside(reader, META_STRANDED)
        former = former_keys(reader.meta(META_FORMER_KEYS))
        reissue = cls(
            entry_store, writer, reader.meta(META_REISSUE) or b"", reissue_order(entries), former
        )
        reissue.row_filter = SealedRowFilter.load(entry_store, reader.meta(META_STRANDED_ROWS))
        saved = reader.meta(META_REISSUED)
        reissue.awaits_peer, reissue.is_in_doubt = saved is not None, saved == IN_DOUBT
        try:
            reissue.done, reissue.lost, reissue.runs = decode_progress(saved)
        except (CodecError, TypeError, ValueError) as error:
            raise set_aside_error(error) from error
        return reissue

    @property
    def is_active(self) -> bool:
        return bool(self.entries)

    def absent(self) -> list[NodeKey]:
        """Return the mesh members that this node has not been in sync with since start-up."""
        # Include keys that were replaced before they wrote anything or met any peer.
        own = {
            self.writer.author,
            *self.former_keys,
            *(entry.header.author for entry in self.entries),
        }
        members = lasting_members(self.entry_store)
        return [member for member in members if member not in own and member not in self.synced]

    def is_due(self, equal: Iterable[NodeKey], now: Now) -> bool:
        """Whether enough members are in sync (*equal*) to determine which entries are stranded."""
        # Writing while blocked would fork the log.
        if self.writer.write_barrier() or not self.writer.session_grants.candidates(b"", now):
            return False
        if self.done:
            # The peers' entries arrived before the first step.
            self.awaits_peer = self.awaits_peer and not list(equal)
            return not self.awaits_peer
        self.synced.update(equal)
        return bool(self.synced) and (self.mode == WAIT_FOR_ONE or not self.absent())

    def settled_in(self, entry_store: EntryStore) -> Settled:
        """Find the entries that were pruned. Those made from buffered writes have no real seq."""
        logged = (entry for entry in self.entries if entry.id not in self.row_filter.ids)
        return Settled.of(entry_store, logged)

    def run(self, now: Now) -> list[Effect]:
        """
        Reissue the next stranded entries and record the progress, in one commit.

        Those that turned out to be replicated and valid, or pruned, are skipped.
        """
        assert self.writer.group is None, "the open write batch was signed first"
        effects: list[Effect] = []
        rewriter = self._rewriter = self._rewriter or self._restore_rewriter()
        settled = self._settled = self._settled or self.settled_in(self.entry_store)
        before = rewriter.lost
        stop = min(self.done + STEP_ENTRIES_MAX, len(self.entries))
        for at in range(self.done, stop):
            entry = self.entries[at]
            n = self.entry_store.table.number.get(entry.id)
            if n is not None and self.entry_store.table.should_apply(n):
                continue
            if entry.id in settled.pruned:
                continue
            seq, write_effects = rewriter.write(entry, now)
            effects += write_effects
            if seq:
                self._record_run(at, seq)
        self.done, self.lost = stop, self.lost + rewriter.lost - before
        if stop < len(self.entries):
            self.due_ms = now.mono_ms
            value = encode((self.done, self.lost, tuple(self.runs)))
            return [*effects, Persist((PutMeta(META_REISSUED, value),))]
        metas = tuple(PutMeta(k, b"") for k in (META_STRANDED, META_REISSUE, META_REISSUED))
        metas += (PutMeta(META_STRANDED_ROWS, b""),) if self.row_filter.ids else ()
        count = sum(run[2] for run in self.runs)
        fields = (("entries", len(self.entries)), ("reissued", count), ("lost", self.lost))
        self.entries = ()
        self.mode = b""
        self.runs = []
        self._rewriter = None
        self.done = 0
        self.due_ms = None
        self._settled = None
        return [*effects, Persist(metas), *settled.report(), Log("info", "node.reissued", fields)]

    def _record_run(self, at: int, seq: int) -> None:
        if self.runs:
            position, first, count = self.runs[-1]
            if (position + count, first + count) == (at, seq):
                self.runs[-1] = (position, first, count + 1)
                return
        self.runs.append((at, seq, 1))

    def _restore_rewriter(self) -> Rewriter:
        """Return the rewriter, with its state from before a restart."""
        rewriter = Rewriter(self.entry_store, self.writer, self.entries, self.row_filter)
        lane = self.entry_store.ledger.lane(self.writer.author, LANE_DATA)
        if self.is_in_doubt:
            rewriter.may_repeat = lane is not None and lane.floor > 0
            for at, seq in already_reissued(self.row_filter, self.writer.author, self.entries):
                self._record_run(at, seq)
                self.done = at + 1
            self.is_in_doubt = False
        for position, seq, count in self.runs:
            assert lane is not None, "progress is committed together with the entries"
            for kept in lane.seqs(seq, seq + count - 1):
                n = self.entry_store.table.number[lane.at(kept)]
                rewriter.remember(self.entries[position + kept - seq], n)
        return rewriter


def reissue_order(entries: Iterable[Entry]) -> tuple[Entry, ...]:
    """Sort entries for reissue: by key, then position."""
    return tuple(sorted(entries, key=lambda e: (e.header.author, e.header.seq, e.id)))


def decode_progress(data: bytes | None) -> tuple[int, int, list[tuple[int, int, int]]]:
    """
    Decode `META_REISSUED`. Raises CodecError if it is damaged.

    Return the number of entries done, the number of operations skipped as unparseable, and the
    reissued runs as (index, new seq, count).
    """
    if not data:
        return 0, 0, []
    done, lost, runs = cast(
        "tuple[int, int, tuple[tuple[int, int, int], ...]]", decode(data, size_max=len(data))
    )
    return done, lost, list(runs)


@define
class Rewriter:
    """
    Turns entries of the old key, or own ones that are invalid, into new entries.

    All parseable operations of an entry are copied, except known duplicates.
    """

    entry_store: EntryStore
    writer: Writer
    entries: Sequence[Entry]
    row_filter: SealedRowFilter
    #: Operations that cannot be reissued: malformed, or from a newer version.
    lost: int = 0
    #: Whether earlier copies may have been pruned. Tasks are then created as stubs.
    may_repeat: bool = False
    #: The new dot of each reissued operation.
    _new_dots: dict[tuple[bytes, int], Dot] = field(factory=dict)
    _at: dict[tuple[bytes, int], bytes] = field(init=False)
    #: The old keys' session names, from the labels of their session grants.
    _names: dict[bytes, str] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._at = {(e.header.author, e.header.seq): e.id for e in self.entries}
        self._names = {}
        for author in sorted({entry.header.author for entry in self.entries}):
            for _, authority in self.entry_store.ledger.grants_to(author):
                if (
                    authority.akind == SESSION
                    and authority.grant is not None
                    and authority.grant.label
                ):
                    self._names.setdefault(session_id(authority.grant.label), authority.grant.label)

    def remember(self, entry: Entry, n: int) -> None:
        """Record that *entry* was reissued as entry *n*, to redirect dots to the copy."""
        data = self.entry_store.data_of(entry)
        for new_index, (index, _) in enumerate(
            self.row_filter.remaining(entry, data) if data else ()
        ):
            self._new_dots[entry.id, index] = dot(n, new_index)

    def write(self, entry: Entry, now: Now) -> tuple[int, list[Effect]]:
        """Reissue one entry. Return the new seq (0 if nothing was written) and the effects."""
        data = self.entry_store.data_of(entry)
        if data is None:
            self.lost += 1
            return 0, []
        self.lost += len(data.ops) - len(parsed_operations(data))
        remaining = self.row_filter.remaining(entry, data)
        if is_rekeyed := entry.header.author != self.writer.author:
            remaining = [(at, _for_new_key(op)) for at, op in remaining]
        if not remaining:
            return 0, []
        draft = [op for _, op in remaining]
        effects = self._repeat_claims(draft, entry, data, now) if is_rekeyed else []
        effects += self._open(draft, data, len(entry.body), now)
        group = self.writer.group
        assert group is not None
        for index, op in remaining:
            age = max(0, group.facts.hlc - (entry.header.hlc - op.age))
            self._new_dots[entry.id, index] = dot(group.facts.n, len(group.ops))
            self.writer.put(
                group,
                evolve(
                    op,
                    age=0 if op.code in STRICT else age,
                    cites=self._dots(op.cites, entry, data, group.cite),
                    payload=self._payload(op, entry, data, group.cite),
                ),
            )
        return group.facts.seq, effects + self.writer.seal()

    def is_covered(self, entry: Entry, now: Now) -> bool:
        """Whether a grant in force permits all operations of *entry*."""
        data = self.entry_store.data_of(entry)
        draft = [op for _, op in parsed_operations(data)] if data else []
        if data is None or not 0 < len(draft) == len(data.ops):
            return False
        try:
            self._covering(draft, data.session, now)
        except Denied:
            return False
        return True

    def _covering(self, draft: Sequence[Op], session: bytes, now: Now) -> Authority:
        fresh = {
            op.node: Origin(op.payload.parent, op.payload.key_class, op.payload.key)
            for op in draft
            if isinstance(op.payload, Create)
        }
        origins = self.entry_store.store.authorization_origins(fresh)
        return self.writer.session_grants.covering(draft, session, now, origins=origins)

    def _repeat_claims(
        self, draft: Sequence[Op], entry: Entry, data: Data, now: Now
    ) -> list[Effect]:
        """Write an entry with the claims that the successful results in *draft* need, if any."""
        claims = [
            Op(OP_CLAIM, 0, op.node, (), Claim(op.payload.attempt, lease_ms=0))
            for op in draft
            if isinstance(op.payload, Result)
            and op.payload.ok
            and self._is_held_by(entry.header.author, op.node, op.payload.attempt)
        ]
        if not claims:
            return []
        effects = self._open(claims, data, len(entry.body), now)
        group = self.writer.group
        assert group is not None
        for claim in claims:
            self.writer.put(group, claim)
        return effects + self.writer.seal()

    def _is_held_by(self, author: NodeKey, task: WorknodeId, attempt: int) -> bool:
        store = self.entry_store.store
        holder = store.task_state(task).holder
        if holder is None or holder.attempt != attempt:
            return False
        return store.order(dot_entry(holder.at))[0] == author

    def _open(self, draft: Sequence[Op], data: Data, size: int, now: Now) -> list[Effect]:
        """
        Open a group for one entry's operations, under a grant that permits them all.

        If there is none, it cites the first valid grant, and the operations that this does not
        permit are rejected individually.
        """
        session_grants = self.writer.session_grants
        session = data.session
        effects: list[Effect] = []
        try:
            authority = self._covering(draft, session, now)
            name = self._names.get(session, "")
            if name:
                authority, effects = self.writer.open_session(authority, name, now)
        except MeshError as error:
            # Operations that only the old key may write are rejected individually and visibly.
            if not isinstance(error, Denied):
                effects = []
            authority = session_grants.candidates(session, now)[0]
        return effects + self.writer.open(authority, session, len(draft), size, now)

    def _payload(
        self, op: Op, entry: Entry, data: Data, cite: Callable[[Sequence[Dot]], tuple[WireDot, ...]]
    ) -> Payload:
        payload = op.payload
        if isinstance(payload, Removal):
            return evolve(payload, kills=self._dots(payload.kills, entry, data, cite))
        if isinstance(payload, Create) and self.may_repeat and payload.kind in CLAIMABLE:
            return evolve(payload, kind=STUB)
        return payload

    def _dots(
        self,
        dots: Sequence[WireDot],
        entry: Entry,
        data: Data,
        cite: Callable[[Sequence[Dot]], tuple[WireDot, ...]],
    ) -> tuple[WireDot, ...]:
        """Redirect *dots* to the reissued entries, dropping those neither reissued nor stored."""
        translated: set[Dot] = set()
        for r, index in dots:
            entry_id = self._entry_at(r, entry, data)
            n = self.entry_store.table.number.get(entry_id)
            if (entry_id, index) in self._new_dots:
                translated.add(self._new_dots[entry_id, index])
            elif n is not None:
                translated.add(dot(n, index))
        return cite(sorted(translated))

    def _entry_at(self, r: int, entry: Entry, data: Data) -> bytes:
        if r > 0:
            return data.refs[r - 1]
        author = entry.header.author
        seq = entry.header.seq + r
        if (author, seq) in self._at:
            return self._at[author, seq]
        lane = self.entry_store.ledger.lane(author, LANE_DATA)
        return lane.at(seq) if lane is not None and 0 < seq <= len(lane) else b""


def _for_new_key(op: Op) -> Op:
    write = op.payload
    if isinstance(write, Register) and (write.ns, write.name) == VOTERS[:2]:
        return evolve(op, payload=evolve(write, ns=REISSUED_VOTERS[0]))
    return op


def already_reissued(
    row_filter: SealedRowFilter, author: NodeKey, entries: Sequence[Entry]
) -> list[tuple[int, int]]:
    """
    Find which *entries* were already reissued under the new key *author*.

    Return ascending pairs of (index in *entries*, seq of the copy). After a restore or repair, the
    saved progress can be older than the log that peers return, and trusting it would copy entries
    twice. Copies are therefore recognized in the log: there is one per original, in order, with the
    same operations and the same timestamps of field writes.

    Cost: O(log of *author* + entries), each read once.
    """
    entry_store = row_filter.entry_store
    lane = entry_store.ledger.lane(author, LANE_DATA)
    own = [(seq, lane.at(seq)) for seq in lane.seqs(1, len(lane))] if lane is not None else []
    waiting: dict[bytes, deque[tuple[int, list[int]]]] = defaultdict(deque)
    for at, entry in enumerate(entries if own else ()):
        n = entry_store.table.number.get(entry.id)
        data = entry_store.data_of(entry)
        if data is not None and (n is None or not entry_store.table.should_apply(n)):
            ops = [_for_new_key(op) for _, op in row_filter.remaining(entry, data)]
            waiting[_fingerprint(data, ops)].append((at, _stamps(entry, ops)))
    matches: list[tuple[int, int]] = []
    for seq, entry_id in own if waiting else ():
        entry = entry_store.read(entry_store.table.number[entry_id])
        data = entry_store.data_of(entry)
        ops = [op for _, op in parsed_operations(data)] if data is not None else []
        queue = waiting.get(_fingerprint(data, ops)) if data is not None else None
        if not queue:
            continue
        at, stamps = queue[0]
        # A future timestamp was replaced by the time of the reissue, like any new write, so such an
        # entry only matches as part of a run.
        expected_stamps = [min(stamp, entry.header.hlc) for stamp in stamps]
        # A repeated claim may precede a result, and so leave a gap in the run.
        gap_max = 2 if any(op.code == OP_RESULT for op in ops) else 1
        is_in_run = expected_stamps == stamps or not matches or seq - matches[-1][1] <= gap_max
        if is_in_run and _stamps(entry, ops) == expected_stamps:
            matches.append((at, seq))
            queue.popleft()
    return sorted(matches)


def identity_of(entry_store: EntryStore, n: int) -> object:
    """Return a value that entry *n* shares with a copy by the same key."""
    entry = entry_store.read(n)
    if (data := entry_store.data_of(entry)) is None:
        return entry.id
    ops = [op for _, op in parsed_operations(data)]
    return _fingerprint(data, ops), *_stamps(entry, ops)


def _fingerprint(data: Data, operations: Sequence[Op]) -> bytes:
    """Hash an entry's operations without timestamps and dots, which a reissue may change."""
    ops = [evolve(op, age=0, cites=(), payload=_payload_without_dots(op)) for op in operations]
    body = encode_data(build_data(ops, session=data.session))
    return hashlib.blake2b(body, digest_size=_DIGEST_BYTES).digest()


def _payload_without_dots(op: Op) -> Payload:
    return evolve(op.payload, kills=()) if isinstance(op.payload, Removal) else op.payload


def _stamps(entry: Entry, operations: Sequence[Op]) -> list[int]:
    """Return the timestamps of an entry's field writes, which a reissue preserves."""
    return [entry.header.hlc - op.age for op in operations if op.code not in STRICT]
