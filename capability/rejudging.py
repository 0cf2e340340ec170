"""
Incremental revalidation of entries after a fork's selected branch or a revocation changed.

Work proceeds by rank. At each rank, a fork is resolved by pins and grants of lower rank, and a
change affects only higher ranks. So each authority entry is validated once, after everything that
it depends on.

Source: docs/internals/formats/log.md, rules 9 and 11. A property test in
    tests/capability/test_rejudging.py compares the result with a full validation in rank order.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heappop, heappush

from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.forks import Choice, binds, lanes_named
from capability.ids import NodeKey
from capability.judging import Judging
from capability.lane import Lane, LaneKey
from capability.links import ROTATION_RANK, Act
from crdt.classes import define, field

__all__ = ["Rejudgement", "find_ends"]


@define
class Rejudgement:
    """One revalidation pass. The ledger creates one per change and runs it once."""

    judging: Judging
    forked: Iterable[LaneKey]
    #: Grants whose verdict changed.
    leaves: set[bytes] = field(factory=set)
    #: Forked lanes whose pins or grants changed.
    touched: set[LaneKey] = field(factory=set)
    #: Authors whose cutoff was moved by a rotation.
    turned: tuple[NodeKey, ...] = ()
    #: A heap of (rank, is an entry, entry id or lane); within a rank, forks come before entries.
    _due: list[tuple[int, bool, bytes | LaneKey]] = field(factory=list)
    _known: set[tuple[int, bytes | LaneKey]] = field(factory=set)

    def run(self, keys: Iterable[LaneKey], acts: Iterable[Act]) -> None:
        """
        Revalidate the entries that depend on these forked logs, and the entries *acts*.

        Also revalidates the entries under grants whose cuts have changed since the last pass. Cost:
        O(entries after a re-resolved fork + entries under those grants + their dependents).
        """
        self._turn()
        self._recut()
        for key in keys:
            self._touch(key, above=ROTATION_RANK - 1)
        for act in acts:
            self._push(act.rank, act.id)
        while self._due:
            rank, is_act, what = heappop(self._due)
            if not is_act:
                assert isinstance(what, tuple)
                for act in self._resettled(what, rank):
                    self._push(act.rank, act.id)
            else:
                assert isinstance(what, bytes)
                self._judge(self.judging.links.acts[what])

    def _push(self, rank: int, what: bytes | LaneKey) -> None:
        if (rank, what) not in self._known:
            self._known.add((rank, what))
            heappush(self._due, (rank, isinstance(what, bytes), what))

    def _touch(self, key: LaneKey, *, above: int) -> None:
        """Schedule a forked log's branch to be selected again for longer grant chains."""
        self.touched.add(key)
        self.judging.forget_beyond(key, above)
        # How far a cut extends past a fork depends on the selected branch.
        for act in self.judging.cut_of(key[0]):
            if act.passes is not None and act.passes.rank > above:
                self._judge_under(act)
        if key[1] == LANE_AUTHORITY and key in self.forked:
            for rank in self.judging.links.ranks_of(key[0]):
                if rank > above:
                    self._push(rank, key)

    def _judge(self, act: Act) -> None:
        did = act.counts
        if self.judging.judge_act(act) and act.grant is not None:
            self.leaves.add(act.id)
        self._turn()
        self._recut()
        if act.counts == did:
            return
        if act.passes is not None:
            for below in self.judging.links.made_by(act.id):
                self._push(below.rank, below.id)
            for lane in (LANE_AUTHORITY, LANE_DATA):
                self._touch_if_forked((act.passes.audience, lane), act.rank)
        for key, _, _ in lanes_named(act.pin):
            if key in self.forked and binds(act, self.judging.links, key[0]):
                self._touch(key, above=act.rank)

    def _turn(self) -> None:
        """Revalidate all entries of the root keys if their replacement has changed."""
        judging = self.judging
        if not judging.rotation.taken():
            return
        self.turned = tuple(sorted(judging.links.roots))
        self.leaves.add(b"")
        for below in judging.links.made_by(b""):
            if below.under is not None:
                self._push(below.rank, below.id)
        for root in self.turned:
            for grant in judging.links.granted_to(root):
                self._judge_under(grant)
            for lane in (LANE_AUTHORITY, LANE_DATA):
                judging.forget(((root, lane),))
                self._touch_if_forked((root, lane), ROTATION_RANK)
            if (log := judging.lanes.get((root, LANE_DATA))) is not None:
                judging.ends.refresh(root, log, 1, log.height)

    def _recut(self) -> None:
        """Revalidate the entries under grants whose revocations changed, and their children."""
        acts = self.judging.links.acts
        queue = [acts[target] for target in sorted(self.judging.cuts.taken())]
        for act in queue:
            self._judge_under(act)
            if act.passes is not None:
                self._touch_if_forked((act.passes.audience, LANE_DATA), act.rank)
            queue += [b for b in self.judging.links.made_by(act.id) if b.passes is not None]

    def _judge_under(self, grant: Act) -> None:
        """Schedule every entry that cites this grant."""
        self.leaves.add(grant.id)
        for below in self.judging.links.made_by(grant.id):
            self._push(below.rank, below.id)

    def _touch_if_forked(self, key: LaneKey, rank: int) -> None:
        if key in self.forked:
            self._touch(key, above=rank)

    def _resettled(self, key: LaneKey, rank: int) -> Iterator[Act]:
        """Yield the entries of this rank after the fork whose validity may have changed."""
        judging = self.judging
        lane = judging.lanes[key]
        fork_seq = lane.fork_seq
        assert fork_seq is not None, "only forked lanes are touched"
        now = judging.choice(key, lane, rank)
        known = judging.stood.setdefault(key, {})
        was_seq, was = known.get(rank, (0, None))
        known[rank] = fork_seq, now
        if was is None or was_seq != fork_seq or judging.rotation.retires(key[0]):
            ids: Iterable[bytes] = (entry_id for _, entry_id in lane.held_from(fork_seq))
        else:
            ids = self._between(key, lane, was, now, rank)
        for entry_id in ids:
            act = judging.links.acts.get(entry_id)
            if act is not None and act.rank == rank:
                yield act

    def _between(
        self, key: LaneKey, lane: Lane, was: Choice, now: Choice, rank: int
    ) -> Iterator[bytes]:
        """Yield the entries that only the old or new branch validates. Cost: O(ids + branch)."""
        assert lane.fork_seq is not None
        common = _common(lane, was, now, lane.fork_seq - 1)
        low, high = common, 0
        for _, passes in self.judging.links.held_by(key[0]):
            if passes.rank == rank:
                reaches = was.reach(passes), now.reach(passes)
                low, high = min(low, *reaches), max(high, *reaches)
        low = max(low, lane.fork_seq - 1)
        for path in (was.path, now.path):
            if path is not None:
                yield from lane.along(path, low + 1, high)


