"""
The public side of a mesh's keys: which epochs there are, who was given them, and which are safe.

Every member derives this from the authority lanes, without a key.

A keys entry names the revocations that its author had seen, and takes effect only after them.
Otherwise a relay could withhold a revocation, and have the next epoch given to the revoked member.

Source: docs/development/formats/log.md §Encryption.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from capability.authority import Authority
from capability.bodies import MEMBER
from capability.entry import LANE_AUTHORITY, Entry, Header
from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.key_shares import Keys, Share, decode_keys
from capability.ledger import Ledger
from capability.limits import NEVER_MS
from capability.links import AuthorityEntry, is_missing
from capability.permissions import READ
from capability.readers import Readers, is_within
from capability.verdict import Verdict
from crdt.classes import define, field, frozen
from crdt.hlc import Clock, milliseconds

#: Memberships that merely expire end an epoch together, at the next multiple of this.
_DAY_MS: Final = 86_400_000


@frozen(eq=False)
class Giving:
    """A keys entry that is in effect. It stays so if its author is revoked later."""

    id: bytes
    header: Header
    rank: int
    keys: Keys

    @property
    def at_ms(self) -> int:
        return milliseconds(self.header.hlc)


@frozen
class _Loss:
    """A right to read that has ended, by one of *cuts* or at *exp_ms*."""

    cuts: Sequence[AuthorityEntry]
    exp_ms: int

    def is_known_to(self, giving: Giving) -> bool:
        seen = dict(giving.keys.seen)
        is_cut = any(it.header.seq <= seen.get(it.header.author, 0) for it in self.cuts)
        return is_cut or self.exp_ms <= giving.at_ms


@frozen
class Standing:
    """
    The epochs at one moment.

    Attributes:
        ranked: Those that a writer may choose, the best first.
        safe: Those that nobody holds who has lost a right to read.
        uncut: The same, if rights that have merely expired are ignored.
        ahead: Those that are dated in the future. Their author may know of an expiry that is still
            to come here, so they are not passed on yet.
        confirmed: Those that a valid entry shares, so that a member may expect their keys.
        begun_ms: When each was first shared.
    """

    ranked: tuple[bytes, ...]
    safe: frozenset[bytes]
    uncut: frozenset[bytes]
    ahead: frozenset[bytes]
    confirmed: frozenset[bytes]
    begun_ms: Mapping[bytes, int]


@define(eq=False)
class Epochs:
    """The keys entries of a ledger. *skew_ms* is how far ahead another clock may be."""

    ledger: Ledger
    readers: Readers
    skew_ms: int
    #: That of the node. If its wall clock is set back, its own epochs must not seem to be ahead.
    clock: Clock = field(factory=Clock)
    givings: list[Giving] = field(factory=list)
    shares_to: dict[NodeKey, list[tuple[Share, Giving]]] = field(factory=dict)
    _read_count: int = 0
    #: By author: the entries that wait for a grant, or for a revocation that they name.
    _unsettled: dict[NodeKey, list[tuple[Entry, Keys]]] = field(factory=dict)
    _standing: Standing | None = None
    #: What `_standing` was computed for: the readers, the givings' count, and a period in ms.
    _basis: tuple[object, int, range] = (None, 0, range(0))

    def refresh(self) -> list[Giving]:
        """Return the entries that have taken effect since the last call."""
        entries = self.ledger.key_entries
        for entry in entries[self._read_count :]:
            with suppress(FormError):
                keys = decode_keys(entry.body)
                self._unsettled.setdefault(entry.header.author, []).append((entry, keys))
        self._read_count = len(entries)
        count = len(self.givings)
        for author in list(filter(self.has_been_full_reader, self._unsettled)):
            if left := [it for it in self._unsettled.pop(author) if not self._settle(*it)]:
                self._unsettled[author] = left
        return self.givings[count:]

    def has_been_full_reader(self, key: NodeKey) -> bool:
        links = self.ledger.links
        return links.is_root(key) or any(it.perms & READ for _, it in links.held_by(key))

    def _settle(self, entry: Entry, keys: Keys) -> bool:
        authority = self.ledger.links.authority_of(entry.header.author, entry.header.leaf)
        if not isinstance(authority, Authority):
            return not is_missing(authority)
        if authority.akind != MEMBER or not authority.perms & READ:
            return True
        if any(self._height(author) < seq for author, seq in keys.seen):
            return False
        self.givings.append(giving := Giving(entry.id, entry.header, authority.rank, keys))
        for share in keys.shares:
            self.shares_to.setdefault(share.recipient, []).append((share, giving))
        return True

    def _height(self, author: NodeKey) -> int:
        lane = self.ledger.lane(author, LANE_AUTHORITY)
        return 0 if lane is None else lane.height

    def counts(self, giving: Giving) -> bool:
        return self.ledger.validate(giving.header, giving.id)[0] is Verdict.COUNTS

    def seen(self, wall_ms: int) -> tuple[tuple[NodeKey, int], ...]:
        """Return the `seen` of a new keys entry: each author's last cut that ended a right."""
        cuts = (cut.header for loss, _ in self._losses(wall_ms) for cut in loss.cuts)
        return tuple(dict(sorted((it.author, it.seq) for it in cuts)).items())

    # -- safety ---------------------------------------------------------------------------------

    def standing(self, wall_ms: int) -> Standing:
        """Judge the epochs. The result is the same object until it may have changed."""
        wall_ms = max(wall_ms, milliseconds(self.clock.last))
        readers = self.readers.all(wall_ms)
        earlier, count, period = self._basis
        is_same = earlier is readers and count == len(self.givings) and wall_ms in period
        if self._standing is None or not is_same:
            self._standing, until_ms = self._judge(wall_ms)
            self._basis = readers, len(self.givings), range(wall_ms - self.skew_ms, until_ms)
        return self._standing

    def _judge(self, wall_ms: int) -> tuple[Standing, int]:
        """Return the standing, and until when it holds if no entry arrives and no grant expires."""
        losses = list(self._losses(wall_ms))
        due = [loss for loss, due_ms in losses if due_ms <= wall_ms]
        begun_ms: dict[bytes, int] = {}
        confirmed, vouched = set[bytes](), set[bytes]()
        by_epoch: dict[bytes, list[Giving]] = {}
        for giving in self.givings:
            epochs = {it.epoch for it in giving.keys.shares}
            begun_ms |= {it: min(begun_ms.get(it, NEVER_MS), giving.at_ms) for it in epochs}
            if self.counts(giving):
                confirmed |= epochs
                by_epoch.setdefault(giving.keys.current, []).append(giving)
                if self.readers.reads_all(giving.header.author, wall_ms):
                    vouched |= epochs
        ahead = frozenset(it for it in vouched if begun_ms[it] > wall_ms + self.skew_ms)
        cut = [loss for loss in due if loss.cuts]
        uncut = frozenset(
            epoch
            for epoch, givings in by_epoch.items()
            if epoch in vouched and self._excludes(givings, cut, wall_ms)
        )
        safe = frozenset(it for it in uncut if self._excludes(by_epoch[it], due, wall_ms))
        ranked = sorted(
            begun_ms,
            key=lambda it: (
                it not in ahead,
                it in safe,
                it in uncut,
                it in confirmed,
                begun_ms[it],
                it,
            ),
            reverse=True,
        )
        changes = [due_ms for _, due_ms in losses if due_ms > wall_ms]
        changes += (begun_ms[it] - self.skew_ms for it in ahead)
        standing = Standing(tuple(ranked), safe, uncut, ahead, frozenset(confirmed), begun_ms)
        return standing, min(changes, default=NEVER_MS)

    def _excludes(self, givings: Sequence[Giving], losses: Sequence[_Loss], wall_ms: int) -> bool:
        """Whether the *givings* of one epoch were all made after these *losses*, and in time."""
        for giving in givings:
            if not all(loss.is_known_to(giving) for loss in losses):
                return False
            # Its author could have named a revocation in advance, or dated the entry as it liked.
            author = giving.header.author
            if not self.readers.reads_all(author, wall_ms) and self._was_ousted(author, wall_ms):
                return False
            direct = (it for it in giving.keys.shares if it.epoch == giving.keys.current)
            if any(self._was_voided(it.recipient, it.scope, wall_ms) for it in direct):
                return False
        return True

    def _was_ousted(self, key: NodeKey, wall_ms: int) -> bool:
        """Whether a former full reader did not merely expire within the last day."""
        ledger = self.ledger
        ends = (it.exp_ms for leaf, it in ledger.grants_to(key) if not ledger.cuts_of(leaf))
        return bool(self.readers.of(key, wall_ms)) or _day_after(max(ends, default=0)) <= wall_ms

    def _was_voided(self, key: NodeKey, scope: WorknodeId, wall_ms: int) -> bool:
        """Whether a fork or a cut above it has taken the grant for which *key* got a share."""
        void = (it for act, it in self.ledger.links.held_by(key) if act.verdict is Verdict.VOID)
        paths = (self.readers.given_by(it).get(scope) for it in void)
        own = self.readers.of(key, wall_ms).values()
        return any(path is not None and not is_within(path, own) for path in paths)

    def _losses(self, wall_ms: int) -> Iterator[tuple[_Loss, int]]:
        """Yield each right to read that has ended, and from when that calls for a new epoch."""
        ledger = self.ledger
        if ledger.rotation is not None:
            yield _Loss((ledger.rotation,), NEVER_MS), 0
        for member in ledger.links.audiences():
            own = self.readers.of(member, wall_ms).values()
            for leaf, grant in ledger.grants_to(member):
                if all(is_within(it, own) for it in self.readers.given_by(grant).values()):
                    continue
                if cuts := ledger.cuts_of(leaf):
                    yield _Loss(cuts, grant.exp_ms), 0
                else:
                    yield _Loss((), grant.exp_ms), 0 if own else _day_after(grant.exp_ms)


def _day_after(at_ms: int) -> int:
    return (at_ms // _DAY_MS + 1) * _DAY_MS
