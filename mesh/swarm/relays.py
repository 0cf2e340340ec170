"""
On which links a beat is passed on: for each author a tree, as the push has one for entries.

At first everybody passes every beat to all, and most of what comes is known already. So a node asks
whoever brings what it has to keep an author's beats to itself, and keeps the one link that was
first, or the author's own. When that link ends it asks another one that had them, and when a beat
does not come in time all; it is told at once what it has missed.

Source: Leitão, Pereira, Rodrigues, "Epidemic broadcast trees", SRDS 2007, §3.
Differs: Beats come anyway, so nothing is announced in between: who misses one asks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from capability.errors import FormError
from capability.form import Value, array, ascending, fixed, record
from capability.ids import NodeKey
from capability.keys import PUBLIC_BYTES
from crdt.classes import define, field, frozen
from mesh.core.limits import PEERS_MAX

#: What comes twice is gathered for this long, in ms: links are told of many at once. A guess.
GATHER_MS: Final = 1_000


@frozen
class Relay:
    """Whether the listener is to pass on these authors' beats on this link; ascending."""

    wanted: bool
    authors: tuple[NodeKey, ...]


@define
class Relays:
    """What one node has asked of its links, and they of it."""

    #: Link → authors whose beats its peer has from elsewhere; ≤ PEERS_MAX, the oldest first.
    spared: dict[int, dict[NodeKey, None]] = field(factory=dict)
    #: Author → the link that brings its beats; as many as were heard.
    source: dict[NodeKey, int] = field(factory=dict)
    #: Author → a link that could bring its beats as well; as many at most.
    spare: dict[NodeKey, int] = field(factory=dict)
    #: Link → authors whose beats it has brought after another; it is not told yet.
    _late: dict[int, set[NodeKey]] = field(factory=dict)
    _late_ms: int = 0
    #: Authors whose beats come on no link any more, and whom to ask: a link, or None for all.
    missing: dict[NodeKey, int | None] = field(factory=dict)

    def opened(self, link: int, peer: NodeKey) -> Relay | None:
        """What a new link need not bring, since it comes already."""
        has = sorted(author for author in self.source if author != peer)
        self.spare.update(dict.fromkeys(has, link))
        return Relay(wanted=False, authors=tuple(has)) if has else None

    def closed(self, link: int) -> None:
        """What came by it has to come by another."""
        self.spared.pop(link, None)
        self._late.pop(link, None)
        for author in [author for author, spare in self.spare.items() if spare == link]:
            del self.spare[author]
        for author in [author for author, source in self.source.items() if source == link]:
            if (spare := self.spare.pop(author, None)) is None:
                self.miss(author)
            else:
                self.source[author] = self.missing[author] = spare
        for author in [author for author, asked in self.missing.items() if asked == link]:
            self.missing[author] = None

    def miss(self, author: NodeKey) -> None:
        """Ask everybody for its beats, once until one comes."""
        if self.source.pop(author, None) is not None:
            self.missing[author] = None

    def came(self, link: int, author: NodeKey) -> None:
        """The first to bring a beat of *author*."""
        self.source[author] = link
        self.missing.pop(author, None)

    def came_again(self, link: int, author: NodeKey, *, is_own: bool, now_ms: int) -> None:
        """Another one brought it, too; *is_own*: the author itself."""
        source = self.source.get(author)
        if source is None and not is_own:
            # It was asked what it had heard last, and may wait for this node to hear more.
            return
        source = self.source.setdefault(author, link)
        if source == link:
            return
        if is_own:
            self.source[author], link = link, source
        if not self._late:
            self._late_ms = now_ms + GATHER_MS
        self._late.setdefault(link, set()).add(author)

    def forget(self, author: NodeKey) -> None:
        """Nothing more is remembered of it."""
        self.source.pop(author, None)
        self.spare.pop(author, None)
        self.missing.pop(author, None)

    def asked(self, link: int, relay: Relay) -> list[NodeKey]:
        """A peer asks; the authors of whom it lacks what was said meanwhile."""
        spared = self.spared.setdefault(link, {})
        if relay.wanted:
            missed = [author for author in relay.authors if author in spared]
            for author in missed:
                del spared[author]
            return missed
        for author in relay.authors:
            spared[author] = None
            if len(spared) > PEERS_MAX:
                del spared[next(iter(spared))]
        return []

    def spares(self, link: int, author: NodeKey) -> bool:
        """Whether the peer does not want to hear of *author* on this link."""
        return author in self.spared.get(link, ())

    @property
    def due_ms(self) -> int | None:
        """When `say` has something to say, in monotonic ms."""
        return 0 if self.missing else self._late_ms if self._late else None

    def say(self, links: Collection[int], now_ms: int) -> Iterator[tuple[int, Relay]]:
        """What is to be asked of which of the *links*; each once."""
        missing, self.missing = self.missing, {}
        for link in links if missing else ():
            named = sorted(author for author, whom in missing.items() if whom in {None, link})
            if named:
                yield link, Relay(wanted=True, authors=tuple(named))
        if not self._late or now_ms < self._late_ms:
            return
        late, self._late = self._late, {}
        for link, authors in late.items():
            # Whose source has gone meanwhile is wanted from all.
            named = sorted(author for author in authors if self.source.get(author, link) != link)
            if named:
                self.spare.update(dict.fromkeys(named, link))
                yield link, Relay(wanted=False, authors=tuple(named))


def read_relay(fields: tuple[Value, ...]) -> Relay:
    """Its fields as they stand on the wire. Raises FormError."""
    wanted, authors = record(fields, 2, "relay")
    if not isinstance(wanted, bool):
        raise FormError(f"relay: expected a flag, got {wanted!r:.80}")
    listed = array(authors, "authors", least=1, most=PEERS_MAX)
    read = tuple(NodeKey(fixed(author, PUBLIC_BYTES, "author")) for author in listed)
    ascending(read, "authors")
    return Relay(wanted, read)
