"""
Recovery: a stale home fetches its own log from its peers before it writes again.

A home that was restored from a copy or has lost pages must not write, because its next entry would
reuse a position and fork its log. During recovery the writer is blocked and links stay open, so the
node's own entries come back like any others. Writing resumes when every member has reported its
heads of this node's lanes and all of those entries are stored.

Own entries that were set aside because no peer had them are then appended: unchanged if they
continue the log, otherwise re-signed on its head with their original timestamps.

A node never accepts a second branch of its own log. That would complete a fork proof against its
own key, and rule out a repair.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, cast

from attrs import evolve

from capability.boxes import Position, encrypt_data
from capability.data_body import Data, encode_data, parse_op
from capability.entry import (
    DATA_KINDS,
    KIND_DATA,
    KIND_ENCRYPTED,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    SignedHeader,
    decode_entry,
    make_entry,
)
from capability.errors import CapabilityError
from capability.ids import NodeKey
from capability.keys import PUBLIC_BYTES, Signer
from capability.lane import Lane, Placement
from capability.ops import REMOVING, STRICT, Create, Op
from crdt.classes import define, field
from crdt.codec import Value, decode, encode
from crdt.errors import CodecError
from crdt.hlc import milliseconds
from mesh.core.effects import Effect, Log, Persist
from mesh.core.errors import Denied, StorageError
from mesh.core.inputs import Now
from mesh.core.ports import LogReader
from mesh.core.records import PutEntry, PutMeta, Record
from mesh.core.status_texts import DIVERGED, RECOVERING
from mesh.replica.repair.original import QUIET_MS, OriginalWatch
from mesh.replica.repair.settled import Settled
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.required import origins_in
from mesh.replica.transient import lasting_members
from mesh.replica.write import boxing
from mesh.replica.write.session_grants import SessionGrants
from mesh.worknode.state.store import Origin

#: Whether the home is recovering, and which peers it waits for.
META_RECOVER: Final = "recover"
WAIT_FOR_ALL: Final = b"all"
WAIT_FOR_ONE: Final = b"one"
WAIT_FOR_NOBODY: Final = b"none"
#: Why the writer is blocked. Persisted, because a restart does not fix the cause.
META_BLOCKED: Final = "blocked"
#: Own entries that were set aside, encoded; see `mesh.replica.repair.rebuild`.
META_SET_ASIDE: Final = "kept"
#: This home's previous keys, 32 bytes each. No node runs under them any more.
META_FORMER_KEYS: Final = "former"
#: When the home was restored from a backup, in wall-clock ms as decimal digits.
META_RESTORED: Final = "restored"
#: Likewise, until the log says that call tickets may have been lost then.
META_UNNOTED_LOSS: Final = "unnoted_loss"
#: Previous keys remembered; each takes a manual command. Beyond this, the home waits in vain for
#: its oldest keys.
FORMER_KEYS_MAX: Final = 64
SET_ASIDE_BYTES_MAX: Final = 64 * 1024 * 1024
#: Metadata that is deleted when recovery ends.
_RECOVERY_META_KEYS: Final = (META_RECOVER, META_SET_ASIDE, META_BLOCKED, META_RESTORED)
#: Members named in a message.
_NAMED_MAX: Final = 3

#: Stored under `META_BLOCKED` and compared on load: this text is part of the storage format.
DIVERGED_STORED: Final = f"{DIVERGED} at the same log position: the same home ran twice"
#: Blocks the writer until `mesh doctor --repair` restarts the recovery.
ORIGINAL_RUNNING: Final = (
    "the home that was backed up is still running: it has written since this one was restored from "
    "it; stop it permanently, then run here: mesh down, mesh doctor --repair, mesh up"
)


def member_name(author: NodeKey, label: str) -> str:
    """Format a member as "name (key prefix)" for a message, since names need not be unique."""
    key = author.hex()[:8]
    return f"{label} ({key})" if label else key


def _time_ms(stored: bytes | None) -> int:
    return int(stored) if stored and stored.isdigit() else 0


@define
class Recovery:
    """
    Tracks a restored or repaired node while it downloads its own log. Otherwise idle.

    Writes stay blocked until then: they could reuse a seq and fork the log.
    """

    entry_store: EntryStore
    author: NodeKey
    mode: bytes = b""
    set_aside: tuple[Entry, ...] = ()
    former_keys: frozenset[NodeKey] = frozenset()
    #: Whether the home has no record of any peer, or of sending anything.
    has_no_peers: bool = False
    #: Only a home that was restored from a backup has an original.
    original: OriginalWatch | None = None
    #: When the home was restored, if this process has taken part in its recovery; otherwise 0.
    restored_ms: int = 0
    #: See `META_UNNOTED_LOSS`; 0 if there is none.
    unnoted_loss_ms: int = 0
    #: The heads of this node's two logs that each peer has reported since start-up.
    reported_heads: dict[NodeKey, tuple[SignedHeader | None, ...]] = field(factory=dict)
    #: Records that are not persisted yet.
    unsaved: list[Record] = field(factory=list)

    @classmethod
    def load(cls, reader: LogReader, entry_store: EntryStore, author: NodeKey) -> Recovery:
        """Restore the recovery state from storage."""
        set_aside = read_set_aside(reader, META_SET_ASIDE)
        former = former_keys(reader.meta(META_FORMER_KEYS))
        has_no_peers = not reader.peers() and reader.meta("sent") is None
        restored_ms = _time_ms(reader.meta(META_RESTORED))
        original = OriginalWatch.since(restored_ms) if restored_ms else None
        mode = reader.meta(META_RECOVER) or b""
        return cls(
            entry_store, author, mode, set_aside, former, has_no_peers, original, restored_ms,
            _time_ms(reader.meta(META_UNNOTED_LOSS)),
        )  # fmt: skip

    def note_loss(self) -> None:
        """Record that the log now says what this home may have lost."""
        self.unnoted_loss_ms = 0
        self.unsaved.append(PutMeta(META_UNNOTED_LOSS, b""))

    @property
    def is_active(self) -> bool:
        return bool(self.mode)

    def note(self, peer: NodeKey, heads: Sequence[SignedHeader | None]) -> bool:
        """Record a peer's heads of this node's lanes. Return False if one differs from ours."""
        self.reported_heads[peer] = tuple(heads)
        return not any(head and self._conflicts(head) for head in heads)

    def _conflicts(self, head: SignedHeader) -> bool:
        lane = self.entry_store.ledger.lane(self.author, head.header.lane)
        return lane is not None and head.header.seq <= lane.height and not self._holds(head)

    def _holds(self, head: SignedHeader) -> bool:
        lane = self.entry_store.ledger.lane(self.author, head.header.lane)
        seq = head.header.seq
        return lane is not None and (lane.holds(seq, head.id) or lane.is_pruned(seq))

    def _awaits_order(self) -> bool:
        """Whether the stored pruning is not the keeper's, as after a repair of a damaged one."""
        ledger = self.entry_store.ledger
        return ledger.pruning is not None and not ledger.is_keeper(ledger.pruning.order.keeper)

    def watch_original(self, now: Now) -> None:
        """Judge the own entries and heads that peers have sent. `is_over` needs that first."""
        if self.original is not None:
            self.original.look(self._own_lanes(), self._newest_own_stamp(), now)

    def _own_lanes(self) -> list[Lane]:
        lanes = (self.entry_store.ledger.lane(self.author, n) for n in (LANE_AUTHORITY, LANE_DATA))
        return [lane for lane in lanes if lane is not None and len(lane)]

    def _newest_own_stamp(self) -> int:
        stored = [lane.stamp for lane in self._own_lanes()]
        heads = (head for stated in self.reported_heads.values() for head in stated if head)
        return max([*stored, *(head.header.hlc for head in heads)], default=0)

    def _may_original_run(self) -> bool:
        return self.original is not None and not self.original.has_stopped(self._newest_own_stamp())

    @property
    def due_ms(self) -> int | None:
        """When to call `watch_original` although nothing has arrived, in monotonic ms."""
        return self.original.quiet_ms if self.original is not None else None

    def absent(self) -> list[NodeKey]:
        """Return the members yet to tell this restored node how much of its log they have."""
        own = {self.author, *self.former_keys}
        members = lasting_members(self.entry_store)
        return [
            member for member in members if member not in own and member not in self.reported_heads
        ]

    def is_over(self) -> bool:
        """Whether enough peers have reported, and all own entries that they have are stored."""
        if self._may_original_run():
            return False
        if self.mode == WAIT_FOR_NOBODY:
            return self.has_all_reported()
        if not self.reported_heads and self.has_no_peers and self.mode == WAIT_FOR_ONE:
            # The only member of a mesh would otherwise wait forever.
            return not self.absent()
        if not self.reported_heads or (self.mode != WAIT_FOR_ONE and self.absent()):
            return False
        return self.has_all_reported() and not self._awaits_order()

    def has_all_reported(self) -> bool:
        """Whether every own entry that peers have reported so far is stored locally again."""
        heads = (head for stated in self.reported_heads.values() for head in stated if head)
        return all(map(self._holds, heads))

    def explain(self, names: Sequence[str]) -> str:
        """Explain why writes are blocked. *names* are the members that have not reported."""
        if self.original is not None and self.original.is_running:
            return ORIGINAL_RUNNING
        if names:
            more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
            cause = f"{', '.join(names[:_NAMED_MAX])}{more} to report how much of its log they have"
        elif self.due_ms is not None:
            cause = (
                f"{QUIET_MS // 1_000} s without a write by the home that was backed up, since a "
                "clock that is ahead has dated that home's last writes"
            )
        elif self._awaits_order():
            cause = "a peer to send the keeper's pruning"
        else:
            cause = "its own entries to come back from its peers"
        return f"{RECOVERING}: before it writes again it waits for {cause}"

    def finish(
        self, signer: Signer, mesh_id: bytes, body_of: Callable[[Entry], bytes]
    ) -> tuple[list[Effect], list[Entry]]:
        """
        Append the set-aside entries and end recovery in one commit. Also return the new entries.

        Args:
            signer: This node's key.
            mesh_id: The predecessor of a lane's first entry.
            body_of: Returns the part of an entry that the recovered log does not already contain.
        """
        records: list[Record] = []
        fresh: list[Entry] = []
        resigner = _Resigner(self.entry_store, signer, mesh_id, body_of)
        settled = Settled.of(self.entry_store, self.set_aside)
        for original in sorted(self.set_aside, key=lambda e: (e.header.lane, e.header.seq)):
            if original.id in settled.pruned:
                continue
            entry = resigner.place(original)
            if entry is not None:
                n, touched, _ = self.entry_store.add(entry, wall_ms=0)
                records.append(PutEntry(n, entry, touched, own=True))
                fresh.append(entry)
        records += [PutMeta(key, b"") for key in _RECOVERY_META_KEYS]
        self.mode = b""
        self.original = None
        self.set_aside = ()
        fields = (("entries", len(fresh)), ("signed_anew", resigner.resigned_count))
        recovered = Log("info", "node.recovered", fields)
        return [Persist(tuple(records)), *settled.report(), recovered], fresh


