"""
Heartbeat relaying along one tree per author, like the broadcast of entries.

Initially every node relays every heartbeat on all links, so most arrivals are duplicates. A node
asks peers that deliver duplicates to stop relaying that author, and keeps the fastest link or the
author's own. If that link closes or a heartbeat is late, it asks all links, and is immediately sent
what it missed.

A small mesh links every pair, so all relays are equally near an author. There, a node prunes a new
link at once, and replaces a closed link with one fallback. In a large mesh these shortcuts would
deepen the trees with every change of links, and a fallback often depends on the node that asks it.

Source: Leitão, Pereira, Rodrigues, "Epidemic broadcast trees", SRDS 2007, §3.

Differs: Heartbeats are periodic, so no announcements are needed: a node that misses one asks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Annotated, Final

from capability.form import ascending
from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.bounded import drop_oldest
from mesh.core.limits import ALL_PAIRS_MAX, PEERS_MAX
from mesh.core.message_codec import Size

#: Duplicates are collected for this long, in ms, so that one message prunes many. An estimate.
GATHER_MS: Final = 1_000


@frozen
class Relay:
    """
    A request that a peer start or stop forwarding the heartbeats of the nodes *authors*.

    *wanted* is true to start. *authors* is sorted.
    """

    wanted: bool
    authors: Annotated[tuple[NodeKey, ...], Size(1, PEERS_MAX)]

    def check_form(self) -> None:
        ascending(self.authors, "authors")


@define
class Relays:
    """Tracks which link forwards each node's heartbeats, to avoid duplicates."""

    #: Link → authors whose heartbeats its peer gets elsewhere; ≤ PEERS_MAX, oldest first.
    pruned: dict[int, dict[NodeKey, None]] = field(factory=dict)
    #: Author → the link that delivers its heartbeats; one per node heard.
    source: dict[NodeKey, int] = field(factory=dict)
    #: Author → a fallback link for its heartbeats, used only in a small mesh.
    fallback: dict[NodeKey, int] = field(factory=dict)
    #: Link → authors whose heartbeats it duplicated, and that are not pruned yet.
    _duplicates: dict[int, set[NodeKey]] = field(factory=dict)
    _prune_ms: int = 0
    #: Authors with no source link, and the link to ask; None for all links.
    missing: dict[NodeKey, int | None] = field(factory=dict)

    def opened(self, link: int, peer: NodeKey) -> Relay | None:
        """In a small mesh, ask a new peer not to forward heartbeats that already arrive here."""
        if self.is_mesh_large():
            return None
        sourced = sorted(author for author in self.source if author != peer)
        self.fallback.update(dict.fromkeys(sourced, link))
        return Relay(wanted=False, authors=tuple(sourced)) if sourced else None

    def closed(self, link: int) -> None:
        """Pick other connections to supply the heartbeats that a closed connection delivered."""
        self.pruned.pop(link, None)
        self._duplicates.pop(link, None)
        if self.is_mesh_large():
            self.fallback.clear()
        for author in [author for author, fallback in self.fallback.items() if fallback == link]:
            del self.fallback[author]
        for author in [author for author, source in self.source.items() if source == link]:
            if (fallback := self.fallback.pop(author, None)) is None:
                self.miss(author)
            else:
                self.source[author] = self.missing[author] = fallback
        for author in [author for author, target in self.missing.items() if target == link]:
            self.missing[author] = None

    def miss(self, author: NodeKey) -> None:
        """Ask all links for an author's heartbeats, once until the next arrives."""
        if self.source.pop(author, None) is not None:
            self.missing[author] = None

    def on_first_arrival(self, link: int, author: NodeKey) -> None:
        """Record the connection that was first to deliver a new heartbeat of *author*."""
        self.source[author] = link
        self.missing.pop(author, None)

    def on_duplicate(self, link: int, author: NodeKey, *, is_own: bool, now_ms: int) -> None:
        """
        Record a duplicate heartbeat, to later ask its link to stop relaying.

        If it came directly from its author (*is_own*), the indirect link is stopped instead.
        """
        source = self.source.get(author)
        if source is None and not is_own:
            # It only answered a request for its latest, and may itself depend on this node.
            return
        source = self.source.setdefault(author, link)
        if source == link:
            return
        if is_own:
            self.source[author], link = link, source
        if not self._duplicates:
            self._prune_ms = now_ms + GATHER_MS
        self._duplicates.setdefault(link, set()).add(author)

    def forget(self, author: NodeKey) -> None:
        """Forget which links deliver the heartbeats of *author*."""
        self.source.pop(author, None)
        self.fallback.pop(author, None)
        self.missing.pop(author, None)

    def on_request(self, link: int, relay: Relay) -> list[NodeKey]:
        """Apply a peer's request. Return the authors whose latest heartbeat it may lack."""
        pruned = self.pruned.setdefault(link, {})
        if relay.wanted:
            missed = [author for author in relay.authors if author in pruned]
            for author in missed:
                del pruned[author]
            return missed
        for author in relay.authors:
            pruned[author] = None
            drop_oldest(pruned, PEERS_MAX)
        return []

    def is_pruned(self, link: int, author: NodeKey) -> bool:
        """Whether the peer on *link* has asked not to be sent the heartbeats of *author*."""
        return author in self.pruned.get(link, ())

    def is_mesh_large(self) -> bool:
        """Whether heartbeats arrive from too many nodes for every pair to be linked."""
        return len(self.source) + 1 > ALL_PAIRS_MAX

    def is_on_tree(self, link: int, author: NodeKey) -> bool | None:
        """Whether the heartbeats of *author* are relayed on *link*; None if they do not arrive."""
        return not self.is_pruned(link, author) if author in self.source else None

    @property
    def due_ms(self) -> int | None:
        """When the next request to start or stop forwarding heartbeats is due, in monotonic ms."""
        return 0 if self.missing else self._prune_ms if self._duplicates else None

    def take_requests(self, links: Collection[int], now_ms: int) -> Iterator[tuple[int, Relay]]:
        """Yield each due request once, with the link among *links* to send it on."""
        missing, self.missing = self.missing, {}
        for link in links if missing else ():
            selected = sorted(
                author for author, target in missing.items() if target in {None, link}
            )
            if selected:
                yield link, Relay(wanted=True, authors=tuple(selected))
        if not self._duplicates or now_ms < self._prune_ms:
            return
        duplicates, self._duplicates = self._duplicates, {}
        for link, authors in duplicates.items():
            # Authors that have since lost their source are wanted from every link.
            selected = sorted(author for author in authors if self.source.get(author, link) != link)
            if selected:
                self.fallback.update(dict.fromkeys(selected, link))
                yield link, Relay(wanted=False, authors=tuple(selected))
