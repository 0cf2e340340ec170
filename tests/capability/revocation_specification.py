"""
The specification of revocation: which entries are valid, as a function of the set of entries alone.

Each author has one hash-chained log. An entry names the *chain* of links that authorizes it, from
the root's link to its author's. The length of that chain is the entry's *rank*, and only an entry
of a smaller rank can invalidate it, so the definition is well-founded.

- A link delegates permissions to an audience.
- A revocation ends a link. Its *cut* has a tip for each author, up to which that log stays valid.
- A pin chooses a branch of a forked log. From the fork on, only the pinned branch is valid.

This module shares no code with `capability`, and prefers plainness to speed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable
from enum import Enum, auto
from typing import Any

from attrs import frozen

WRITE, DELEGATE, REVOKE = 1, 2, 4
ALL = WRITE | DELEGATE | REVOKE

#: An entry's position in its log, and its id.
Tip = tuple[int, str]


class Kind(Enum):
    #: The body is the audience and its permissions.
    LINK = auto()
    #: The body is the link's id, and a tip by author.
    REVOCATION = auto()
    #: The body is a tip by author.
    PIN = auto()
    DATA = auto()


_NEEDED = {Kind.LINK: DELEGATE, Kind.REVOCATION: 0, Kind.PIN: REVOKE, Kind.DATA: WRITE}


@frozen(eq=False)
class Entry:
    id: str
    author: Hashable
    seq: int
    prev: str | None
    hlc: int
    chain: tuple[str, ...]
    kind: Kind
    body: Any

    @property
    def rank(self) -> int:
        return len(self.chain)


def valid_ids(entries: Iterable[Entry], root: Hashable) -> set[str]:
    history = _History(entries, root)
    return {entry.id for entry in history.rooted if history.is_valid(entry)}


class _History:
    def __init__(self, entries: Iterable[Entry], root: Hashable) -> None:
        self._root = root
        self._by_id = {entry.id: entry for entry in entries}
        #: The entries that are chained back to the start of their logs.
        self.rooted: set[Entry] = set()
        self._first_fork: dict[Hashable, int] = {}
        self._revocations: dict[str, list[Entry]] = defaultdict(list)
        self._pins: dict[Hashable, list[Entry]] = defaultdict(list)
        #: None while an entry is being judged.
        self._verdicts: dict[str, bool | None] = {}
        positions = set()
        for entry in sorted(self._by_id.values(), key=lambda it: it.seq):
            if not self._continues_a_log(entry):
                continue
            self.rooted.add(entry)
            if (entry.author, entry.seq) in positions:
                self._first_fork.setdefault(entry.author, entry.seq)
            positions.add((entry.author, entry.seq))
            if entry.kind is Kind.REVOCATION:
                link_id, _ = entry.body
                self._revocations[link_id].append(entry)
            if entry.kind is Kind.PIN:
                for author in entry.body:
                    self._pins[author].append(entry)

    def _continues_a_log(self, entry: Entry) -> bool:
        if entry.seq == 1 and entry.prev is None:
            return True
        before = self._by_id.get(entry.prev)
        return (
            before in self.rooted
            and before.author == entry.author
            and before.seq == entry.seq - 1
            and before.hlc < entry.hlc
        )

    def is_valid(self, entry: Entry) -> bool:
        if entry.id not in self._verdicts:
            self._verdicts[entry.id] = None
            self._verdicts[entry.id] = (
                entry in self.rooted
                and self._is_permitted(entry)
                and not self._is_revoked(entry)
                and not self._is_on_an_unpinned_branch(entry)
            )
        verdict = self._verdicts[entry.id]
        assert verdict is not None, "an entry's validity depends on itself"
        return verdict

    # -- authority ------------------------------------------------------------------------------

    def _permissions(self, entry: Entry) -> int | None:
        """Return what the entry's chain gives its author, or None if the chain is broken."""
        holder, permissions = self._root, ALL
        for depth, link_id in enumerate(entry.chain):
            link = self._by_id.get(link_id)
            if link is None or link.kind is not Kind.LINK:
                return None
            if link.author != holder or link.chain != entry.chain[:depth]:
                return None
            # A valid link's author may delegate, and has all that the link gives.
            if not self.is_valid(link):
                return None
            holder, permissions = link.body
        return permissions if holder == entry.author else None

    def _is_permitted(self, entry: Entry) -> bool:
        permissions = self._permissions(entry)
        needed = _NEEDED[entry.kind]
        if entry.kind is Kind.LINK:
            _, given = entry.body
            needed |= given
        return permissions is not None and permissions & needed == needed

    # -- revocation -----------------------------------------------------------------------------

    def _is_revoked(self, entry: Entry) -> bool:
        for link_id in entry.chain:
            for revocation in self._revocations[link_id]:
                if not self._is_effective(revocation, self._by_id[link_id]):
                    continue
                _, cut = revocation.body
                if entry.author not in cut or not self._leads_to(entry, cut[entry.author]):
                    return True
        return False

    def _is_effective(self, revocation: Entry, link: Entry) -> bool:
        """Its issuer and those above it in its chain may revoke a link; others need REVOKE."""
        if revocation.rank > link.rank or not self.is_valid(revocation):
            return False
        is_in_chain = revocation.chain == link.chain[: revocation.rank]
        return is_in_chain or bool(self._permissions(revocation) & REVOKE)

    def _leads_to(self, entry: Entry, tip: Tip) -> bool:
        """Whether *entry* is the entry at *tip*, or comes before it on the same branch."""
        seq, tip_id = tip
        later = self._by_id.get(tip_id)
        if later is None or later.seq != seq:
            return False
        while later is not None and later.seq > entry.seq:
            later = self._by_id.get(later.prev)
        return later is entry

    # -- forks ----------------------------------------------------------------------------------

    def _is_on_an_unpinned_branch(self, entry: Entry) -> bool:
        fork = self._first_fork.get(entry.author)
        if fork is None or entry.seq < fork:
            return False
        tip = self._pinned_tip(entry.author, fork, entry.rank)
        return tip is None or not self._leads_to(entry, tip)

    def _pinned_tip(self, author: Hashable, fork: int, rank: int) -> Tip | None:
        """The first pin below *rank* chooses the branch, and later pins can only extend it."""
        chosen = None
        for pin in sorted(self._pins[author], key=lambda it: (it.rank, it.id)):
            tip = pin.body[author]
            seq, tip_id = tip
            if pin.rank >= rank or not self.is_valid(pin) or seq < fork:
                continue
            pinned = self._by_id.get(tip_id)
            if pinned is None or pinned.author != author or pinned.seq != seq:
                continue
            if chosen is None or self._leads_to(self._by_id[chosen[1]], tip):
                chosen = tip
        return chosen
