"""
Broadcast state of one link: what the peer has, and what is pushed or announced.

A link is eager or lazy per author, so the eager links for one author form a tree rooted at that
author. Receivers shape the tree: they prune links that deliver duplicates, and graft links that
announce missing entries.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.bounded import put_newest
from mesh.gossip.limits import (
    ANNOUNCED_MAX,
    HAVE_AUTHORS_MAX,
    HAVE_LINKS_MAX,
    HAVES_MAX,
    KNOWN_LANES_MAX,
    TREES_MAX,
)
from mesh.gossip.messages import Have, HaveItem

#: (author, lane)
Lane = tuple[NodeKey, int]


@frozen
class LinkPush:
    """
    One link's counters for `status`.

    `pushed` and `dropped` count entries; the others count the items of announcements, grafts and
    prunes.
    """

    link: int
    pushed: int
    #: Entries not pushed because the link was blocked. They are announced once it drains.
    dropped: int
    #: Lanes announced to the peer.
    announced: int = 0
    #: Lanes requested from the peer because they did not arrive.
    grafted: int = 0
    #: Authors that the peer was asked to stop pushing.
    pruned: int = 0


@define
class Announcements:
    """One link's queued announcements, and the short numbers that stand for their authors."""

    #: Lane → (seq, hops), the oldest first; at most ANNOUNCED_MAX.
    waiting: dict[Lane, tuple[int, int]] = field(factory=dict)
    #: Author → number; at most HAVE_AUTHORS_MAX.
    _numbers: dict[NodeKey, int] = field(factory=dict)

    def add(self, lane: Lane, seq: int, hops: int) -> None:
        put_newest(self.waiting, lane, (seq, hops), ANNOUNCED_MAX)

    def forget_numbers(self) -> None:
        """Renumber the authors: a message that assigned a number may have been dropped."""
        self._numbers.clear()

    def message_fields(
        self, lanes: list[tuple[Lane, tuple[int, int]]]
    ) -> tuple[int, tuple[NodeKey, ...], tuple[HaveItem, ...]]:
        """Return an announcement's fields: first new number, newly numbered keys, and items."""
        if len(self._numbers) + len(lanes) > HAVE_AUTHORS_MAX:
            # Reset only between messages: the peer reads a message's numbers before its lanes.
            self._numbers.clear()
        first = len(self._numbers)
        for (author, _), _ in lanes:
            self._numbers.setdefault(author, len(self._numbers))
        authors = tuple(self._numbers)[first:]
        items = [HaveItem(self._numbers[author], lane, *head) for (author, lane), head in lanes]
        items.sort(key=lambda item: (item.number, item.lane))
        return first if authors else 0, authors, tuple(items)


@define
class Link:
    """The broadcast state of one link."""

    peer: NodeKey = NodeKey(b"")
    ready: bool = False
    blocked: bool = False
    #: (author, lane) → a lower bound on the peer's seq, newest last; ≤ KNOWN_LANES_MAX.
    known: dict[Lane, int] = field(factory=dict)
    #: Author → whether its entries are pushed to the peer; ≤ TREES_MAX.
    eager: dict[NodeKey, bool] = field(factory=dict)
    #: The mode for all other authors. As in the paper, a new neighbour is eager.
    eager_by_default: bool = True
    #: Authors that the peer was asked not to push; ≤ TREES_MAX.
    refused: dict[NodeKey, None] = field(factory=dict)
    #: Consecutive pushes from the peer that relayed nothing new.
    duplicate_pushes: int = 0
    #: Consecutive grafts that the peer has not answered.
    unanswered: int = 0
    announcements: Announcements = field(factory=Announcements)
    #: Number → author, as assigned by the peer; ≤ HAVE_AUTHORS_MAX.
    authors_by_number: dict[int, NodeKey] = field(factory=dict)
    pushed: int = 0
    dropped: int = 0
    announced: int = 0
    grafted: int = 0
    pruned: int = 0

    def learn(self, author: NodeKey, lane: int, seq: int) -> None:
        """Record that the peer has a lane up to at least seq *seq*."""
        key = (author, lane)
        put_newest(self.known, key, max(seq, self.known.get(key, 0)), KNOWN_LANES_MAX)

    def lacks(self, author: NodeKey, lane: int, seq: int) -> bool:
        """Whether the peer may lack entry *seq* of a lane; it never lacks its own."""
        return author != self.peer and self.known.get((author, lane), 0) < seq

    def set_eager(self, author: NodeKey, *, to: bool) -> None:
        put_newest(self.eager, author, to, TREES_MAX)

    def prune(self, author: NodeKey) -> None:
        """Only announce an author's entries on this link."""
        put_newest(self.refused, author, None, TREES_MAX)
        self.set_eager(author, to=False)
        self.pruned += 1

    def graft(self, author: NodeKey) -> None:
        """Push an author's entries on this link."""
        self.refused.pop(author, None)
        self.set_eager(author, to=True)
        self.grafted += 1

    def status(self, link: int) -> LinkPush:
        return LinkPush(link, self.pushed, self.dropped, self.announced, self.grafted, self.pruned)


def haves(links: Mapping[int, Link], rotation: int) -> Iterator[tuple[int, Have]]:
    """
    Drain the queued announcements, yielding (link, message).

    Each lane is announced to only a few peers. *rotation* selects the link to start with, so that
    the same few are not always chosen.
    """
    order = sorted(
        link for link, state in links.items() if state.announcements.waiting and not state.blocked
    )
    start = rotation % len(order) if order else 0
    counts: dict[Lane, int] = {}
    for link in order[start:] + order[:start]:
        state = links[link]
        queued, state.announcements.waiting = state.announcements.waiting, {}
        # Skip entries that the peer has since announced or been pushed.
        unsent = [
            (lane, head)
            for lane, head in queued.items()
            if counts.get(lane, 0) < HAVE_LINKS_MAX and state.lacks(*lane, head[0])
        ]
        for lane, _ in unsent:
            counts[lane] = counts.get(lane, 0) + 1
        state.announced += len(unsent)
        for offset in range(0, len(unsent), HAVES_MAX):
            yield (
                link,
                Have(*state.announcements.message_fields(unsent[offset : offset + HAVES_MAX])),
            )
