"""
Entry validation: the steps that lead to a verdict, and their caches.

The ledger stores the entries and reports changes. Only the ledger may modify the lanes, links and
pins that it shares with this module.

Source: docs/development/formats/log.md, rules 1, 3, 7, 9, 11 and 12.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from capability.adoptions import Adoptions
from capability.authority import Authority
from capability.bodies import MEMBER, Tip
from capability.cuts import Cuts
from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry, Header
from capability.forks import BranchChoice, Pins, any_binds, choose, lanes_named, levels
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey, Path
from capability.lane_ends import LaneEnds
from capability.limits import CHAIN_DEPTH_MAX, VOID_SUFFIX_MAX
from capability.links import AuthorityEntry, Links, is_missing
from capability.rotation import Rotation
from capability.verdict import Reason, Verdict
from crdt.classes import define, field
from crdt.hlc import milliseconds

__all__ = ["Validator"]

_COUNTS = (Verdict.COUNTS, Reason.COUNTS)


@define(eq=False)
class Validator:
    """Decides whether a stored entry is valid, given the grants, revocations and forks."""

    mesh_id: bytes
    links: Links
    pins: Pins = field(factory=Pins)
    lanes: dict[LaneKey, Lane] = field(factory=dict)
    #: The selected branch of each forked lane, by the rank being validated. During revalidation,
    #: higher ranks have not been validated yet.
    choices: dict[LaneKey, dict[int, BranchChoice]] = field(factory=dict)
    #: By forked authority lane and rank: the fork and branch used at the last validation.
    last_choices: dict[LaneKey, dict[int, tuple[int, BranchChoice]]] = field(factory=dict)
    ends: LaneEnds = field(init=False)
    cuts: Cuts = field(init=False)
    adoptions: Adoptions = field(init=False)
    rotation: Rotation = field(init=False)
    #: By leaf and lane: the last seq that the cuts on its chain allow.
    cutoffs: dict[tuple[bytes, int], int] = field(factory=dict)
    #: By audience: the number of valid grants.
    valid_grant_counts: dict[NodeKey, int] = field(factory=dict)
    #: By audience: a sorted cache of those grants.
    sorted_grants: dict[NodeKey, tuple[tuple[bytes, Authority], ...]] = field(factory=dict)
    #: By audience: the cached expiry of its longest-lasting member grant.
    member_expiry: dict[NodeKey, int] = field(factory=dict)
    #: Authors that gained access, or lost it, since the last call of `take_changed_authors`.
    gained: set[NodeKey] = field(factory=set)
    lost: set[NodeKey] = field(factory=set)
    #: How often an authority entry has been validated.
    judgements: int = field(default=0, eq=False)

    def __attrs_post_init__(self) -> None:
        self.ends = LaneEnds(self._is_dead, VOID_SUFFIX_MAX)
        self.cuts = Cuts(self.links)
        self.adoptions = Adoptions(self.links)
        self.rotation = Rotation(self.links)

    def introduced(self, author: NodeKey) -> bool:
        """Whether *author* is a root key or has a valid grant."""
        return author in self.valid_grant_counts or self.links.is_root(author)

    def take_changed_authors(self) -> tuple[set[NodeKey], set[NodeKey]]:
        """Return the authors that gained, and that lost, all access since the last call."""
        changed = self.gained, self.lost
        self.gained = set()
        self.lost = set()
        return changed

    def fork(self, key: LaneKey, lane: Lane) -> int | None:
        """Return the seq at which a lane forks; None if it does not, or ended earlier."""
        if lane.fork_seq is None:
            return None
        end = self.end(key, lane)
        return lane.fork_seq if end is None or lane.fork_seq <= end else None

    def end(self, key: LaneKey, lane: Lane) -> int | None:
        """Return the seq at which a data lane ended, or None. An authority lane has no such end."""
        return self.ends.of(key[0], lane) if key[1] == LANE_DATA else None

    def _is_dead(self, author: NodeKey, hlc: int, leaf: bytes, seq: int) -> bool:
        authority = self.granted(author, hlc, leaf)
        # Compare only the seq with the cut's tip. `_cutoff` checks whether that tip is stored, and
        # on which branch.
        is_dead = isinstance(authority, tuple) or self.cuts.is_beyond(authority, seq)
        is_dead = is_dead or self.rotation.is_beyond((author, LANE_DATA), seq)
        return is_dead and not any(self.adoptions.covering(author, seq))

    def granted(self, author: NodeKey, hlc: int, leaf: bytes) -> Authority | tuple[Verdict, Reason]:
        """Return what the grant *leaf* allows *author* at time *hlc*, or why it is invalid."""
        authority = self.links.authority_of(author, leaf)
        if isinstance(authority, Reason):
            return (Verdict.UNDECIDED if is_missing(authority) else Verdict.VOID), authority
        if leaf and not self.links.acts[leaf].counts:
            return Verdict.VOID, Reason.GRANT_VOID
        stamp_ms = milliseconds(hlc)
        if stamp_ms < authority.nbf_ms:
            return Verdict.VOID, Reason.NOT_YET_VALID
        return (Verdict.VOID, Reason.EXPIRED) if stamp_ms >= authority.exp_ms else authority

    def validate(self, header: Header, entry_id: bytes, lane: Lane) -> tuple[Verdict, Reason]:
        """Return whether a stored entry is valid, by its author's grant or by adoption, and why."""
        result = self.validate_own_authority(header, entry_id, lane)
        if result[0] is Verdict.COUNTS or not self.adopter(header, entry_id, lane):
            return result
        return Verdict.COUNTS, Reason.ADOPTED

    def adopter(self, header: Header, entry_id: bytes, lane: Lane) -> Authority | None:
        """Return the adopter's authority for a data entry that is otherwise invalid."""
        key = (header.author, header.lane)
        if not self.adoptions or header.lane != LANE_DATA or not self.requires(header, entry_id):
            return None
        for row in self.adoptions.covering(header.author, header.seq):
            if self._up_to((row.last, row.tip), key, lane, CHAIN_DEPTH_MAX) == row.last:
                return row.authority
        return None

    def validate_own_authority(
        self, header: Header, entry_id: bytes, lane: Lane
    ) -> tuple[Verdict, Reason]:
        """Validate an entry against its author's own grant, cuts and forks, ignoring adoptions."""
        if entry_id == self.mesh_id:
            return _COUNTS
        authority = self.granted(header.author, header.hlc, header.leaf)
        if isinstance(authority, tuple):
            return authority
        if (
            header.lane == LANE_AUTHORITY
            and (barred := authority.bars_authority_entries()) is not None
        ):
            return Verdict.VOID, barred
        key = (header.author, header.lane)
        cuts = self.cuts.of(authority)
        if cuts and header.seq > self._cutoff(cuts, authority, key, lane):
            return Verdict.VOID, Reason.REVOKED
        if self.rotation.is_beyond(key, header.seq):
            return Verdict.VOID, Reason.REVOKED
        fork_seq = self.fork(key, lane)
        if fork_seq is not None and header.seq >= fork_seq:
            choice = self.choice(key, lane, authority.rank)
            path = choice.path
            is_on = path is not None and lane.is_on(path, header.seq, entry_id)
            if not is_on or header.seq > choice.last_valid_seq(authority):
                return Verdict.VOID, Reason.FORKED
        elif (end := self.end(key, lane)) is not None and header.seq > end:
            return Verdict.VOID, Reason.LANE_ENDED
        return _COUNTS

    def _cutoff(
        self, cuts: Iterable[AuthorityEntry], authority: Authority, key: LaneKey, lane: Lane
    ) -> int:
        """Return the last position in a lane that is still valid under a revoked grant."""
        at = authority.leaf, key[1]
        if (cutoff := self.cutoffs.get(at)) is None:
            tips = (cut.tip(*key) for cut in cuts)
            seqs = (self._up_to(tip, key, lane, authority.rank) if tip else 0 for tip in tips)
            cutoff = self.cutoffs[at] = min(seqs)
        return cutoff

    def _up_to(self, tip: Tip, key: LaneKey, lane: Lane, rank: int) -> int:
        """
        Return the last seq that a lane shares with the branch that ends at *tip*.

        Entries on a losing branch, or past the lane's end, are ignored. Only some replicas store
        those, and all must get the same result.
        """
        seq, entry_id = tip
        fork_seq = self.fork(key, lane)
        if fork_seq is None or seq < fork_seq:
            end = self.end(key, lane) if fork_seq is None else None
            if end is not None and seq > end:
                return end
            if seq <= lane.floor:
                return seq
            # Until the tip is stored, its predecessors cannot be told from forgeries.
            return seq if seq <= len(lane) and lane.at(seq) == entry_id else 0
        path = self.choice(key, lane, rank).path
        is_on = path is not None and lane.is_on(path, seq, entry_id)
        return seq if is_on else fork_seq - 1

    def choice(self, key: LaneKey, lane: Lane, rank: int = CHAIN_DEPTH_MAX) -> BranchChoice:
        """Return a forked lane's selected branch, using only pins and grants below *rank*."""
        memo = self.choices.setdefault(key, {})
        selected = memo.get(rank)
        if selected is None and self.rotation.is_retired_root(key[0]):
            fork_seq = self.fork(key, lane)
            assert fork_seq is not None
            covers = partial(self._covers, key, lane)
            selected = memo[rank] = self.rotation.choice(key, lane, fork_seq, covers)
        if selected is None:
            issued = self.links.held_by(key[0])
            grants = [
                conferred for act, conferred in issued if act.counts and conferred.rank <= rank
            ]
            # The choice depends on *rank* only through these grants, so it is also cached under the
            # highest rank among them.
            last = max((g.rank for g in grants), default=-1)
            selected = memo.get(last)
            if selected is None:
                fork_seq = self.fork(key, lane)
                assert fork_seq is not None
                rows = self.pins.valid_after_fork(key, fork_seq)
                covers = partial(self._covers, key, lane)
                selected = memo[last] = choose(lane, rows, grants, covers)
            memo[rank] = selected
        return selected

    def forget(self, keys: Iterable[LaneKey]) -> None:
        """Drop the cached choice of branch for the forked lanes *keys*."""
        self.cutoffs.clear()
        for key in keys:
            self.choices.pop(key, None)

    def forget_beyond(self, key: LaneKey, rank: int) -> None:
        """
        Invalidate a fork's cached resolutions for ranks above *rank*.

        For an authority lane the resolutions up to *rank* are kept, because they depend only on
        lower ranks. Thousands of pins of one rank then share a single resolution for their own
        validation.
        """
        self.cutoffs.clear()
        memo = self.choices.get(key)
        if memo is None:
            return
        if key[1] == LANE_DATA:
            # Whether a data branch is within its limit depends on grants of every rank.
            del self.choices[key]
            return
        for at in [at for at in memo if at > rank]:
            del memo[at]

    def _covers(self, key: LaneKey, lane: Lane, path: Path) -> bool:
        return key[1] == LANE_AUTHORITY or self.ends.covers(key[0], lane, path)

    def revoked_grants(self, author: NodeKey) -> list[AuthorityEntry]:
        """Return the grants to *author* that have been revoked."""
        if not self.cuts:
            return []
        return [act for act, conferred in self.links.held_by(author) if self.cuts.of(conferred)]

    def index(self, act: AuthorityEntry, resolved: Iterable[AuthorityEntry]) -> None:
        """Index a new authority entry, and those whose missing grant it supplies."""
        self.cuts.add(act)
        self.adoptions.add(act)
        self.rotation.add(act)
        for each in resolved:
            self.adoptions.on_change(each)

    def completes_cutoff(self, entry: Entry, lane: Lane) -> bool:
        """
        Whether this entry completes its lane up to the tip of a cut, rotation or adoption.

        Earlier entries are checked against such a tip only through the hash chain from this one, so
        its arrival can make them valid.
        """
        if self.rotation.is_tip(entry.id):
            return True
        if not (self.cuts or self.adoptions):
            return False
        header = entry.header
        if self.adoptions.is_tip(entry.id) or any(
            self.cuts.binds(act) for act in self.pins.naming(entry.id)
        ):
            return True
        is_last = self.end((header.author, header.lane), lane) == header.seq
        return is_last and bool(self.adoptions or self.revoked_grants(header.author))

    # The required part of each lane.

    def pinned(self, key: LaneKey) -> Path | None:
        """Return the selected branch of a forked lane, or None."""
        lane = self.lanes.get(key)
        if lane is None or self.fork(key, lane) is None:
            return None
        return self.choice(key, lane).path

    def covered(self, key: LaneKey) -> tuple[int, bytes, tuple[bytes, ...]] | None:
        """Return the seq, id and fork evidence up to which a lane must be replicated, or None."""
        lane = self.lanes.get(key)
        if lane is None or lane.is_empty or not self.introduced(key[0]):
            return None
        fork_seq = self.fork(key, lane)
        if fork_seq is None:
            end = self.end(key, lane)
            seq = len(lane) if end is None else end
            return (seq, lane.at(seq), ()) if seq else None
        path = self.choice(key, lane).path
        if path is not None:
            return path.seq, path.id, lane.proof
        return fork_seq - 1, lane.at(fork_seq - 1), lane.proof

    def requires(self, header: Header, entry_id: bytes) -> bool:
        """Whether a stored entry is in the part of its lane that every replica must have."""
        key = (header.author, header.lane)
        lane = self.lanes[key]
        if not self.introduced(header.author):
            return False
        fork_seq = self.fork(key, lane)
        if fork_seq is not None and header.seq >= fork_seq:
            path = self.choice(key, lane).path
            return path is not None and lane.is_on(path, header.seq, entry_id)
        end = self.end(key, lane)
        return end is None or header.seq <= end

    def ended(self, key: LaneKey) -> int | None:
        """
        Return the seq at which a lane ended; None if it is open, or forked.

        In a forked lane, the limit on dead entries applies to each branch separately.
        """
        lane = self.lanes.get(key)
        return None if lane is None or self.fork(key, lane) is not None else self.end(key, lane)

    def awaits(self, key: LaneKey, seq: int, tip: bytes) -> bool:
        """Whether a pin selects this tip of a forked lane, but the entry is not stored yet."""
        lane = self.lanes.get(key)
        if lane is None or self.fork(key, lane) is None or lane.holds(seq, tip):
            return False
        if self.rotation.is_retired_root(key[0]):
            return self.rotation.tip(key) == (seq, tip)
        at = (key, seq, tip)
        pins = [p for p in self.pins.naming(tip) if p.counts and at in lanes_named(p.pin)]
        # Any peer can report a tip and anyone can pin one. Rule out pins without authority first,
        # so that they do not cause the scan of all grants below.
        if not any_binds(pins, self.links, key[0]):
            return False
        level = levels([conferred for act, conferred in self.links.held_by(key[0]) if act.counts])
        return any(level(pin) is not None for pin in pins)

    # Grants and pins.

    def grants_to(self, author: NodeKey) -> tuple[tuple[bytes, Authority], ...]:
        """Return the valid grants to *author*, by delegation depth and id. Cost: O(1) if cached."""
        cached = self.sorted_grants.get(author)
        if cached is None:
            grants = [
                (act, authority) for act, authority in self.links.held_by(author) if act.counts
            ]
            grants.sort(key=lambda pair: (pair[0].rank, pair[0].id))
            cached = tuple((act.id, authority) for act, authority in grants)
            if cached:
                # Anyone can create keys, so caching empty results would let the cache grow without
                # limit.
                self.sorted_grants[author] = cached
        return cached

    def member_until(self, author: NodeKey) -> int:
        """Return when the membership of *author* expires, in ms, or 0 if it has none."""
        cached = self.member_expiry.get(author)
        if cached is None:
            grants = self.grants_to(author)
            ends = (
                authority.exp_ms
                for _, authority in grants
                if authority.akind == MEMBER and authority.reads and not self.cuts.of(authority)
            )
            cached = max(ends, default=0)
            if grants:
                self.member_expiry[author] = cached
        return cached

    def validate_act(self, act: AuthorityEntry) -> bool:
        """Validate an authority entry, and return whether its validity changed."""
        self.judgements += 1
        was_valid = act.counts
        was = act.verdict
        if act.flaw is not None:
            act.verdict = Verdict.VOID
            act.reason = act.flaw
        else:
            lane = self.lanes[act.header.author, LANE_AUTHORITY]
            act.verdict, act.reason = self.validate(act.header, act.id, lane)
        if act.counts != was_valid and act.confers is not None:
            self._count(act.confers.audience, 1 if act.counts else -1)
        if act.counts != was_valid:
            self.adoptions.on_change(act)
            self.rotation.on_change(act)
        if self.cuts and self.cuts.on_change(act):
            self.cutoffs.clear()
            self.member_expiry.clear()
            self.sorted_grants.clear()
        return act.verdict is not was

    def _count(self, audience: NodeKey, delta: int) -> None:
        """Adjust the count of valid grants to a key, and note if that key gains or loses access."""
        was = self.introduced(audience)
        self.sorted_grants.pop(audience, None)
        self.member_expiry.pop(audience, None)
        if not (count := self.valid_grant_counts.pop(audience, 0) + delta):
            now = self.links.is_root(audience)
        else:
            self.valid_grant_counts[audience] = count
            now = True
        if was != now:
            gained, lost = (self.gained, self.lost) if now else (self.lost, self.gained)
            # A loss and a gain within one step cancel out.
            if audience in lost:
                lost.discard(audience)
            else:
                gained.add(audience)
