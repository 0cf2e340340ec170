"""
The ledger: which entries are chained, and which of them are valid.

A verdict is a pure function of the stored entries and fork proofs. The checks, in order:

1. The entry is chained.
2. Its leaf is a valid grant to its author, or is empty and the author is a root key.
3. Its timestamp is within the grant's validity period.
4. No revocation or seal of a link in its chain cuts it off (`capability.cuts`).
5. Its lane has not forked at or before it, or pins select its branch (`capability.forks`).
6. Its data lane has not ended before it (`capability.lane_ends`).

Each check uses only authority entries of lower rank, so the solution is unique and independent of
evaluation order.

A replica may store more than is *required*, which is the lanes of introduced authors up to
`covered`. Nothing beyond that is valid, so replicas may differ in how much of it they store.

Cost: O(1) for a data entry and O(chain) for a grant. A proof, pin or pinned tip that affects a
forked authority lane may revalidate every grant and pin, in O(n log n) for n of them. A forked data
lane causes no such work, because no grant depends on a data lane.

Source: docs/development/formats/log.md, rules 1, 2, 3, 7, 9 and 11.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from capability.authority import Authority
from capability.bodies import LIMIT_AUTHORITY_SEQ, LIMIT_VOID_SUFFIX, Genesis, Grant
from capability.entry import (
    KIND_GENESIS,
    KIND_GRANT,
    KIND_KEYS,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    Header,
    SignedHeader,
)
from capability.errors import FormError
from capability.forks import any_binds, lanes_named
from capability.ids import ZERO_ID, NodeKey
from capability.join_keys import JoinKeys
from capability.lane import BRANCH_ENTRIES_MAX, Lane, LaneKey, Path, Placement
from capability.limits import AUTHORITY_SEQ_MAX, VOID_SUFFIX_MAX
from capability.links import AUTHORITY_KINDS, AuthorityEntry, Links
from capability.permissions import ALL
from capability.pruning import Pruning
from capability.revalidation import Revalidation, find_ends
from capability.validation import Validator
from capability.verdict import Reason, Verdict
from crdt.classes import frozen

__all__ = ["Change", "Ledger"]


_COUNTS = (Verdict.COUNTS, Reason.COUNTS)


@frozen
class Change:
    """
    Which entries need revalidation after an entry or a proof of a fork was stored.

    All fields are sorted. The new entry, and the fact that its own lane grew, are not listed.

    - `leaves`: ids of grants; revalidate every entry written under one.
    - `lanes`: forked lanes; recompute their last valid entry, and revalidate from `fork_seq` on.
    - `ended`: data lanes whose end moved. The matching pair in `between` gives the affected seqs,
      excluding the first and including the second.
    - `introduced`, `dropped`: authors whose entries are now accepted, or no longer accepted.
    - `forked`: lanes for which a fork, or an earlier one, has just been proved.
    """

    leaves: tuple[bytes, ...] = ()
    lanes: tuple[LaneKey, ...] = ()
    introduced: tuple[NodeKey, ...] = ()
    forked: tuple[LaneKey, ...] = ()
    dropped: tuple[bytes, ...] = ()
    ended: tuple[LaneKey, ...] = ()
    between: tuple[tuple[int, int], ...] = ()

    def __bool__(self) -> bool:
        return self is not NOTHING and self != NOTHING


NOTHING = Change()


class Ledger:
    """Tracks all logs' headers, grants and revocations, and decides which entries are valid."""

    def __init__(
        self,
        mesh_id: bytes,
        *,
        branch_entries_max: int = BRANCH_ENTRIES_MAX,
        pruning: Pruning | None = None,
    ) -> None:
        self.mesh_id = mesh_id
        #: The latest pruning. The entries that it keeps must be added first, in its order.
        self.pruning = pruning
        self._branch_entries_max = branch_entries_max
        #: The maximum length of an authority lane, which the genesis can set.
        self.authority_seq_max = AUTHORITY_SEQ_MAX
        self._validator = validator = Validator(mesh_id, Links(mesh_id))
        #: All stored grants, pins and cuts. Read-only outside the ledger.
        self.links = validator.links
        self._pins = validator.pins
        self._lanes = validator.lanes
        # For each forked lane, the inputs to its resolution at the last validation.
        self._forked: dict[LaneKey, tuple[object, ...]] = {}
        self._members: tuple[NodeKey, ...] | None = None
        #: The keys entries in the order of their arrival, for `capability.epochs`.
        self.key_entries: list[Entry] = []

    # Stored entries.

    def place(self, header: Header, entry_id: bytes) -> Placement:
        """Return how a verified entry fits its author's log, without storing it. Cost: O(1)."""
        if header.kind == KIND_GENESIS:
            if entry_id != self.mesh_id or header.prev != ZERO_ID or header.seq != 1:
                return Placement.FOREIGN
            return Placement.NEXT if self.genesis is None else Placement.HELD
        place = self.continues(header, entry_id)
        if place is not Placement.HELD and not self.introduced(header.author):
            return Placement.UNINTRODUCED
        if place is Placement.NEXT or place is Placement.BRANCH:
            return Placement.FULL if self._is_beyond(header, place) else place
        if place is Placement.GAP and self.end(header.author, header.lane) is not None:
            return Placement.FULL
        return place

    def continues(self, header: Header, entry_id: bytes) -> Placement:
        """Return how an entry fits its lane by hash and timestamp, ignoring grants and limits."""
        lane = self._lanes.get((header.author, header.lane))
        return (self._new_lane((header.author, header.lane)) if lane is None else lane).place(
            header, entry_id
        )

    def _is_beyond(self, header: Header, place: Placement) -> bool:
        """Whether a lane is at its limit of authority entries, dead entries or forked entries."""
        if header.lane == LANE_AUTHORITY and header.seq > self.authority_seq_max:
            return True
        key = (header.author, header.lane)
        lane = self._lanes.get(key)
        if lane is None:
            return False
        if self._validator.fork(key, lane) is not None:
            path = self._validator.choice(key, lane).path
            return lane.count_off_path(path) >= self._branch_entries_max
        if place is Placement.BRANCH:
            return len(lane.branches) >= self._branch_entries_max
        end = self._validator.end(key, lane)
        return end is not None and header.seq > end

    def add(self, entry: Entry) -> Change:
        """
        Store a signed entry, and return which other entries need revalidation.

        The entry must extend or fork its lane: `continues` returned NEXT or BRANCH.

        Raises:
            FormError: The genesis is malformed. Nothing was changed.
        """
        if entry.header.kind == KIND_GENESIS:
            return self._add_genesis(entry)
        return self._add(entry)

    def add_proof(
        self, first: SignedHeader, second: SignedHeader, *, was_held: bool = False
    ) -> Change | None:
        """
        Store evidence that a lane has forked: two conflicting headers with verified signatures.

        Args:
            first: One header.
            second: The other header.
            was_held: The evidence was stored before a restart, so accept it even if its author has
                no valid grant at present.

        Returns:
            The entries to revalidate, or None if the fork was not recorded: the author has no valid
            grant, the preceding entry is missing (the evidence is then buffered, up to a limit), or
            the headers are not later than that entry.

        Raises:
            FormError: The headers are not at the same position of one lane.
        """
        low, high = sorted((first, second), key=lambda half: half.id)
        left, right = low.header, high.header
        key = (left.author, left.lane)
        is_same_position = key == (right.author, right.lane) and (left.seq, left.prev) == (
            right.seq,
            right.prev,
        )
        if low.id == high.id or not is_same_position:
            raise FormError(
                f"invalid fork proof: {low.id.hex()[:8]} and {high.id.hex()[:8]} are not two "
                "different entries at the same position of one log"
            )
        is_known = was_held or self.introduced(left.author)
        if KIND_GENESIS in (left.kind, right.kind) or not is_known:
            return None
        lane = self._lanes.setdefault(key, self._new_lane(key))
        before = lane.fork_seq, lane.proof
        if not lane.add_proof(low, high):
            return None
        return self._revalidate(key, before, resolved=[], named=False)

    def introduced(self, author: NodeKey) -> bool:
        """Whether *author* is a root key or has a valid grant, so its logs are replicated."""
        return self._validator.introduced(author)

    def lane(self, author: NodeKey, lane: int) -> Lane | None:
        """Return *author*'s authority lane (0) or data lane (1); None if the lane is empty."""
        stored = self._lanes.get((author, lane))
        return None if stored is None or stored.is_empty else stored

    def floor(self, key: LaneKey) -> int:
        """Return the seq up to which a lane is pruned, or 0."""
        return 0 if self.pruning is None else self.pruning.manifest.floor(*key)

    def lanes(self) -> tuple[LaneKey, ...]:
        """Return (author, lane number) of every non-empty lane, sorted."""
        return tuple(sorted(key for key, lane in self._lanes.items() if not lane.is_empty))

    # Validity.

    @property
    def genesis(self) -> Genesis | None:
        """The body of the genesis, or None until it is stored."""
        return self.links.genesis

    def validate(self, header: Header, entry_id: bytes) -> tuple[Verdict, Reason]:
        """Return whether a stored entry is valid, and why. Cost: O(1) unless its log forked."""
        lane = self._lanes.get((header.author, header.lane))
        if lane is None or not lane.holds(header.seq, entry_id):
            return Verdict.UNDECIDED, Reason.NOT_HELD
        act = self.links.acts.get(entry_id)
        if act is not None:
            return act.verdict, act.reason
        return self._validator.validate(header, entry_id, lane)

    def authority(self, leaf: bytes, author: NodeKey) -> Authority | None:
        """
        Return what *author* may do under *leaf*; None unless that is a valid grant to *author*.

        An empty *leaf* asks for the authority of a root key.
        """
        if not leaf:
            single = self.links.is_root(author) and not self.links.needs_quorum
            return self.links.root if single else None
        act = self.links.acts.get(leaf)
        if act is None or act.confers is None or not act.counts:
            return None
        return act.confers if act.confers.audience == author else None

    def adopter(self, header: Header, entry_id: bytes) -> Authority | None:
        """Return the adopter's authority; None if the entry is valid by itself or not adopted."""
        lane = self._lanes[header.author, header.lane]
        is_own = self._validator.validate_own_authority(header, entry_id, lane) == _COUNTS
        return None if is_own else self._validator.adopter(header, entry_id, lane)

    def grant(self, grant_id: bytes) -> Grant | None:
        """Return a stored grant, valid or not."""
        act = self.links.acts.get(grant_id)
        return act.grant if act is not None else None

    def grants_to(self, author: NodeKey) -> tuple[tuple[bytes, Authority], ...]:
        """Return the valid grants to *author*, sorted by delegation depth and then by id."""
        return self._validator.grants_to(author)

    def member_until(self, author: NodeKey) -> int:
        """
        Return when the last valid grant that lets *author* replicate expires, in ms, or 0.

        A root key needs no grant. Cost: O(1) until the valid grants change.
        """
        return self._validator.member_until(author)

    @property
    def authority_version(self) -> tuple[int, int, int]:
        """A value that changes whenever a grant or a root key may have gained or lost its force."""
        return self._validator.judgements, len(self.links.acts), len(self.links.roots)

    def grants_held(self, author: NodeKey) -> Sequence[AuthorityEntry]:
        """Return all grants to *author* in arrival order. Do not modify the result."""
        return self.links.granted_to(author)

    def members(self) -> tuple[NodeKey, ...]:
        """
        Return the sorted root keys and public keys of unrevoked members.

        The same object is returned until a grant may have changed; the next call costs O(grants).
        """
        if self._members is None:
            roots = filter(self.is_current_root, self.links.roots)
            self._members = tuple(sorted({*roots, *self._validator.cuts.members()}))
        return self._members

    def is_member(self, author: NodeKey) -> bool:
        """Whether *author* is one of `members`."""
        members = self.members()
        at = bisect_left(members, author)
        return at < len(members) and members[at] == author

    def is_current_root(self, author: NodeKey) -> bool:
        """Whether *author* is a root key that no rotation has replaced."""
        return self.authority(b"", author) is not None and not self.is_retired_root(author)

    def is_keeper(self, author: NodeKey) -> bool:
        """Whether *author* may prune: it founded the mesh, or leads it since a recovery."""
        if self.rotation is None:
            return self.is_current_root(author)
        recovery_key = self.rotation.header.author
        return any(
            self.links.acts[leaf].header.author == recovery_key
            and authority.perms == ALL
            and not self.cuts_of(leaf)
            for leaf, authority in self.grants_to(author)
        )

    def is_retired_root(self, author: NodeKey) -> bool:
        """Whether *author* is a root key retired by key rotation; its later writes are invalid."""
        return self._validator.rotation.is_retired_root(author)

    @property
    def rotation(self) -> AuthorityEntry | None:
        """The entry in which the recovery key replaced the root keys, if any."""
        return self._validator.rotation.act

    @property
    def has_cuts(self) -> bool:
        """Whether any revocation is stored, in force or not. Cost: O(1)."""
        return bool(self._validator.cuts)

    def cuts_of(self, leaf: bytes) -> tuple[AuthorityEntry, ...]:
        """Return the revocations in force on this grant or its ancestors. Cost: O(1)."""
        act = self.links.acts.get(leaf)
        return () if act is None or act.confers is None else self._validator.cuts.of(act.confers)

    def is_cut_off(self, grant: Authority, seq: int) -> bool:
        """Whether a revocation ends *grant* before the entry *seq* of its holder's data lane."""
        return self._validator.cuts.is_beyond(grant, seq)

    # The required part of each lane.

    def pinned(self, author: NodeKey, lane: int) -> Path | None:
        """Return the selected branch of a forked lane, or None."""
        return self._validator.pinned((author, lane))

    def covered(self, author: NodeKey, lane: int) -> tuple[int, bytes, tuple[bytes, ...]] | None:
        """
        Return the seq, id and fork evidence up to which a lane must be replicated, or None.

        Cost: O(1); O(pins) on the first call for a forked lane.
        """
        return self._validator.covered((author, lane))

    def requires(self, header: Header, entry_id: bytes) -> bool:
        """Whether a stored entry is in the part of its lane that every replica must have."""
        return self._validator.requires(header, entry_id)

    def end(self, author: NodeKey, lane: int) -> int | None:
        """
        Return the seq at which a lane ended; None if it is open, or forked.

        In a forked lane, the limit on dead entries applies to each branch separately.
        """
        return self._validator.ended((author, lane))

    def awaits(self, author: NodeKey, lane: int, seq: int, tip: bytes) -> bool:
        """Whether a pin selects this tip of a forked lane, but the entry is not stored yet."""
        return self._validator.awaits((author, lane), seq, tip)

    @property
    def join_keys(self) -> JoinKeys:
        """Queries about the keys in tickets and the members that joined with them."""
        return JoinKeys(self.links, self._pins, self._lanes)

    # Internal bookkeeping.

    def restore(self, author: NodeKey, lane: Lane, suspect: Sequence[int]) -> None:
        """Restore a data lane after all authority entries; only *suspect* seqs may be dead."""
        self._lanes[author, LANE_DATA] = lane
        self._validator.cutoffs.clear()
        self._validator.ends.restore(author, lane, suspect)

    def _new_lane(self, key: LaneKey) -> Lane:
        return Lane(self.mesh_id, self.floor(key))

    def _add_genesis(self, entry: Entry) -> Change:
        assert self.place(entry.header, entry.id) is Placement.NEXT
        genesis = self.links.begin(entry, self.mesh_id)
        self._members = None
        self.authority_seq_max = genesis.limit(LIMIT_AUTHORITY_SEQ, AUTHORITY_SEQ_MAX)
        self._validator.ends.dead_max = genesis.limit(LIMIT_VOID_SUFFIX, VOID_SUFFIX_MAX)
        lane = Lane.of_genesis(
            entry.id, entry.header.hlc, self.floor((entry.header.author, LANE_AUTHORITY))
        )
        self._lanes[entry.header.author, LANE_AUTHORITY] = lane
        return Change(introduced=genesis.roots)

    def _add(self, entry: Entry) -> Change:
        header = entry.header
        key = (header.author, header.lane)
        lane = self._lanes.get(key)
        if lane is None:
            lane = self._lanes[key] = self._new_lane(key)
        before = lane.fork_seq, lane.proof
        if header.seq <= lane.floor:
            lane.keep(header.seq, entry.id, header.hlc, header.leaf)
        else:
            place = lane.place(header, entry.id)
            assert place in (Placement.NEXT, Placement.BRANCH), f"{header.seq} is {place.name}"
            lane.add(header, entry.id)
        resolved: list[AuthorityEntry] = []
        if header.kind in AUTHORITY_KINDS:
            act, resolved = self.links.add(entry)
            self._pins.add(act)
            self._validator.index(act, resolved)
        elif header.kind == KIND_KEYS:
            self.key_entries.append(entry)
        is_cut = self._validator.completes_cutoff(entry, lane)
        if not resolved and lane.fork_seq is None and not is_cut:
            return NOTHING
        naming_pins = self._pins.naming(entry.id) if lane.fork_seq is not None else ()
        named = is_cut or (bool(naming_pins) and any_binds(naming_pins, self.links, header.author))
        return self._revalidate(key, before, resolved=resolved, named=named)

    def _revalidate(
        self,
        key: LaneKey,
        before: tuple[int | None, tuple[bytes, ...]],
        *,
        resolved: list[AuthorityEntry],
        named: bool,
    ) -> Change:
        """
        Update all cached validation results after the lane *key* gained an entry or a fork proof.

        No other method of the ledger revalidates entries.
        """
        self._members = None
        lane = self._lanes[key]
        is_new_fork = lane.fork_seq != before[0]
        leaves = {act.id for act in resolved if act.header.kind == KIND_GRANT}
        if is_new_fork:
            self._forked[key] = ()
            self._validator.forget((key,))
        for act in resolved:
            self._validator.validate_act(act)
        touched = {key} if is_new_fork or named else set()
        if self._forked:
            touched.update(*(self._forks_touched(act) for act in resolved))
        self._validator.forget(touched)
        settled = [at for at in touched if at[1] == LANE_AUTHORITY or self._validator.cuts]
        rotated: tuple[NodeKey, ...] = ()
        if settled or self._validator.cuts.changed or self._validator.rotation.has_changed:
            revalidation = Revalidation(self._validator, self._forked)
            revalidation.run(settled, resolved)
            leaves |= revalidation.leaves
            touched |= revalidation.touched
            rotated = revalidation.rotated
        ended = find_ends(self._validator, leaves - {b""}, touched)
        for key_of in ((root, LANE_DATA) for root in rotated):
            if key_of in self._lanes:
                ended[key_of] = 0, self._lanes[key_of].height
        ended_forks = {at for at in ended if at in self._forked}
        self._validator.forget(ended_forks)
        touched |= ended_forks
        leaves.update(act.id for at in ended for act in self._validator.revoked_grants(at[0]))
        touched &= self._forked.keys()
        lanes = {at for at in sorted(touched) if self._resolution_changed(at)}
        if lane.proof != before[1]:
            lanes.add(key)
        introduced, dropped = self._validator.take_changed_authors()
        return Change(
            leaves=tuple(sorted(leaves)),
            lanes=tuple(sorted(lanes)),
            introduced=tuple(sorted(introduced)),
            forked=(key,) if is_new_fork else (),
            dropped=tuple(sorted(dropped)),
            ended=tuple(ended),
            between=tuple(ended.values()),
        )

    def _forks_touched(self, act: AuthorityEntry) -> list[LaneKey]:
        """Return the forked lanes whose selected branch a revalidated entry may change."""
        if not act.counts:
            return []
        if act.confers is not None:
            lanes = [(act.confers.audience, number) for number in (LANE_AUTHORITY, LANE_DATA)]
            return [key for key in lanes if key in self._forked]
        named = [key for key, _, _ in lanes_named(act.pin) if key in self._forked]
        return [key for key in named if any_binds((act,), self.links, key[0])]

    def _resolution_changed(self, key: LaneKey) -> bool:
        """Whether a fork's seq, selected branch or confirming pins changed since the last call."""
        lane = self._lanes[key]
        fork_seq = self._validator.fork(key, lane)
        inputs: tuple[object, ...] = (None,)
        if fork_seq is not None:
            choice = self._validator.choice(key, lane)
            rows = tuple((row.pin.id, row.tip) for row in choice.statements)
            inputs = (fork_seq, rows, choice.path.id if choice.path is not None else b"")
        if inputs == self._forked[key]:
            return False
        self._forked[key] = inputs
        return True
