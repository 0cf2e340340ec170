"""
From entries to state: which operations are folded, which wait, and what is folded anew.

An operation is folded once, when its entry counts and it counts itself. One whose birth path is
not known waits under the missing Worknode. When the verdict of an entry changes, the Worknodes it
touches are cleared and folded again from the log; the result is the same as folding from scratch.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from capability.authority import Authority
from capability.data_body import Data, parse_op
from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from capability.ops import (
    LOOSE,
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
from capability.permissions import APPROVE
from capability.verdict import Verdict
from crdt import tree
from crdt.cells import COUNTER, LOG, MULTI, REGISTER, SET, Dot, dot
from crdt.classes import define, field, frozen
from mesh.replica.state.authorize import judge
from mesh.replica.state.dots import Dots, says_itself
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import Draft, EventDrafts, Facts, correction
from mesh.replica.state.fast_path import PlainFold
from mesh.replica.state.required import births_in
from mesh.worknode.origins import Stops
from mesh.worknode.store import STATUS, Birth, Births, Creation, Store
from mesh.worknode.task_state import Step

#: Remembered permissions: per grant, and grants. A guess: the Worknodes that one agent works on.
_ALLOWED_MAX: Final = 4_096
_ALLOWED_GRANTS_MAX: Final = 64
#: Decoded bodies that are kept for operations which wait. A guess: one per author who is ahead.
_BODIES_MAX: Final = 8


def facts_of(n: int, entry: Entry) -> Facts:
    """The facts of a held entry."""
    header = entry.header
    return Facts(n, entry.id, header.author, header.seq, header.hlc, header.leaf)


def touched_by(data: Data | None) -> tuple[WorknodeId, ...]:
    """The Worknodes whose fold depends on this body."""
    return () if data is None else data.nodes


@frozen
class Context:
    """One entry while its operations are folded; `moves` and `events` are collected."""

    facts: Facts
    session: bytes
    refs: Sequence[bytes]
    authority: Authority
    moves: list[tuple[tree.Move[WorknodeId], int, Dot]]
    events: EventDrafts
    #: (Worknode, namespace) pairs found to be allowed: that stays so until births are forgotten.
    allowed: set[tuple[WorknodeId, int]] = field(factory=set)


def _names_before_first(op: Op, seq: int) -> bool:
    """Whether a dot of the operation names an own entry before seq 1."""
    # Ascending, so that the first dot reaches furthest back.
    if op.cites and -op.cites[0][0] >= seq:
        return True
    kills: tuple[WireDot, ...] = getattr(op.payload, "kills", ())
    return bool(kills) and -kills[0][0] >= seq


@define
class Fold:
    """The store, and the operations that wait. *data_at* gives the bodies of held entries."""

    store: Store
    table: EntryTable
    ledger: Ledger
    data_at: Callable[[int], Data | None]
    touching: Callable[[WorknodeId], Iterable[int]]
    #: missing Worknode → operations that wait for its birth: (n, index).
    waiting: dict[WorknodeId, dict[tuple[int, int], None]] = field(factory=dict)
    #: Operations refused, by reason, since the start; for `status` and the audit.
    refused: dict[str, int] = field(factory=dict)
    drafts: list[Draft] = field(factory=list)
    #: While nobody is to hear of what is folded: it happened before.
    is_quiet: bool = False
    births: Births = field(init=False)
    dots: Dots = field(init=False)
    #: Scopes of whatever has waited, and the root; found when first asked for.
    _stops: Stops | None = field(default=None, repr=False)
    _plain: PlainFold = field(init=False)
    _bodies: dict[int, Data | None] = field(factory=dict)
    #: What `fold_due` folds again.
    _due: set[WorknodeId] = field(factory=set)
    #: Of what is folded then these entries have never counted before: nobody has heard of them.
    unheard: set[int] = field(factory=set)
    #: Worknodes of which something was told that does not count now, or the reverse.
    corrected: set[WorknodeId] = field(factory=set)
    #: What `Context.allowed` has by (leaf, author): bounded, since it can be found anew.
    _allowed: dict[tuple[bytes, NodeKey], set[tuple[WorknodeId, int]]] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.births = self.store.judging_births()
        self.dots = Dots(self.table, self.ledger)
        self._plain = PlainFold(self.store)

    @property
    def undecided(self) -> int:
        """How many operations wait for a birth."""
        # Where births were forgotten, one may wait under two of those that its path lacks.
        counts = self.table.counts
        return len({op for ops in self.waiting.values() for op in ops if counts(op[0])})

    def learn_births(self, data: Data | None) -> None:
        """Take note of the births that a required body states, whether or not it counts."""
        for node, payload in births_in(data):
            self.learn_birth(node, payload)

    def forget_births(self, gone: set[WorknodeId]) -> set[WorknodeId]:
        """
        Births that no required body states any more; the Worknodes to be folded again.

        Cost: O(births below + moves). It takes a fork, or a grant that counts no more, of somebody
        who wrote below what only he had created.
        """
        touched = self.store.forget_births(gone)
        if self._stops is not None:
            self._stops.ends.clear()
        self.births = self.store.judging_births()
        self._plain = PlainFold(self.store)
        self._allowed.clear()
        return touched

    def learn_birth(self, node: WorknodeId, payload: Create) -> None:
        """One birth; operations that waited for it are judged anew."""
        birth = Birth(payload.parent, payload.key_class, payload.key)
        if self.store.birth(node, birth):
            self._wake(node)

    def _wake(self, node: WorknodeId) -> None:
        waiting = self.waiting.pop(node, {})
        if not waiting or self._wait_above(node, waiting):
            return
        by_entry: dict[int, list[int]] = {}
        for n, index in waiting:
            by_entry.setdefault(n, []).append(index)
        for n, indexes in by_entry.items():
            if self.table.counts(n):
                data = self._body(n)
                if data is not None:
                    self.fold(self._facts(n), data, indexes=indexes)

    def _wait_above(self, node: WorknodeId, waiting: dict[tuple[int, int], None]) -> bool:
        """
        Let what waited for *node* wait for the next unknown birth above it, if there is one.

        No operation is judged for that: a member could let thousands wait at the lower end of a
        chain of births, and show it from below. Where a scope lies between, each is judged.
        """
        if self._stops is None:
            stops = {self.births.root}
            for n in {n for ops in (waiting, *self.waiting.values()) for n, _ in ops}:
                grant = self.ledger.grant(self.table.header_facts(n)[4])
                stops.update(scope.id for scope in (grant.scopes if grant else ()))
            self._stops = Stops(stops)
        # By what is remembered of walks: many may wait below one end of a chain of any length.
        _, missing = self._stops.missing_ancestor(node, self.births)
        if missing is None:
            return False
        node = missing
        known = self.waiting.setdefault(node, waiting)
        if known is not waiting:
            small, large = sorted((known, waiting), key=len)
            large.update(small)
            self.waiting[node] = large
        return True

    def _facts(self, n: int) -> Facts:
        author, _, seq, hlc, leaf = self.table.header_facts(n)
        return Facts(n, self.table.ids[n], author, seq, hlc, leaf)

    def _body(self, n: int) -> Data | None:
        """A body, kept for a while: the births that an entry waits for tend to come together."""
        if n not in self._bodies:
            if len(self._bodies) >= _BODIES_MAX:
                self._bodies.pop(next(iter(self._bodies)))
            self._bodies[n] = self.data_at(n)
        return self._bodies[n]

    def fold(
        self,
        facts: Facts,
        data: Data,
        *,
        indexes: Iterable[int] | None = None,
        only: Collection[WorknodeId] | None = None,
    ) -> None:
        """Fold the operations of a counted entry: all, those of *indexes*, or those on *only*."""
        authority = self._authority(facts)
        if authority is None:
            return
        events = EventDrafts(facts, data.session)
        left: Iterable[int] = range(len(data.ops)) if indexes is None else indexes
        # Of what is folded again most entries speak of one Worknode, so mostly all of it is due.
        if indexes is None and (only is None or all(node in only for node in data.nodes)):
            written = self._plain.fold(facts, data, authority, self.births)
            if written is not None:
                if not self.is_quiet:
                    events.note_fields(written)
                left = data.others()
        moves: list[tuple[tree.Move[WorknodeId], int, Dot]] = []
        allowed = self._allowed_by(authority.leaf, facts.author)
        context = Context(facts, data.session, data.refs, authority, moves, events, allowed)
        for index in left:
            op = parse_op(data, index)
            if op is None:
                self.refuse("malformed or unknown operation")
            elif only is None or op.node in only:
                self.fold_op(context, index, op)
        if moves:
            self.store.move(moves)
        if not self.is_quiet:
            self.drafts.extend(events.drafts())

    def _authority(self, facts: Facts) -> Authority | None:
        if facts.n in self.table.adopted:
            return self.ledger.adopter(self.table.header(facts.n), facts.id)
        return self.ledger.authority(facts.leaf, facts.author)

    def _allowed_by(self, leaf: bytes, author: NodeKey) -> set[tuple[WorknodeId, int]]:
        allowed = self._allowed.get((leaf, author))
        if allowed is None or len(allowed) > _ALLOWED_MAX:
            if len(self._allowed) >= _ALLOWED_GRANTS_MAX:
                self._allowed.clear()
            allowed = self._allowed[leaf, author] = set()
        return allowed

    def fold_op(self, context: Context, index: int, op: Op) -> None:
        """Judge one operation and join it if it counts; moves are left to the caller to join."""
        facts = context.facts
        hlc = facts.hlc - op.age
        if hlc < 0:
            self.refuse("operation older than time")
            return
        if _names_before_first(op, facts.seq):
            self.refuse("cites an entry before the first")
            return
        if not self._may(context, index, op):
            return
        at = dot(facts.n, index)
        if isinstance(op.payload, Move):
            key = (hlc, facts.author, facts.seq, facts.id, index)
            item = tree.Move(key, op.node, op.payload.parent, op.payload.pos)
            context.moves.append((item, hlc, at))
        else:
            self._join(op, hlc, at, context)
        if not self.is_quiet:
            context.events.note(op)

    def _may(self, context: Context, index: int, op: Op) -> bool:
        """Whether the operation counts; if that is not known yet it is left to wait."""
        facts, authority = context.facts, context.authority
        # Without caveats the answer for a field depends on its Worknode and namespace alone.
        plain = op.code in LOOSE and not authority.caveats
        if plain and (op.node, op.payload.ns) in context.allowed:  # type: ignore[union-attr]
            return True
        found = judge(
            op,
            authority=authority,
            author=facts.author,
            session=context.session,
            seq=facts.seq,
            births=self.births,
        )
        if found.verdict is Verdict.COUNTS:
            if plain:
                context.allowed.add((op.node, op.payload.ns))  # type: ignore[union-attr]
            return True
        if found.verdict is Verdict.UNDECIDED:
            assert found.missing is not None
            self.waiting.setdefault(found.missing, {})[(facts.n, index)] = None
            if self._stops is not None:
                self._stops.add(authority.scopes, self.births)
        else:
            self.refuse(found.reason)
        return False

    def refuse(self, reason: str) -> None:
        self.refused[reason] = self.refused.get(reason, 0) + 1

    def _join(self, op: Op, hlc: int, at: Dot, context: Context) -> None:
        # Most operations are these, and a class pattern costs more than the join.
        if isinstance(op.payload, Register):
            ns, name = op.payload.ns, op.payload.name
            self.store.put(op.node, (ns, name, REGISTER), hlc, at, op.payload.value)
            if (ns, name) != STATUS or says_itself(op):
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
        store, node, payload = self.store, op.node, op.payload

        def named(kills: Iterable[WireDot]) -> list[tuple[Dot | None, bytes]]:
            return self.dots.named(kills, context.facts, context.refs)

        match payload:
            case Create(kind=kind, schema=schema, mode=mode, pos=pos):
                store.create(node, at, Creation(kind, schema, mode, pos, hlc))
            case MultiValue(ns, name, value, kills):
                key = (ns, name, MULTI)
                store.kill(node, key, hlc, at, named(kills))
                store.add(node, key, hlc, at, value)
            case SetAdd(ns, name, value, kills):
                key = (ns, name, SET)
                store.kill(node, key, hlc, at, named(kills))
                store.add(node, key, hlc, at, value)
            case SetRemove(ns, name, kills):
                store.kill(node, (ns, name, SET), hlc, at, named(kills))
            case Increment(ns, name, amount):
                store.increment(node, (ns, name, COUNTER), hlc, at, amount)
            case Append(ns, name, value):
                store.add(node, (ns, name, LOG), hlc, at, value)
            case _:
                raise AssertionError(f"{op.payload!r} was judged to count")

    def fold_later(self, nodes: Iterable[WorknodeId]) -> None:
        """
        Have `fold_due` fold these Worknodes again; until then they are not to be read.

        One message may bring many forks, each of which changes one entry of the same Worknode.
        """
        self._due.update(nodes)

    def fold_due(self, hlc: int) -> None:
        """Do what `fold_later` was asked for; *hlc* stamps the events of what was corrected."""
        if self._due:
            due, self._due = self._due, set()
            self.fold_again(due)
            self.unheard.clear()
            self.drafts += [correction(node, hlc) for node in sorted(self.corrected)]
            self.corrected.clear()

    def fold_again(self, nodes: Iterable[WorknodeId]) -> None:
        """
        Clear these Worknodes and fold them from the log, with events of the `unheard` alone.

        Cost: O(entries that touch them): each is read once, however many of them it touches.
        """
        again = set(nodes)
        self.store.clear_all(sorted(again))
        was_quiet, refused = self.is_quiet, dict(self.refused)
        for n in sorted({n for node in again for n in self.touching(node)}):
            if self.table.counts(n):
                self.is_quiet = was_quiet or n not in self.unheard
                data = self.data_at(n)
                if data is not None:
                    self.fold(self._facts(n), data, only=again)
        self.is_quiet, self.refused = was_quiet, refused