@define
class _Resigner:
    """Appends set-aside entries, signing again those whose seq and prev no longer fit the lane."""

    entry_store: EntryStore
    signer: Signer
    mesh_id: bytes
    body_of: Callable[[Entry], bytes]
    resigned_count: int = 0
    #: The new ids of re-signed entries, and the lowest original seq re-signed in each lane.
    _ids: dict[bytes, bytes] = field(factory=dict)
    _first: dict[int, int] = field(factory=dict)

    def place(self, entry: Entry) -> Entry | None:
        """Return an unsent entry, re-signed if needed to extend the log; None if already in it."""
        placement = self.entry_store.ledger.continues(entry.header, entry.id)
        if placement is Placement.HELD:
            return None
        # Do this before choosing a grant, which must be valid at the entry's timestamp.
        self.entry_store.clock.observe(entry.header.hlc)
        body = self.body_of(entry)
        is_unchanged = (body, self._grant_to_cite(entry)) == (entry.body, entry.header.leaf)
        if placement is Placement.NEXT and is_unchanged and entry.header.lane not in self._first:
            return entry
        # Re-sign even an empty entry, so that relative references in later ones stay correct.
        return self._resign(entry, body)

    def _resign(self, entry: Entry, body: bytes) -> Entry:
        old = entry.header
        first = self._first.setdefault(old.lane, old.seq)
        own_log = self.entry_store.ledger.lane(old.author, old.lane)
        seq, prev = own_log.tip if own_log is not None else (0, self.mesh_id)
        hlc = self.entry_store.clock.tick(0)
        kind = old.kind
        if (data := self.entry_store.keychain.data_of(evolve(entry, body=body))) is not None:
            data = self._renumbered(data, age=hlc - old.hlc, first=first, old=old.seq, new=seq + 1)
            kind, body = self._encoded(data, Position(self.mesh_id, old.author, seq + 1))
        resigned = make_entry(
            self.signer,
            mesh_id=self.mesh_id,
            lane=old.lane,
            seq=seq + 1,
            prev=prev,
            hlc=hlc,
            kind=kind,
            leaf=self._grant_to_cite(entry, hlc),
            body=body,
        )
        self._ids[entry.id] = resigned.id
        self.resigned_count += 1
        return resigned

    def _encoded(self, data: Data, position: Position) -> tuple[int, bytes]:
        """Return the kind and the body. Each operation of an encrypted one keeps its key."""
        entry_store = self.entry_store
        if key := next(filter(None, data.keys or ()), None):
            body = encrypt_data(data, position, data.keys or (), epoch=key.epoch)
            return KIND_ENCRYPTED, body.encode()
        wall_ms = milliseconds(entry_store.clock.last)
        if (epoch := boxing.epoch_for(entry_store, [()], wall_ms)) is None:
            return KIND_DATA, encode_data(data)
        for node, create in origins_in(data):
            entry_store.fold.learn_origin(node, create)
        return KIND_ENCRYPTED, boxing.converted(entry_store, data, position, epoch)

    def _grant_to_cite(self, entry: Entry, hlc: int | None = None) -> bytes:
        """
        Choose the grant to cite in a set-aside entry.

        This is its original grant if that is still stored and valid at *hlc*. Otherwise it is one
        of this node's grants that permits the entry's operations or, failing that, its first usable
        one.
        """
        old = entry.header
        leaf = self._ids.get(old.leaf, old.leaf)
        if old.kind not in DATA_KINDS or not leaf or self._authorizes(leaf, old.author, hlc):
            return leaf
        data = self.entry_store.data_of(entry)
        session_grants = SessionGrants(self.entry_store, old.author)
        now = Now(0, 0)
        draft = _operations(data)
        fresh = {op.node: _origin(op.payload) for op in draft if isinstance(op.payload, Create)}
        origins = self.entry_store.store.authorization_origins(fresh)
        session = data.session if data is not None else b""
        try:
            # Choose a covering grant: others may have issued narrow grants to this key.
            return session_grants.covering(draft, session, now, origins=origins).leaf
        except Denied:
            known = session_grants.candidates(session, now)
            return known[0].leaf if known else leaf

    def _authorizes(self, leaf: bytes, author: NodeKey, hlc: int | None) -> bool:
        """Whether grant *leaf* is stored and, if *hlc* is given, valid for *author* then."""
        if hlc is None:
            return self.entry_store.ledger.grant(leaf) is not None
        authority = self.entry_store.ledger.authority(leaf, author)
        return authority is not None and authority.nbf_ms <= milliseconds(hlc) < authority.exp_ms

    def _renumbered(self, data: Data, *, age: int, first: int, old: int, new: int) -> Data:
        """Return an entry's operations moved from seq *old* to *new*, adjusting dots and ages."""

        def shift_dot(dot: Value) -> Value:
            r, index = cast("tuple[int, int]", dot)
            # A negative reference is relative to this entry. Its target has moved by the same
            # amount, unless it precedes all set-aside entries.
            return (r - (new - old) if r < 0 and old + r < first else r, index)

        def shift_op(op: Value) -> Value:
            if not isinstance(op, tuple) or len(op) < 4 or not isinstance(op[3], tuple):
                return op
            code, older, node, dots, *rest = op
            if isinstance(older, int) and code not in STRICT:
                # Loose operations keep their original time.
                older += age
            killed = rest[-1] if code in REMOVING and rest else None
            if isinstance(killed, tuple):
                rest[-1] = tuple(map(shift_dot, killed))
            return (
                code,
                older,
                node,
                tuple(map(shift_dot, cast("tuple[Value, ...]", dots))),
                *rest,
            )

        refs = tuple(self._ids.get(ref, ref) for ref in data.refs)
        ops = tuple(map(shift_op, data.ops))
        return evolve(data, refs=refs, ops=ops, registers=None, parsed=None)


