"""
Askers: the nodes that are known to ask an arbiter before they claim, and to answer as one.

A node becomes an asker when it first looks for work. Each node tells each peer, once, of the askers
that are alive. So a node hears only of askers that a question can reach.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.core.inputs import Now
from mesh.core.limits import PEERS_MAX
from mesh.swarm.arbiter_messages import Askers
from mesh.swarm.heartbeats import Beats

#: How long the list of live askers is used before it is made again, in ms.
_REVIEW_MS: Final = 500
#: After the live askers have changed, other nodes may see them differently for this long, in ms.
#: An estimate: `_REVIEW_MS`, and the longest wait for a claim from afar.
UNSETTLED_MS: Final = 2_000


@define
class KnownAskers:
    """One node's knowledge of the askers."""

    beats: Beats
    #: Whether this node is an asker.
    is_asker: bool = False
    #: The other askers that are alive, as of the last `review`.
    live: frozenset[NodeKey] = frozenset()
    #: The links whose peers pass questions on.
    capable: dict[int, NodeKey] = field(factory=dict)
    #: The askers that peers have named, the least recently named first. At most `PEERS_MAX`.
    _named: dict[NodeKey, None] = field(factory=dict)
    #: For each link, the askers that its peer has been told about.
    _told: dict[int, frozenset[NodeKey]] = field(factory=dict)
    _review_ms: int = 0
    _changed_ms: int = 0

    def join(self, now: Now) -> None:
        """Make this node an asker."""
        if not self.is_asker:
            self.is_asker = True
            self._changed_ms = now.mono_ms
            self._review_ms = 0

    def opened(self, link: int) -> None:
        self._told[link] = frozenset()
        self._review_ms = 0

    def closed(self, link: int) -> None:
        self._told.pop(link, None)
        self.capable.pop(link, None)

    def learn(self, link: int, message: Askers) -> None:
        if link not in self.beats.links:
            return
        self.capable[link] = self.beats.links[link]
        for node in message.nodes:
            if node not in self.live and node != self.beats.signer.public:
                self._review_ms = 0
            put_newest(self._named, node, None, PEERS_MAX)

    def is_settled(self, now: Now) -> bool:
        """Whether the other askers should by now see the same live askers as this node."""
        return now.mono_ms >= self._changed_ms + UNSETTLED_MS

    def review(self, now: Now) -> Iterator[tuple[int, Askers]]:
        """Update `live` if that is due, and yield what each link has not been told."""
        if now.mono_ms < self._review_ms or not (self._named or self.is_asker):
            return
        self._review_ms = now.mono_ms + _REVIEW_MS
        present = {*self.beats.alive(now), *self.beats.links.values()}
        live = frozenset(present.intersection(self._named))
        if live != self.live:
            self.live = live
            self._changed_ms = now.mono_ms
        known = live
        if self.is_asker:
            known = live | {self.beats.signer.public}
        # A peer is also told about the askers that it has named itself. That shows it that this
        # node forwards questions.
        for link, told in self._told.items():
            if news := known - told:
                yield link, Askers(tuple(sorted(news))[:PEERS_MAX])
            self._told[link] = known
