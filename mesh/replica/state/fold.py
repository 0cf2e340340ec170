"""
The fold: applies the operations of entries to the materialized state.

An operation is applied once, when both it and its entry are valid. If its origin path is unknown,
it waits for the missing item. When an entry's validity changes, the items that it touches are
cleared and rebuilt from the log, which gives the same result as applying everything from scratch.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from capability.authority import Authority
from capability.data_body import Data, is_padding, parse_op
from capability.entry import Entry
from capability.ids import CLASS_OWN, TRASH, WorknodeId
from capability.ledger import Ledger
from capability.ops import (
    Append,
    Claim,
    Create,
    Increment,
    Move,
    MultiValue,
    Op,
    Register,
    Release,
    Result,
    SetAdd,
    SetRemove,
    WireDot,
)
from capability.permissions import APPROVE, CLAIM, COMMENT, CREATE
from capability.verdict import Verdict
from crdt import tree
from crdt.cells import COUNTER, LOG, MULTI, REGISTER, SET, Dot, dot, dot_entry
from crdt.classes import define, field, statically_frozen
from mesh.core.bounded import drop_oldest
from mesh.replica.state.authorize import authorize_op
from mesh.replica.state.dots import Dots, is_status_echo
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import Draft, EntryInfo, EventDrafts, correction
from mesh.replica.state.fast_path import PlainFold
from mesh.replica.state.keychain import Keychain
from mesh.replica.state.origin_paths import OriginPaths, extended
from mesh.replica.state.required import origins_in
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.origins import Stops
from mesh.worknode.state.record import STUB
from mesh.worknode.state.store import STATUS, Creation, Origin, Origins, Store
from mesh.worknode.state.task_state import Step

#: Decoded bodies cached for waiting operations. An estimate: one per author who is ahead.
_BODIES_MAX: Final = 8
#: Restates that a pruned item was archived. It precedes all other moves, since its author may not
#: know that another member has restored the item.
STILL_ARCHIVED: Final = Move(TRASH, b"\0pruned")
_LATE_WRITERS: Final = COMMENT | CLAIM | CREATE | APPROVE


def entry_info(n: int, entry: Entry) -> EntryInfo:
    """Return the metadata of a stored entry."""
    header = entry.header
    return EntryInfo(n, entry.id, header.author, header.seq, header.hlc, header.leaf)


def touched_by(data: Data | None) -> tuple[WorknodeId, ...]:
    """Return the ids of the items that an entry's operations affect."""
    return () if data is None else data.nodes


@statically_frozen
class Context:
    """Working state while one entry is applied, including its tree moves and change events."""

    facts: EntryInfo
    session: bytes
    refs: Sequence[bytes]
    authority: Authority
    moves: list[tuple[tree.Move[WorknodeId], int, Dot]]
    events: EventDrafts


def _names_before_first(op: Op, seq: int) -> bool:
    """Whether an operation refers to a position before the start of its author's log."""
    # Dots are sorted, so the first one reaches furthest back.
    if op.cites and -op.cites[0][0] >= seq:
        return True
    kills: tuple[WireDot, ...] = getattr(op.payload, "kills", ())
    return bool(kills) and -kills[0][0] >= seq


