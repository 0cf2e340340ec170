"""
Plumtree broadcast: new entries are pushed on eager links and announced on lazy ones.

The eager links for one author form a tree rooted at that author, so each node receives an entry
about once. Announcements route around breaks in the tree. Anti-entropy delivers whatever both miss
(a full send buffer, a peer far behind), so correctness never depends on broadcast.

In a large mesh, flooding each author's first entry to find its tree would cost several copies per
node. The author's heartbeats already follow a tree (`BeatTrees`), so its entries start on that
tree.

A peer's position is one number per lane. Lanes have no gaps, so a peer that has an entry also has,
or will request, its predecessors. An announcement therefore means "up to here", and a graft means
"from here on" and is answered from the log.

The engine drives it as follows:

- `opened` and `closed` with the link, and `ready` once the peer's report of this node's heads is
  accepted (no own entry may be sent earlier); `blocked` and `drained` as its send buffer fills and
  empties.
- `new_entries` for everything that the replica newly stores, and after a push also `pushed` with
  its outcome. `peer_has` when a peer reveals its position in other ways.
- `flush` at the end of each batch of inputs.
- `handle` for `Have`, `Graft` and `Prune`; `tick` at `deadline`.

Own entries are marked as sent before they reach `new_entries`, and so before they are announced. A
peer that prunes everything, never responds or announces falsely harms only itself: it gets only
announcements, is asked last and once per announcement, and is eventually ignored.

Source: Leitão, Pereira, Rodrigues, "Epidemic Broadcast Trees", SRDS 2007, algorithms 1 to 3,
    https://asc.di.fct.unl.pt/~jleitao/pdf/srds07-leitao.pdf

Differs: One tree per author instead of a shared one, which halves the hops when every node is a
    source, and is a star on a full mesh. A link that delivers nothing new is pruned for all future
    authors. The author's own link is kept and the relay is pruned. Grafts are answered from the
    log, not a cache. If no peer is expected to push, an announcer is asked at once. See
    docs/development/decisions.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey
from crdt.classes import statically_frozen
from mesh.core.bounded import put_newest
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.core.ports import ReplicaPort
from mesh.gossip.announcements import GraftRequest, MissingEntries
from mesh.gossip.bursts import Bursts
from mesh.gossip.limits import (
    DUPLICATE_PUSHES_MAX,
    ENTRIES_MAX,
    GRAFT_BYTES_MAX,
    GRAFTS_MAX,
    HAVE_DELAY_MS,
    HAVE_INTERVAL_MS,
    HOPS_MAX,
    KNOWN_LANES_MAX,
    OPTIMIZE_HOPS_MIN,
    PRUNES_MAX,
    PUSH_BYTES_MAX,
    TREES_MAX,
    UNANSWERED_MAX,
)
from mesh.gossip.messages import Graft, GraftItem, Have, Message, Prune, Push
from mesh.gossip.tree import Lane, Link, LinkPush, haves

__all__ = ["Broadcast", "LinkPush", "Position", "TreeMessage"]

TreeMessage = Have | Graft | Prune

#: author, lane, seq
type Position = tuple[NodeKey, int, int]


@statically_frozen
class _Origin:
    """The link on which an author's latest entry arrived, and its hop count."""

    link: int
    hops: int


class BeatTrees(Protocol):
    """The trees along which heartbeats are relayed (`mesh.swarm.relays`)."""

    def is_mesh_large(self) -> bool:
        """Whether heartbeats arrive from too many nodes for every pair to be linked."""

    def is_on_tree(self, link: int, author: NodeKey) -> bool | None:
        """Whether the heartbeats of *author* are relayed on *link*; None if they do not arrive."""


