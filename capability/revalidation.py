"""
Incremental revalidation of entries after a fork's selected branch or a revocation changed.

Work proceeds by rank. At each rank, a fork is resolved by pins and grants of lower rank, and a
change affects only higher ranks. So each authority entry is validated once, after everything that
it depends on.

Source: docs/development/formats/log.md, rules 9 and 11. A property test in
    tests/capability/test_revalidation.py compares the result with a full validation in rank order.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heappop, heappush

from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.forks import BranchChoice, binds, lanes_named
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey
from capability.links import ROTATION_RANK, AuthorityEntry
from capability.validation import Validator
from crdt.classes import define, field

__all__ = ["Revalidation", "find_ends"]


@define
class Revalidation:
    """
    One revalidation pass, after a cut, a rotation or a new choice of branch.

    `Ledger` creates one per change and runs it once.
    """

    validator: Validator
    forked: Iterable[LaneKey]
    #: Grants whose verdict changed.
    leaves: set[bytes] = field(factory=set)
    #: Forked lanes whose pins or grants changed.
    touched: set[LaneKey] = field(factory=set)
    #: Authors whose cutoff was moved by a rotation.
    rotated: tuple[NodeKey, ...] = ()
    #: A heap of (rank, is an entry, entry id or lane); within a rank, forks come before entries.
    _due: list[tuple[int, bool, bytes | LaneKey]] = field(factory=list)
    _scheduled: set[tuple[int, bytes | LaneKey]] = field(factory=set)

    def run(self, keys: Iterable[LaneKey], acts: Iterable[AuthorityEntry]) -> None:
        """
        Revalidate the entries that depend on these forked lanes, and the entries *acts*.

        Also revalidates the entries under grants whose cuts have changed since the last pass. Cost:
        O(entries after a re-resolved fork + entries under those grants + their dependents).
        """
        self._apply_rotation()
        self._apply_revocations()
        for key in keys:
            self._touch(key, above=ROTATION_RANK - 1)
        for act in acts:
            self._push(act.rank, act.id)
        while self._due:
            rank, is_act, item = heappop(self._due)
            if not is_act:
                assert isinstance(item, tuple)
                for act in self._affected_entries(item, rank):
                    self._push(act.rank, act.id)
            else:
                assert isinstance(item, bytes)
                self._validate(self.validator.links.acts[item])

    def _push(self, rank: int, item: bytes | LaneKey) -> None:
        if (rank, item) not in self._scheduled:
            self._scheduled.add((rank, item))
            heappush(self._due, (rank, isinstance(item, bytes), item))

    def _touch(self, key: LaneKey, *, above: int) -> None:
        """Schedule a forked lane's branch to be selected again for ranks above *above*."""
        self.touched.add(key)
        self.validator.forget_beyond(key, above)
        # How far a cut extends past a fork depends on the selected branch.
        for act in self.validator.revoked_grants(key[0]):
            if act.confers is not None and act.confers.rank > above:
                self._schedule_under(act)
        if key[1] == LANE_AUTHORITY and key in self.forked:
            for rank in self.validator.links.ranks_of(key[0]):
                if rank > above:
                    self._push(rank, key)

    def _validate(self, act: AuthorityEntry) -> None:
        was_valid = act.counts
        if self.validator.validate_act(act) and act.grant is not None:
            self.leaves.add(act.id)
        self._apply_rotation()
        self._apply_revocations()
        if act.counts == was_valid:
            return
        if act.confers is not None:
            for child in self.validator.links.issued_under(act.id):
                self._push(child.rank, child.id)
            for lane in (LANE_AUTHORITY, LANE_DATA):
                self._touch_if_forked((act.confers.audience, lane), act.rank)
        for key, _, _ in lanes_named(act.pin):
            if key in self.forked and binds(act, self.validator.links, key[0]):
                self._touch(key, above=act.rank)

    def _apply_rotation(self) -> None:
        """Schedule the root keys' entries for revalidation if the key rotation has changed."""
        validator = self.validator
        if not validator.rotation.take_changed():
            return
        self.rotated = tuple(sorted(validator.links.roots))
        self.leaves.add(b"")
        for child in validator.links.issued_under(b""):
            if child.under is not None:
                self._push(child.rank, child.id)
        for root in self.rotated:
            for grant in validator.links.granted_to(root):
                self._schedule_under(grant)
            for lane in (LANE_AUTHORITY, LANE_DATA):
                validator.forget(((root, lane),))
                self._touch_if_forked((root, lane), ROTATION_RANK)
            if (log := validator.lanes.get((root, LANE_DATA))) is not None:
                validator.ends.refresh(root, log, 1, log.height)

    def _apply_revocations(self) -> None:
        """Schedule the entries under grants whose cuts changed, and under their descendants."""
        acts = self.validator.links.acts
        queue = [acts[target] for target in sorted(self.validator.cuts.take_changed())]
        for act in queue:
            self._schedule_under(act)
            if act.confers is not None:
                self._touch_if_forked((act.confers.audience, LANE_DATA), act.rank)
            queue += [b for b in self.validator.links.issued_under(act.id) if b.confers is not None]

    def _schedule_under(self, grant: AuthorityEntry) -> None:
        """Schedule every entry that cites this grant."""
        self.leaves.add(grant.id)
        for child in self.validator.links.issued_under(grant.id):
            self._push(child.rank, child.id)

    def _touch_if_forked(self, key: LaneKey, rank: int) -> None:
        if key in self.forked:
            self._touch(key, above=rank)

    def _affected_entries(self, key: LaneKey, rank: int) -> Iterator[AuthorityEntry]:
        """Yield the entries of this rank after the fork whose validity may have changed."""
        validator = self.validator
        lane = validator.lanes[key]
        fork_seq = lane.fork_seq
        assert fork_seq is not None, "only forked lanes are touched"
        new = validator.choice(key, lane, rank)
        known = validator.last_choices.setdefault(key, {})
        old_seq, old = known.get(rank, (0, None))
        known[rank] = fork_seq, new
        if old is None or old_seq != fork_seq or validator.rotation.is_retired_root(key[0]):
            ids: Iterable[bytes] = (entry_id for _, entry_id in lane.stored_from(fork_seq))
        else:
            ids = self._between(key, lane, old, new, rank)
        for entry_id in ids:
            act = validator.links.acts.get(entry_id)
            if act is not None and act.rank == rank:
                yield act

    def _between(
        self, key: LaneKey, lane: Lane, old: BranchChoice, new: BranchChoice, rank: int
    ) -> Iterator[bytes]:
        """Yield the entries that only the old or new branch validates. Cost: O(ids + branch)."""
        assert lane.fork_seq is not None
        common = _common(lane, old, new, lane.fork_seq - 1)
        low, high = common, 0
        for _, conferred in self.validator.links.held_by(key[0]):
            if conferred.rank == rank:
                reaches = old.last_valid_seq(conferred), new.last_valid_seq(conferred)
                low, high = min(low, *reaches), max(high, *reaches)
        low = max(low, lane.fork_seq - 1)
        for path in (old.path, new.path):
            if path is not None:
                yield from lane.along(path, low + 1, high)