def find_ends(
    judging: Judging, leaves: Iterable[bytes], settled: Iterable[LaneKey]
) -> dict[LaneKey, tuple[int, int]]:
    """
    Return the data logs whose last accepted entry moved because these grants changed.

    Each comes with the seqs of the earlier and the later end; entries outside that range keep their
    verdict. Also includes lanes with newly adopted entries, and lanes with adopted entries whose
    fork was *settled* again.
    """
    by_author: dict[NodeKey, dict[bytes, bool | None]] = {}
    for act in map(judging.links.acts.__getitem__, leaves):
        if act.passes is not None:
            counts = None if judging.cuts and act.counts else act.counts
            by_author.setdefault(act.passes.audience, {})[act.id] = counts
    found = {}
    for author in sorted(by_author):
        lane = judging.lanes.get((author, LANE_DATA))
        was = judging.ends.known(author)
        if lane is not None and judging.ends.settle(author, lane, by_author[author]):
            both = [lane.height if e is None else e for e in (was, judging.ends.known(author))]
            found[author, LANE_DATA] = min(both), max(both)
            judging.reaches.clear()
    for author, number in (*settled, *found):
        if number == LANE_DATA:
            judging.adoptions.touch(author)
    for author in sorted(judging.adoptions.taken()):
        if (lane := judging.lanes.get((author, LANE_DATA))) is not None:
            low, high = judging.adoptions.span(author)
            judging.ends.refresh(author, lane, low + 1, high)
            judging.reaches.clear()
            # The lane may now end anywhere from the first adopted entry on.
            low = min(low, found.get((author, LANE_DATA), (low, 0))[0])
            found[author, LANE_DATA] = low, lane.height
    return found


def _common(lane: Lane, was: Choice, now: Choice, below: int) -> int:
    """Return a seq up to which two branches of a forked log agree; at least *below*."""
    one, two = was.path, now.path
    if one is None or two is None:
        return below
    if one.seq > two.seq:
        one, two = two, one
    return one.seq if lane.is_on(two, one.seq, one.id) else below
