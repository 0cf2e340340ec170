"""
Witnesses: the entries that list another author's latest entry among their heads.

`mesh.replica.state.causality` omits heads that have enough witnesses. This is a cache: an entry
whose witnesses are not known here, as after a restart, is simply listed again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from capability.entry import Entry
from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.limits import PEERS_MAX

#: Witnesses, by different authors, that make a head redundant. One is not enough: if its author is
#: revoked or its log forks, some replicas never store it.
WITNESSES_MIN: Final = 2


@define
class Witnesses:
    """The first witnesses of the latest data entry of each author who wrote recently."""

    #: Author → the id of its latest entry, least recent first; at most `PEERS_MAX`.
    _latest: dict[NodeKey, bytes] = field(factory=dict)
    #: For each of those ids: a witness's author → its entry number; at most `WITNESSES_MIN`.
    _by_id: dict[bytes, dict[NodeKey, int]] = field(factory=dict)
    #: Those ids that have fewer than `WITNESSES_MIN`.
    _wanting: set[bytes] = field(factory=set)

    def add(self, n: int, entry: Entry, heads: Iterable[bytes]) -> None:
        """Record that data entry number *n* has arrived, and lists *heads*."""
        author = entry.header.author
        self._forget(author)
        for head in self._wanting.intersection(heads):
            witnesses = self._by_id[head]
            witnesses.setdefault(author, n)
            if len(witnesses) == WITNESSES_MIN:
                self._wanting.remove(head)
        self._wanting.add(entry.id)
        self._latest[author] = entry.id
        self._by_id[entry.id] = {}
        if len(self._latest) > PEERS_MAX:
            self._forget(next(iter(self._latest)))

    def of(self, entry_id: bytes) -> Collection[int]:
        """Return the numbers of an entry's known witnesses. All of them arrived after it."""
        return self._by_id.get(entry_id, {}).values()

    def _forget(self, author: NodeKey) -> None:
        if author in self._latest:
            del self._by_id[latest := self._latest.pop(author)]
            self._wanting.discard(latest)