class Broadcast:
    """This node's Plumtree state machine."""

    __slots__ = (
        "_announce_ms",
        "_awaited",
        "_beat_trees",
        "_bursts",
        "_encode",
        "_links",
        "_next_round_ms",
        "_node",
        "_origins",
        "_replica",
        "_rotation",
    )

    def __init__(
        self,
        node: NodeKey,
        replica: ReplicaPort,
        encode: Callable[[Message], bytes],
        beat_trees: BeatTrees,
    ) -> None:
        self._node = node
        self._replica = replica
        self._encode = encode
        self._beat_trees = beat_trees
        # At most LINKS_MAX, enforced by membership.
        self._links: dict[int, Link] = {}
        # At most TREES_MAX.
        self._origins: dict[NodeKey, _Origin] = {}
        self._awaited = MissingEntries()
        self._bursts = Bursts()
        # When to send the queued announcements; None if there are none.
        self._announce_ms: int | None = None
        # In a large mesh, routine announcements (those of new data entries) wait until this time.
        self._next_round_ms = 0
        self._rotation = 0

    # Links

    def opened(self, link: int) -> None:
        self._links[link] = Link()

    def ready(self, link: int, peer: NodeKey) -> None:
        """Start broadcasting to a peer, registering its link if it is new."""
        state = self._links.setdefault(link, Link())
        state.peer = peer
        state.ready = True

    def closed(self, link: int) -> None:
        self._links.pop(link, None)
        self._awaited.closed(link)

    def blocked(self, link: int) -> None:
        """Stop pushing on a link with a full send buffer; announce instead once it drains."""
        if (state := self._links.get(link)) is not None:
            state.blocked = True
            state.announcements.forget_numbers()

    def drained(self, link: int, now: Now) -> None:
        if (state := self._links.get(link)) is not None:
            state.blocked = False
            if state.announcements.waiting:
                self._announce_soon(now)

    def peer_has(self, link: int, positions: Iterable[Position]) -> None:
        """Record how far the peer on connection *link* has received each of these authors' logs."""
        state = self._links.get(link)
        if state is not None:
            for author, lane, seq in positions:
                state.learn(author, lane, seq)

    # Entries

    def new_entries(
        self,
        entries: Sequence[Entry],
        source: int | None,
        now: Now,
        hops: int | None = None,
        received: Sequence[Position] = (),
    ) -> list[Effect]:
        """
        Push and announce newly stored entries.

        Args:
            entries: In the order stored, so that each lane ascends.
            source: The link that delivered them, or None for local entries.
            now: Both clocks.
            hops: The hop count of the push that delivered them, or None if it was not a push.
            received: The entries that *source* sent. The rest of *entries* were buffered here
                earlier, so they are announced to *source* too.
        """
        effects: list[Effect] = []
        positions = [position_of(entry) for entry in entries]
        next_hops = 0
        if source is not None:
            self.peer_has(source, received)
            hop_counts = (
                [self._hops_of(author) for author, _, _ in positions]
                if hops is None
                else [hops + 1]
            )
            next_hops = min(max(hop_counts, default=0), HOPS_MAX)
            effects += self._arrived(positions, source, hops)
        if hops is not None:
            self._bursts.note_pushed(len(entries), now.mono_ms)
        # The validity of other entries depends on a grant or revocation, so those never wait.
        is_held = (
            hops is not None
            and self.is_gathering(now)
            and all(lane == LANE_DATA for _, lane, _ in positions)
        )
        if entries and not is_held:
            effects += self.flush()
        # Most links lack the same entries, so most messages are encoded only once.
        encoded: dict[tuple[int, ...], list[bytes]] = {}
        for link, eager in self._push_or_announce(positions, source, next_hops, now):
            state = self._links[link]
            if is_held:
                self._bursts.hold(link, next_hops, (entries[i].encode() for i in eager))
            else:
                if eager not in encoded:
                    encoded[eager] = self._pushes([entries[i].encode() for i in eager], next_hops)
                effects += [Send(link, data) for data in encoded[eager]]
            state.pushed += len(eager)
            for i in eager:
                state.learn(*positions[i])
                state.set_eager(positions[i][0], to=True)
        return effects

    def is_gathering(self, now: Now) -> bool:
        """Whether this node takes pushed entries in, and relays them, in `bursts`."""
        return self._bursts.is_busy(now.mono_ms) and self._beat_trees.is_mesh_large()

    def flush(self) -> list[Effect]:
        """Relay the entries of a burst, in one push for each link and hop count."""
        return [
            Send(link, data)
            for (link, hops), entries in self._bursts.release().items()
            if link in self._links
            for data in self._pushes(entries, hops)
        ]

    def _pushes(self, entries: list[bytes], hops: int) -> list[bytes]:
        return [self._encode(Push(part, hops)) for part in batches(entries)]

    def _push_or_announce(
        self, positions: Sequence[Position], source: int | None, hops: int, now: Now
    ) -> list[tuple[int, tuple[int, ...]]]:
        """Select the entries to push on each link, and announce the others that its peer lacks."""
        pushes = []
        announced = set[int]()
        for link, state in sorted(self._links.items()):
            eager = []
            for i, (author, lane, seq) in enumerate(positions if state.ready else ()):
                if not state.lacks(author, lane, seq):
                    continue
                is_eager = state.eager.get(author)
                if is_eager is None:
                    # An author's own links start eager, regardless of the default for relays.
                    is_eager = source is None or self._starts_eager(link, author)
                if is_eager and not state.blocked and link != source:
                    eager.append(i)
                    continue
                state.announcements.add((author, lane), seq, hops)
                if state.blocked:
                    state.dropped += is_eager
                else:
                    announced.add(lane)
            if eager:
                pushes.append((link, tuple(eager)))
        if announced:
            # The validity of other entries depends on a grant or revocation, so its announcement
            # never waits for the next round.
            self._announce_soon(now, is_routine=announced == {LANE_DATA})
        return pushes

    def _starts_eager(self, link: int, author: NodeKey) -> bool:
        """Whether to relay an author's entries on a link that has no mode for that author yet."""
        is_on_tree = self._beat_trees.is_on_tree(link, author)
        if self._beat_trees.is_mesh_large() and is_on_tree is not None:
            return is_on_tree
        return self._links[link].eager_by_default

    def _hops_of(self, author: NodeKey) -> int:
        """Return the hop count to put on this author's entries when sending them to peers."""
        if author == self._node:
            return 0
        origin = self._origins.get(author)
        return 1 if origin is None else min(origin.hops + 1, HOPS_MAX)

    def _arrived(
        self, positions: Sequence[Position], source: int, hops: int | None
    ) -> list[Effect]:
        """Stop waiting for arrived entries, and graft an announcer that is several hops closer."""
        nearer: dict[NodeKey, GraftRequest] = {}
        for author, lane, seq in positions:
            nearest = self._awaited.arrived((author, lane), seq)
            if hops is None:
                continue
            put_newest(self._origins, author, _Origin(source, hops), TREES_MAX)
            if nearest is not None and hops - nearest[0] >= OPTIMIZE_HOPS_MIN:
                nearer[author] = GraftRequest(nearest[1], (author, lane), seq, nearest[0])
        if not nearer:
            return []
        # Graft only peers that have answered earlier grafts. Another peer might replace a working
        # link in the tree, and then push nothing.
        responsive = {link for link, state in self._links.items() if not state.unanswered} - {
            source
        }
        requests = [request for _, request in sorted(nearer.items()) if request.link in responsive]
        effects = self._graft(requests[:GRAFTS_MAX])
        return effects + self._prune(source, [request.lane[0] for request in requests[:GRAFTS_MAX]])

    def pushed(
        self, link: int, hops: int, stored: Sequence[Position], already_stored: Sequence[Position]
    ) -> list[Effect]:
        """
        Handle the outcome of a push, pruning a link that delivered duplicates.

        Args:
            link: The link that it arrived on.
            hops: Its hop count.
            stored: The newly stored entries.
            already_stored: The entries that were already here.
        """
        state = self._links.get(link)
        if state is None:
            return []
        self.peer_has(link, already_stored)
        new_authors = {author for author, _, _ in stored}
        relayed = new_authors - {state.peer}
        # A new entry that the peer relayed clears its count of unanswered grafts. A push of only
        # its own new entries reduces the count by one.
        state.unanswered = 0 if relayed else max(state.unanswered - bool(new_authors), 0)
        if relayed:
            state.duplicate_pushes = 0
        if not already_stored:
            return []
        rows = {
            (author, lane): self._replica.row(author, lane) for author, lane, _ in already_stored
        }
        # A buffered entry is not a duplicate, and forked lanes are left to anti-entropy.
        duplicates = {
            author
            for author, lane, seq in already_stored
            if seq <= rows[author, lane].seq and not rows[author, lane].proof
        } - new_authors
        if not relayed and duplicates - {state.peer}:
            state.duplicate_pushes += 1
        effects: list[Effect] = []
        to_prune = []
        for author in sorted(duplicates):
            redundant = self._link_to_prune(link, state.peer, author)
            if redundant == link:
                to_prune.append(author)
                continue
            put_newest(self._origins, author, _Origin(link, hops), TREES_MAX)
            if redundant is not None:
                effects += self._prune(redundant, [author])
        return effects + self._prune(
            link, to_prune, rest=state.duplicate_pushes >= DUPLICATE_PUSHES_MAX
        )

    def _link_to_prune(self, link: int, peer: NodeKey, author: NodeKey) -> int | None:
        """
        Choose which of two links to prune after a duplicate; None keeps both.

        The author's own link is kept in preference, and otherwise the one that delivered first.
        """
        origin = self._origins.get(author)
        first = self._links.get(origin.link) if origin is not None else None
        if origin is None or first is None or origin.link == link or author in first.refused:
            # No other link pushes this author's entries: either there is none, or the link that
            # delivered first has been pruned already.
            return None
        return origin.link if author == peer else link

    def _prune(self, link: int, authors: Sequence[NodeKey], *, rest: bool = False) -> list[Effect]:
        state = self._links.get(link)
        if state is None or not authors:
            return []
        for author in authors:
            state.prune(author)
        if state.blocked:
            return []
        parts = (authors[i : i + PRUNES_MAX] for i in range(0, len(authors), PRUNES_MAX))
        return [Send(link, self._encode(Prune(tuple(part), rest))) for part in parts]

    def _graft(self, requests: Sequence[GraftRequest]) -> list[Effect]:
        """Ask peers to push some authors' missing and future entries."""
        missed: dict[int, list[GraftItem]] = {}
        for request in requests:
            author, lane = request.lane
            missed.setdefault(request.link, []).append(GraftItem(author, lane, request.after))
            self._links[request.link].graft(author)
            put_newest(self._origins, author, _Origin(request.link, request.hops), TREES_MAX)
        return [Send(link, self._encode(Graft(tuple(missed[link])))) for link in sorted(missed)]

    # Messages

    def handle(self, link: int, message: TreeMessage, now: Now) -> list[Effect]:
        """Handle a broadcast control message. Those from unverified peers are ignored."""
        state = self._links.get(link)
        if state is None or not state.ready:
            return []
        match message:
            case Have():
                self._on_have(link, state, message, now)
                return []
            case Graft(missed):
                return self._on_graft(link, state, missed, now)
            case Prune(authors, rest):
                for author in authors:
                    state.set_eager(author, to=False)
                state.eager_by_default = state.eager_by_default and not rest
                return []

    def _on_have(self, link: int, state: Link, have: Have, now: Now) -> None:
        for number, author in enumerate(have.authors, have.first):
            state.authors_by_number[number] = author
        for item in have.held:
            announced_author = state.authors_by_number.get(item.number)
            if announced_author is None:
                # The message that assigned the number was dropped from a full send buffer.
                continue
            state.learn(announced_author, item.lane, item.seq)
            row = self._replica.row(announced_author, item.lane)
            is_missing = row.seq < item.seq and not row.proof
            if is_missing and state.unanswered < UNANSWERED_MAX:
                lane = (announced_author, item.lane)
                is_only_source = not state.unanswered and self._is_only_source(
                    link, announced_author
                )
                self._awaited.announced(
                    link, lane, item.seq, item.hops, now.mono_ms, immediate=is_only_source
                )

    def _is_only_source(self, link: int, author: NodeKey) -> bool:
        """Whether no other link is expected to push the author's entries."""
        origin = self._origins.get(author)
        if origin is None or origin.link == link or origin.link not in self._links:
            return True
        return author in self._links[origin.link].refused

    def _on_graft(
        self, link: int, state: Link, missed: Sequence[GraftItem], now: Now
    ) -> list[Effect]:
        """Push the peer's missing and future entries; announce those that exceed the budget."""
        effects: list[Effect] = []
        budget = GRAFT_BYTES_MAX
        for item in missed:
            author = item.author
            lane = item.lane
            after = item.after
            state.set_eager(author, to=True)
            # Anything that was sent beyond the position that the peer reports was lost.
            put_newest(state.known, (author, lane), after, KNOWN_LANES_MAX)
            seq = self._replica.row(author, lane).seq
            entries: Sequence[bytes] = ()
            hops = self._hops_of(author)
            if after < seq and budget > 0 and not state.blocked:
                entries = self._replica.read_range(author, lane, after + 1, seq, budget)
            effects += [Send(link, self._encode(Push(part, hops))) for part in batches(entries)]
            budget -= sum(map(len, entries))
            state.pushed += len(entries)
            state.learn(author, lane, after + len(entries))
            if after + len(entries) < seq:
                state.announcements.add((author, lane), seq, hops)
                self._announce_soon(now)
        return effects

    # Time

    @property
    def deadline(self) -> int | None:
        """When `tick` must next run for a broadcast timer, in monotonic ms; None when idle."""
        deadlines = (self._announce_ms, self._awaited.deadline)
        return min([due for due in deadlines if due is not None], default=None)

    def _announce_soon(self, now: Now, *, is_routine: bool = False) -> None:
        due_ms = now.mono_ms + HAVE_DELAY_MS
        if is_routine and self._beat_trees.is_mesh_large():
            due_ms = max(due_ms, self._next_round_ms)
        if self._announce_ms is None or due_ms < self._announce_ms:
            self._announce_ms = due_ms

    def tick(self, now: Now) -> list[Effect]:
        """Send queued announcements of new entries, and request those overdue from peers."""
        effects: list[Effect] = []
        if self._announce_ms is not None and self._announce_ms <= now.mono_ms:
            self._announce_ms = None
            self._next_round_ms = now.mono_ms + HAVE_INTERVAL_MS
            self._rotation += 1
            effects += [
                Send(link, self._encode(have)) for link, have in haves(self._links, self._rotation)
            ]
        due_ms = self._awaited.deadline
        if due_ms is not None and due_ms <= now.mono_ms:
            requests, unresponsive = self._awaited.due(now.mono_ms, self._stored_seq, self._rank)
            for link in unresponsive:
                # With a full send buffer, the request may not have been sent.
                self._links[link].unanswered += not self._links[link].blocked
            effects += self._graft(requests)
        return effects

    def _stored_seq(self, lane: Lane) -> int:
        return self._replica.row(*lane).seq

    def _rank(self, link: int) -> tuple[bool, int]:
        state = self._links[link]
        return state.blocked, state.unanswered

    def status(self) -> tuple[LinkPush, ...]:
        """Return the broadcast counters of each link, ordered by link id."""
        return tuple(self._links[link].status(link) for link in sorted(self._links))


def position_of(entry: Entry) -> Position:
    return entry.header.author, entry.header.lane, entry.header.seq


def batches(items: Sequence[bytes]) -> Iterable[tuple[bytes, ...]]:
    """Split *items*, in order, into batches that each fit one message."""
    batch: list[bytes] = []
    size = 0
    for item in items:
        # Each entry has at most five bytes of framing.
        cost = len(item) + 5
        if batch and (size + cost > PUSH_BYTES_MAX or len(batch) == ENTRIES_MAX):
            yield tuple(batch)
            batch = []
            size = 0
        batch.append(item)
        size += cost
    if batch:
        yield tuple(batch)