def find_ends(
    validator: Validator, leaves: Iterable[bytes], settled: Iterable[LaneKey]
) -> dict[LaneKey, tuple[int, int]]:
    """
    Return the data lanes whose end moved because the validity of the grants *leaves* changed.

    Each lane maps to the lower and the higher of its old and new end; entries outside that range
    keep their verdict. A lane with adopted entries is also included if its adoptions changed, or if
    it is in *settled*, the lanes whose branch was selected again.
    """
    by_author: dict[NodeKey, dict[bytes, bool | None]] = {}
    for act in map(validator.links.acts.__getitem__, leaves):
        if act.confers is not None:
            is_valid = None if validator.cuts and act.counts else act.counts
            by_author.setdefault(act.confers.audience, {})[act.id] = is_valid
    moved = {}
    for author in sorted(by_author):
        lane = validator.lanes.get((author, LANE_DATA))
        old = validator.ends.cached_end(author)
        if lane is not None and validator.ends.on_grants_changed(author, lane, by_author[author]):
            both = [
                lane.height if e is None else e for e in (old, validator.ends.cached_end(author))
            ]
            moved[author, LANE_DATA] = min(both), max(both)
            validator.cutoffs.clear()
    for author, number in (*settled, *moved):
        if number == LANE_DATA:
            validator.adoptions.invalidate(author)
    for author in sorted(validator.adoptions.take_changed()):
        if (lane := validator.lanes.get((author, LANE_DATA))) is not None:
            low, high = validator.adoptions.span(author)
            validator.ends.refresh(author, lane, low + 1, high)
            validator.cutoffs.clear()
            # The lane may now end anywhere from the first adopted entry on.
            low = min(low, moved.get((author, LANE_DATA), (low, 0))[0])
            moved[author, LANE_DATA] = low, lane.height
    return moved


def _common(lane: Lane, old: BranchChoice, new: BranchChoice, child: int) -> int:
    """
    Return a seq up to which two branches of a forked lane agree.

    If neither is a prefix of the other, that is *child*, the last seq before the fork.
    """
    shorter = old.path
    longer = new.path
    if shorter is None or longer is None:
        return child
    if shorter.seq > longer.seq:
        shorter, longer = longer, shorter
    return shorter.seq if lane.is_on(longer, shorter.seq, shorter.id) else child
