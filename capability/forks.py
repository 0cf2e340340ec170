"""
Fork resolution: how pins select one branch of a forked lane.

A pin is *effective* on an entry if the pin is valid, has a lower rank, and its author issued a link
of the entry's chain or holds REVOKE over its scopes.

One branch is selected for all of the author's grants. Take the pins that are effective on any of
those grants and name a stored tip at or after the fork, and sort them by (level, rank, id). The
first selects the branch. Each later pin that extends the selected tip advances it, and the others
are skipped. A pin's *level* is the lowest rank of the entries on which it is effective. On the
selected branch, an entry is valid up to the furthest tip named by a pin that is effective on that
entry.

The rule is well founded: a pin of level r, and the grants that give it this level, depend only on
ranks below r, and no pin of a higher level can undo their selection. Selecting one branch for all
grants lets a single frontier row describe the lane. With a branch per grant, two pins could
validate two branches, and the row would cover only one. A pin has no effect until the entry that it
names is stored.

Source: docs/development/formats/log.md, rule 9.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import chain

from capability.authority import Authority, covers
from capability.bodies import Pin
from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey, Path
from capability.links import AuthorityEntry, Links, note_above
from capability.permissions import REVOKE
from crdt.classes import define, field, frozen

__all__ = [
    "BranchChoice",
    "Pins",
    "Statement",
    "any_binds",
    "binds",
    "choose",
    "is_above",
    "is_covered",
    "is_effective",
    "lanes_named",
    "levels",
]


@frozen(eq=False)
class Statement:
    """One pin's confirmation that a lane has the entry *tip* at *seq*."""

    pin: AuthorityEntry
    seq: int
    tip: bytes


class Pins:
    """The index of pins, by the lanes that they confirm."""

    __slots__ = ("_rows", "_tips")

    def __init__(self) -> None:
        # By lane, and then by the pin's author. Anyone can sign a pin for any lane, so finding one
        # author's pins must not require a scan of all the others.
        self._rows: dict[LaneKey, dict[bytes, list[Statement]]] = {}
        self._tips: dict[bytes, list[AuthorityEntry]] = {}

    def add(self, act: AuthorityEntry) -> None:
        """Index the tips that a pin confirms. Cost: O(tips)."""
        for key, seq, tip in lanes_named(act.pin):
            statements = self._rows.setdefault(key, {}).setdefault(act.header.author, [])
            statements.append(Statement(act, seq, tip))
            self._tips.setdefault(tip, []).append(act)

    def naming(self, entry_id: bytes) -> Sequence[AuthorityEntry]:
        """Return the pins, valid or not, that confirm this entry as the head of its log."""
        return self._tips.get(entry_id, ())

    def of(self, key: LaneKey) -> Iterable[Statement]:
        """Return all confirmations of a lane's tip, valid or not."""
        return chain.from_iterable(self._rows.get(key, {}).values())

    def by(self, author: NodeKey, key: LaneKey) -> Sequence[Statement]:
        """
        Return the confirmations of the lane *key* in the pins that *author* has signed.

        Cost: O(1).
        """
        return self._rows.get(key, {}).get(author, ())

    def valid_after_fork(self, key: LaneKey, fork_seq: int) -> list[Statement]:
        """Return what valid pins confirm from *fork_seq* on, even if the tip is not stored."""
        return [row for row in self.of(key) if row.seq >= fork_seq and row.pin.counts]


def lanes_named(pin: Pin | None) -> list[tuple[LaneKey, int, bytes]]:
    """Return (lane, seq, entry id) for each tip that a pin confirms."""
    tips = []
    for row in pin.rows if pin is not None else ():
        for lane, tip in ((LANE_AUTHORITY, row.auth), (LANE_DATA, row.data)):
            if tip is not None:
                tips.append(((row.author, lane), *tip))
    return tips


def is_effective(pin: AuthorityEntry, target: Authority) -> bool:
    """Whether a pin's author may resolve forks for entries written under the grant *target*."""
    return pin.under is not None and is_above(pin.under, target)


def is_above(by: Authority, target: Authority) -> bool:
    """Whether *by* has a lower rank than *target*, and is its ancestor or has REVOKE over it."""
    if by.rank >= target.rank:
        return False
    if target.chain[: by.rank] == by.chain:
        return True
    return bool(by.perms & REVOKE) and covers(by, target)


def binds(pin: AuthorityEntry, links: Links, author: NodeKey) -> bool:
    """Whether a pin's author outranks some grant to *author*, and so can resolve its forks."""
    if pin.under is None:
        return False
    # Anyone can sign grants to a key, so avoid scanning them for each pin.
    if pin.under.leaf in links.above(author):
        return True
    return _has_revoke(pin) and any(is_effective(pin, grant) for _, grant in links.held_by(author))


def any_binds(pins: Iterable[AuthorityEntry], links: Links, author: NodeKey) -> bool:
    """
    Whether any of *pins* can select a branch of *author*'s forked log.

    Anyone can sign a pin, so ineffective pins must not trigger a full revalidation.
    """
    # A pin's effect depends only on the grant under which it was issued.
    return any(
        binds(pin, links, author)
        for pin in {pin.header.leaf: pin for pin in pins if pin.counts}.values()
    )