@define
class Fold:
    """
    Folds the authorized operations of entries into the store.

    An operation waits here if the origin of its item, or of an ancestor, has not arrived. *data_at*
    reads the body of a stored entry.
    """

    store: Store
    table: EntryTable
    ledger: Ledger
    data_at: Callable[[int], Data | None]
    touching: Callable[[WorknodeId], Iterable[int]]
    keychain: Keychain
    #: Missing item → the operations waiting for its origin, as (n, index).
    waiting: dict[WorknodeId, dict[tuple[int, int], None]] = field(factory=dict)
    #: Rejected operations since start-up, by reason; for `status` and the audit.
    refused: dict[str, int] = field(factory=dict)
    #: Creates of stubs by members that may write to a task, but may not create it.
    refused_stubs: list[Op] = field(factory=list)
    #: Stubs whose creates a revocation or a fork has invalidated.
    lost_stubs: list[WorknodeId] = field(factory=list)
    drafts: list[Draft] = field(factory=list)
    #: Suppresses events while old entries are reapplied.
    is_quiet: bool = False
    origins: Origins = field(init=False)
    dots: Dots = field(init=False)
    paths: OriginPaths = field(init=False)
    #: The root and the scopes of operations that have waited; computed on first use.
    _stops: Stops | None = field(default=None, repr=False)
    _plain: PlainFold = field(init=False)
    _bodies: dict[int, Data | None] = field(factory=dict)
    #: Items that `fold_due` will rebuild.
    _due: set[WorknodeId] = field(factory=set)
    #: Entries that become valid for the first time in that rebuild, and so need events.
    unreported: set[int] = field(factory=set)
    #: Items that need a correction event because a write's validity changed.
    corrected: set[WorknodeId] = field(factory=set)
    #: Entries that may have another authority now. Their items must be due for a rebuild.
    reauthorized: set[int] = field(factory=set)
    #: Creates that a rebuild has undone. If one returns with its parent, that is a correction.
    _undone: set[Dot] = field(factory=set)

    def __attrs_post_init__(self) -> None:
        self.origins = self.store.authorization_origins()
        self.dots = Dots(self.table, self.ledger)
        self.paths = OriginPaths(self.store)
        self._plain = PlainFold(self.store)

    @property
    def undecided(self) -> int:
        """The number of operations that cannot be authorized until an item's creation arrives."""
        # After origins are forgotten, an operation may wait for two missing ancestors.
        should_apply = self.table.should_apply
        return len({op for ops in self.waiting.values() for op in ops if should_apply(op[0])})

    def learn_origins(self, n: int, data: Data | None) -> None:
        """Record the origins that the required entry *n* states, whether or not it is valid."""
        if data is not None and data.keys is not None:
            self._wake(self._add_boxed_origins(n, data, range(len(data.ops))))
            return
        for node, payload in origins_in(data):
            self.learn_origin(node, payload)

    def _add_boxed_origins(self, n: int, data: Data, indexes: Iterable[int]) -> list[WorknodeId]:
        """Record the origins that are in the right box. Return the new items, for `_wake`."""
        added = []
        for index in indexes:
            op = parse_op(data, index)
            if op is not None and isinstance(create := op.payload, Create):
                origin = Origin(create.parent, create.key_class, create.key)
                if self._is_in_its_box(n, data, index) and self.store.add_origin(op.node, origin):
                    added.append(op.node)
        return added

    def supplied_by(self, n: int) -> list[WorknodeId]:
        """Return the items whose origins entry *n* states in a way that counts."""
        data = self.data_at(n)
        if data is None or data.keys is None:
            return [node for node, _ in origins_in(data)]
        creates = ((it, parse_op(data, it)) for it in range(len(data.ops)))
        return [
            op.node
            for index, op in creates
            if op and isinstance(op.payload, Create) and self.box_verdict(data, index) is True
        ]

    def _is_in_its_box(self, n: int, data: Data, index: int) -> bool:
        """Whether all readers of an operation's item open its box. If that is unknown, queue it."""
        verdict = self.box_verdict(data, index)
        if isinstance(verdict, bool):
            return verdict
        self.waiting.setdefault(verdict, {})[(n, index)] = None
        return False

    def box_verdict(self, data: Data, index: int) -> bool | WorknodeId:
        """Return whether an operation is in a right box, or the item whose origin that needs."""
        op = parse_op(data, index)
        key = data.keys[index] if data.keys else None
        assert op is not None and key is not None, "it has opened"
        if self.keychain.is_for_full_readers(key):
            return True
        create = op.payload if isinstance(op.payload, Create) else None
        path = self.paths.of(op.node if create is None else create.parent)
        if not isinstance(path, tuple):
            return path
        return self.keychain.is_placed(key, path if create is None else extended(path, op.node))

    def forget_origins(self, gone: set[WorknodeId]) -> set[WorknodeId]:
        """
        Forget the origins of these items. Return the items to rebuild.

        This happens only when a fork or revocation drops all entries that create an item. Cost:
        O(descendants + moves).
        """
        touched = self.store.forget_origins(gone)
        self.paths.forget()
        if self._stops is not None:
            self._stops.ends.clear()
        self.origins = self.store.authorization_origins()
        return touched

    def learn_origin(self, node: WorknodeId, payload: Create) -> None:
        """Record one origin, and authorize the operations that waited for it."""
        birth = Origin(payload.parent, payload.key_class, payload.key)
        if self.store.add_origin(node, birth) and node in self.waiting:
            self._wake([node])

    def _wake(self, revealed: list[WorknodeId]) -> None:
        """Retry what has waited for these items. An encrypted create may then reveal more."""
        for node in revealed:
            waiting = self.waiting.pop(node, {})
            if not waiting or self._wait_above(node, waiting):
                continue
            by_entry: dict[int, list[int]] = {}
            for n, index in waiting:
                by_entry.setdefault(n, []).append(index)
            for n, indexes in by_entry.items():
                states_origins = self.keychain.is_on and self.table.required[n]
                if not (states_origins or self.table.should_apply(n)):
                    continue
                if (data := self._body(n)) is None:
                    continue
                if states_origins and data.keys is not None:
                    revealed += self._add_boxed_origins(n, data, sorted(indexes))
                if self.table.should_apply(n):
                    self.fold(self._facts(n), data, indexes=indexes)

    def _wait_above(self, node: WorknodeId, waiting: dict[tuple[int, int], None]) -> bool:
        """
        Move the operations that wait for *node* to its nearest unknown ancestor.

        Return False if the known origins now reach the root or a scope, so that the operations must
        be authorized again. Without this shortcut, a member could queue thousands of operations at
        the bottom of a long chain, and have them rechecked for each ancestor that it reveals.
        """
        if self._stops is None:
            stops = {self.origins.root}
            for n in {n for ops in (waiting, *self.waiting.values()) for n, _ in ops}:
                grant = self.ledger.grant(self.table.header_facts(n)[4])
                stops.update(scope.id for scope in (grant.scopes if grant else ()))
            self._stops = Stops(stops)
        # Use the cached walks: many operations may wait below an arbitrarily long chain.
        _, missing = self._stops.missing_ancestor(node, self.origins)
        if missing is None:
            return False
        node = missing
        known = self.waiting.setdefault(node, waiting)
        if known is not waiting:
            small, large = sorted((known, waiting), key=len)
            large.update(small)
            self.waiting[node] = large
        return True

    def _facts(self, n: int) -> EntryInfo:
        author, _, seq, hlc, leaf = self.table.header_facts(n)
        return EntryInfo(n, self.table.ids[n], author, seq, hlc, leaf)

    def _body(self, n: int) -> Data | None:
        """Return the decoded body of entry *n*, cached for retries of its operations."""
        if n not in self._bodies:
            self._bodies[n] = self.data_at(n)
            drop_oldest(self._bodies, _BODIES_MAX)
        return self._bodies[n]

    def forget_bodies(self) -> None:
        """Call this when a key may open more of them."""
        self._bodies.clear()

    def fold(
        self,
        facts: EntryInfo,
        data: Data,
        *,
        indexes: Iterable[int] | None = None,
        only: Collection[WorknodeId] | None = None,
    ) -> None:
        """Apply a valid entry's operations: all, those at *indexes*, or those on *only*."""
        authority = self._authority(facts, data)
        if authority is None:
            return
        events = EventDrafts(facts, data.session)
        left: Iterable[int] = range(len(data.ops)) if indexes is None else indexes
        # In a rebuild most entries touch a single item, so usually the whole entry applies.
        is_whole = indexes is None and (only is None or all(node in only for node in data.nodes))
        if is_whole and data.registers is not None:
            written = self._plain.fold(facts, data, authority, self.origins)
            if written is not None:
                if not self.is_quiet:
                    events.note_fields(written)
                left = data.others()
        moves: list[tuple[tree.Move[WorknodeId], int, Dot]] = []
        context = Context(facts, data.session, data.refs, authority, moves, events)
        for index in left:
            op = parse_op(data, index)
            if op is None:
                self._refuse_malformed(data, index)
            elif (only is None or op.node in only) and (
                data.keys is None or self._is_in_its_box(facts.n, data, index)
            ):
                self.fold_op(context, index, op)
        if moves:
            self.store.move(moves)
        if not self.is_quiet:
            self.drafts.extend(events.drafts())

    def _refuse_malformed(self, data: Data, index: int) -> None:
        may_be_padded = self.ledger.pruning is not None or data.keys is not None
        if not may_be_padded or not is_padding(data.ops[index]):
            self.refuse("malformed or unknown operation")

    def _authority(self, facts: EntryInfo, data: Data) -> Authority | None:
        if facts.n in self.table.adopted:
            return self.ledger.adopter(self.table.header(facts.n), facts.id)
        authority = self.ledger.authority(facts.leaf, facts.author)
        may_be_restricted = self.ledger.links.has_restricted and data.keys is None and data.ops
        if may_be_restricted and authority is not None and authority.is_restricted:
            # Nobody encrypts such an entry later, so that it cannot make the keeper prune.
            self.refuse("not encrypted")
            return None
        return authority

    def fold_op(self, context: Context, index: int, op: Op) -> None:
        """Authorize one operation and apply it if permitted; a move is queued for the caller."""
        facts = context.facts
        hlc = facts.hlc - op.age
        if hlc < 0:
            self.refuse("operation older than time")
            return
        if _names_before_first(op, facts.seq):
            self.refuse("cites an entry before the first")
            return
        if not self._is_authorized(context, index, op):
            return
        at = dot(facts.n, index)
        if isinstance(op.payload, Move):
            is_restated = self.ledger.pruning is not None and op.payload == STILL_ARCHIVED
            key = (0 if is_restated else hlc, facts.author, facts.seq, facts.id, index)
            item = tree.Move(key, op.node, op.payload.parent, op.payload.pos)
            context.moves.append((item, hlc, at))
        else:
            self._join(op, hlc, at, context)
        if self.is_quiet:
            return
        if at in self._undone:
            self._undone.remove(at)
            self.drafts.append(correction(op.node, hlc))
        else:
            context.events.note(op)

    def _is_authorized(self, context: Context, index: int, op: Op) -> bool:
        """Whether the grant permits this operation. If that is still unknown, queue it."""
        facts = context.facts
        authority = context.authority
        found = authorize_op(
            op,
            authority=authority,
            author=facts.author,
            session=context.session,
            seq=facts.seq,
            origins=self.origins,
        )
        if found.verdict is Verdict.COUNTS:
            return True
        if found.verdict is Verdict.UNDECIDED:
            assert found.missing is not None
            self.waiting.setdefault(found.missing, {})[(facts.n, index)] = None
            if self._stops is not None:
                self._stops.add(authority.scopes, self.origins)
        else:
            self.refuse(found.reason)
            if self.ledger.pruning is not None and self._asks_for_stub(op, authority):
                self.refused_stubs.append(op)
        return False

    def _asks_for_stub(self, op: Op, authority: Authority) -> bool:
        create = op.payload
        if not isinstance(create, Create) or create.kind != STUB:
            return False
        # A stub must not use up a key that is still free.
        is_spent = create.key_class == CLASS_OWN or op.node in self.store.pruned_keys
        is_in_scope, _ = self.origins.missing_ancestor(create.parent, frozenset(authority.scopes))
        return is_spent and is_in_scope and bool(authority.perms & _LATE_WRITERS)

    def refuse(self, reason: str) -> None:
        self.refused[reason] = self.refused.get(reason, 0) + 1

    def _join(self, op: Op, hlc: int, at: Dot, context: Context) -> None:
        # The common case, checked first because a class pattern costs more than the join.
        if isinstance(op.payload, Register):
            ns = op.payload.ns
            name = op.payload.name
            self.store.put(op.node, (ns, name, REGISTER), hlc, at, op.payload.value)
            if (ns, name) != STATUS or is_status_echo(op):
                return
        if isinstance(op.payload, Register | Claim | Release | Result):
            self.store.step(op.node, self._step(op, at, context))
        else:
            self._join_cell(op, hlc, at, context)

    def _step(self, op: Op, at: Dot, context: Context) -> Step:
        may = bool(context.authority.perms & APPROVE)
        return self.dots.step(
            op, at, context.facts, context.refs, session=context.session, may_release=may
        )

    def _join_cell(self, op: Op, hlc: int, at: Dot, context: Context) -> None:
        store = self.store
        node = op.node
        payload = op.payload

        def resolve(kills: Iterable[WireDot]) -> list[tuple[Dot | None, bytes]]:
            return self.dots.resolve(kills, context.facts, context.refs)

        match payload:
            case Create(kind=kind, schema=schema, mode=mode, pos=pos):
                if self.ledger.pruning is not None and node in store.pruned_keys:
                    kind = STUB
                store.create(node, at, Creation(kind, schema, mode, pos, hlc))
            case MultiValue(ns, name, value, kills):
                key = (ns, name, MULTI)
                store.kill(node, key, hlc, at, resolve(kills))
                store.add(node, key, hlc, at, value)
            case SetAdd(ns, name, value, kills):
                key = (ns, name, SET)
                if kills:
                    store.kill(node, key, hlc, at, resolve(kills))
                store.add(node, key, hlc, at, value)
            case SetRemove(ns, name, kills):
                store.kill(node, (ns, name, SET), hlc, at, resolve(kills))
            case Increment(ns, name, amount):
                store.increment(node, (ns, name, COUNTER), hlc, at, amount)
            case Append(ns, name, value):
                store.add(node, (ns, name, LOG), hlc, at, value)
            case _:
                raise AssertionError(f"an authorized operation cannot be applied: {op.payload!r}")

    def fold_later(self, nodes: Iterable[WorknodeId]) -> None:
        """
        Schedule items to be rebuilt from the log by `fold_due`; do not read them until then.

        Deferring avoids repeated rebuilds when one message invalidates many writes to the same
        item.
        """
        self._due.update(nodes)

    def fold_due(self, hlc: int) -> None:
        """Rebuild the items scheduled by `fold_later`. *hlc* stamps the correction events."""
        if self._due:
            due, self._due = self._due, set()
            stubs = sorted(node for node in due if is_stub(self.store, node))
            creates = self._creates_of(due)
            self.fold_again(due)
            self._undone |= {at for at in creates - self._creates_of(due) if self._is_valid(at)}
            self.lost_stubs += [node for node in stubs if not self.store.exists(node)]
            self.unreported.clear()
            self.drafts += [correction(node, hlc) for node in sorted(self.corrected)]
            self.corrected.clear()

    def _creates_of(self, nodes: Iterable[WorknodeId]) -> set[Dot]:
        records = map(self.store.worknodes.get, self.store.in_page_order(nodes))
        return {at for record in records if record is not None for at in record.creates}

    def _is_valid(self, at: Dot) -> bool:
        return dot_entry(at) <= self.table.last and self.table.should_apply(dot_entry(at))

    def _dequeue_reauthorized(self) -> None:
        """Remove the waiting operations of `reauthorized`; a rebuild queues those that remain."""
        if self.reauthorized:
            entries, self.reauthorized = self.reauthorized, set()
            for node, ops in list(self.waiting.items()):
                self.waiting[node] = {op: None for op in ops if op[0] not in entries}
                if not self.waiting[node]:
                    del self.waiting[node]

    def fold_again(self, nodes: Iterable[WorknodeId]) -> None:
        """
        Clear these items and rebuild them from the valid entries.

        Subscribers get change events only for entries that are applied for the first time
        (`unreported`). Cost: O(entries that affect the items); each is read once.
        """
        again = set(nodes)
        self._dequeue_reauthorized()
        self.store.clear_all(sorted(again))
        was_quiet = self.is_quiet
        refused = dict(self.refused)
        for n in sorted({n for node in again for n in self.touching(node)}):
            if self.table.should_apply(n):
                self.is_quiet = was_quiet or n not in self.unreported
                data = self.data_at(n)
                if data is not None:
                    self.fold(self._facts(n), data, only=again)
        self.is_quiet = was_quiet
        self.refused = refused