def _operations(data: Data | None) -> list[Op]:
    indexes = range(len(data.ops)) if data is not None else ()
    return [op for at in indexes if data is not None and (op := parse_op(data, at)) is not None]


def _origin(create: Create) -> Origin:
    return Origin(create.parent, create.key_class, create.key)


def former_keys(data: bytes | None) -> frozenset[NodeKey]:
    """Decode the value of `META_FORMER_KEYS`."""
    data = data or b""
    return frozenset(
        NodeKey(data[at : at + PUBLIC_BYTES]) for at in range(0, len(data), PUBLIC_BYTES)
    )


def add_former_key(data: bytes | None, key: NodeKey) -> bytes:
    """Append *key* to the encoded list of this node's previous keys; drop the oldest if full."""
    return ((data or b"") + key)[-FORMER_KEYS_MAX * PUBLIC_BYTES :]


def encode_set_aside(entries: Sequence[Entry]) -> bytes:
    """Encode the value of `META_SET_ASIDE`."""
    return encode(tuple(entry.encode() for entry in entries))


def read_set_aside(reader: LogReader, key: str) -> tuple[Entry, ...]:
    """
    Return the entries set aside under *key*.

    Raises:
        StorageError: They cannot be read.
    """
    data = reader.meta(key)
    try:
        return () if data is None else decode_set_aside(data)
    except (CapabilityError, CodecError) as error:
        raise set_aside_error(error) from error


def set_aside_error(error: Exception) -> StorageError:
    """Return the error for damaged data left by a repair or a key change."""
    return StorageError(
        f"the entries that the repair set aside cannot be read: {error}",
        hint="the log is damaged; run `mesh doctor`",
    )


def decode_set_aside(data: bytes) -> tuple[Entry, ...]:
    """Decode the value of `META_SET_ASIDE`. Raises CodecError or CapabilityError if damaged."""
    encoded_entries = decode(data, size_max=len(data))
    items = encoded_entries if isinstance(encoded_entries, tuple) else ()
    return tuple(decode_entry(item) for item in items if isinstance(item, bytes))