@define
class BranchChoice:
    """The resolution of a forked log: the selected branch and the pins that confirm it."""

    path: Path | None = None
    #: Statements that name a tip on the path.
    statements: list[Statement] = field(factory=list)
    #: The seq up to which the path is valid under every grant.
    least: int = 0
    _last_valid: dict[bytes, int] = field(factory=dict)
    #: By the grant under which a pin was issued: the statement with the furthest tip.
    #: `_with_revoke` lists those of these statements whose grant has REVOKE.
    _furthest: dict[bytes, Statement] | None = None
    _with_revoke: list[Statement] = field(factory=list)

    def last_valid_seq(self, authority: Authority) -> int:
        """
        Return the last valid seq on the selected branch for entries under a grant, or 0.

        Cost: O(statements) on the first call, then O(chain + grants with REVOKE that issued pins).
        """
        last = self._last_valid.get(authority.leaf)
        if last is None:
            if self._furthest is None:
                self._furthest = {}
                for row in self.statements:
                    leaf = row.pin.header.leaf
                    if leaf not in self._furthest or row.seq > self._furthest[leaf].seq:
                        self._furthest[leaf] = row
                wide = self._furthest.values()
                self._with_revoke = [row for row in wide if _has_revoke(row.pin)]
            # The chain does not list root keys. They have REVOKE, so `_with_revoke` has their pins.
            above = (self._furthest.get(leaf) for leaf in authority.chain[:-1])
            rows = [row for row in (*above, *self._with_revoke) if row is not None]
            seqs = (row.seq for row in rows if is_effective(row.pin, authority))
            last = self._last_valid[authority.leaf] = max(seqs, default=self.least)
        return last


def _has_revoke(pin: AuthorityEntry) -> bool:
    return pin.under is not None and bool(pin.under.perms & REVOKE)


def levels(grants: Sequence[Authority]) -> Callable[[AuthorityEntry], int | None]:
    """
    Return a function that gives the lowest rank among *grants* that a pin affects, or None.

    A pin's effect depends on the grant under which it was issued, and both those grants and
    *grants* may number thousands. Cost: O(grants) once, and again for each scope and rank of pins
    issued with REVOKE.
    """
    above: dict[bytes, int] = {}
    for grant in grants:
        note_above(above, grant)
    within: dict[tuple[int, tuple[bytes, ...]], int | None] = {}

    def covered(by: Authority) -> int | None:
        at = by.rank, by.scopes
        if at not in within:
            ranks = (g.rank for g in grants if by.rank < g.rank and covers(by, g))
            within[at] = min(ranks, default=None)
        return within[at]

    def level(pin: AuthorityEntry) -> int | None:
        if pin.under is None:
            return None
        candidates = above.get(pin.under.leaf), covered(pin.under) if _has_revoke(pin) else None
        return min((rank for rank in candidates if rank is not None), default=None)

    return level


def choose(
    lane: Lane,
    rows: Iterable[Statement],
    grants: Sequence[Authority],
    covers: Callable[[Path], bool],
) -> BranchChoice:
    """
    Select the valid branch of an author's forked lane.

    Cost: O(pins + grants + their branches), plus O(grants) for each scope and rank of pins issued
    with REVOKE.

    Args:
        lane: The forked lane.
        rows: The result of `Pins.valid_after_fork` for it.
        grants: The valid grants to its author.
        covers: Whether the tip of a path is within the limit on dead entries.
    """
    level_by = levels(grants)
    ranked = []
    for row in rows:
        pin = row.pin
        level = level_by(pin)
        if level is not None and lane.holds(row.seq, row.tip):
            ranked.append((level, pin.rank, pin.id, row))
    ranked.sort(key=lambda item: item[:3])
    choice = BranchChoice()
    for *_, row in ranked:
        selected = choice.path
        if selected is not None and row.seq <= selected.seq:
            # This pin does not advance the selected tip. If its own tip is on the selected branch,
            # it still validates the entries on which it is effective.
            if lane.is_on(selected, row.seq, row.tip):
                choice.statements.append(row)
            continue
        path = lane.path(row.seq, row.tip)
        assert path is not None, "only held tips are ranked"
        extends = selected is None or lane.is_on(path, selected.seq, selected.id)
        if extends and covers(path):
            choice.path = path
            choice.statements.append(row)
    return choice


def is_covered(act: AuthorityEntry, lane: Lane, statements: Iterable[Statement]) -> bool:
    """Whether an authorized pin confirms this entry, or a later one on the same branch."""
    for statement in statements:
        if statement.seq < act.header.seq or not statement.pin.counts or act.under is None:
            continue
        path = lane.path(statement.seq, statement.tip)
        is_on_path = path is not None and lane.is_on(path, act.header.seq, act.id)
        if is_on_path and is_effective(statement.pin, act.under):
            return True
    return False
