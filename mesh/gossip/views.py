"""
Partial views: the choice of links in a mesh too large to link every pair.

Up to `ALL_PAIRS_MAX` nodes, every pair is linked. In a larger mesh:

- Within a region larger than that, a node keeps a few links, its *view*. It dials while it has
  fewer than `VIEW_MIN`, and drops links above `VIEW_MAX`. Smaller regions are linked densely, with
  `DENSE_MIN` to `LINKS_KEPT_MAX` links per node.
- Two regions are linked by a few pairs of nodes, the *gateways*. Rendezvous hashing over the live
  nodes gives every node the same pairs without coordination, and replaces a gateway that fails.
- No node keeps more than `LINKS_KEPT_MAX` links; see `surplus`.
- Unresponsive nodes are probed one at a time. Otherwise two sides of a partition that each have
  enough links would never reconnect.

Source: Leitão, Pereira, Rodrigues, "HyParView: a membership protocol for reliable gossip-based
    broadcast", DSN 2007, §4.

Differs: The passive view is the peer list of `Membership`. A full node sends a caller other
    addresses and disconnects it. Two watermarks replace the paper's priorities and random walks.
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.effects import Disconnect, Effect, Send
from mesh.core.inputs import Now
from mesh.core.limits import ADDRESSES_MAX, REDIAL_MS_MAX
from mesh.core.ports import Peer
from mesh.gossip.limits import (
    ALL_PAIRS_MAX,
    DENSE_MIN,
    FAR_SETTLE_MS,
    GATEWAY_LINKS_MAX,
    GATEWAYS,
    LINKS_KEPT_MAX,
    LOOK_MS,
    PEERS_TOLD_MAX,
    REGIONS_ALL_MAX,
    SHUFFLE_MS,
    VIEW_MAX,
    VIEW_MIN,
)
from mesh.gossip.membership import Membership
from mesh.gossip.messages import Message, Peers, Told
from mesh.gossip.pinned_links import is_needed
from mesh.gossip.targets import Target

#: How long the set of live nodes is cached, in ms. Many dials may need it at once.
PLACES_MS: Final = 1_000
NOT_NEEDED: Final = "not needed: there are links enough"


@frozen
class Held:
    """A link considered for eviction."""

    key: NodeKey
    region: str
    since_ms: int
    #: Whether the peer can do without it.
    may_end: bool
    #: The peer may know no other node, or redialled soon after being evicted.
    is_urgent: bool = False


@define
class Views:
    """The link selection policy for `Membership`, and the periodic exchange of addresses."""

    own: NodeKey
    region: str
    membership: Membership
    #: Returns the live nodes and their regions.
    alive: Callable[[Now], Mapping[NodeKey, str]]
    encode: Callable[[Message], bytes]
    random: Random
    #: Every live node sends a heartbeat within this time.
    beat_ms: int
    #: The hello feature bit of nodes that also select their links. Other nodes dial every peer, and
    #: would redial immediately.
    chooses: int
    links: dict[int, Held] = field(factory=dict)
    #: When to review the links, and when to send addresses next.
    look_ms: int = 0
    shuffle_ms: int = 0
    #: Whether the mesh was large enough for link selection at the last review.
    is_large: bool = False
    #: When an absent node was last probed.
    _sought_ms: int = -REDIAL_MS_MAX
    _heard: Mapping[NodeKey, str] = field(factory=dict)
    _heard_ms: int = -PLACES_MS

    hears: tuple[type, ...] = ()

    # -- whom to dial ---------------------------------------------------------------------------

    def choose(self, due: Sequence[Target], now: Now) -> list[Target]:
        """Return the due targets that are needed, and postpone the others."""
        places = self._places(now)
        if len(places) <= ALL_PAIRS_MAX and not self._may_be_many(now):
            return self._rest(due, due, places, now)
        # A postponed target may be needed early.
        orders = {target.order for target in due}
        resting = [
            target
            for target in self.membership.targets.values()
            if target.rests and target.idle and target.order not in orders
        ]
        due = [*due, *resting]
        wanted: list[Target] = []
        near: list[Target] = []
        away: list[Target] = []
        far: defaultdict[str, list[Target]] = defaultdict(list)
        for target in due:
            region = places.get(target.node)
            if (not target.node and target.named) or target.needed_ms > now.mono_ms:
                wanted.append(target)
            elif region is None:
                away.append(target)
            elif region == self.region:
                near.append(target)
            else:
                far[region].append(target)
        self.random.shuffle(near)
        linked = Counter(map(places.get, self._linked()))
        if linked.total() >= VIEW_MIN:
            near = [target for target in near if not target.is_full(now.mono_ms)]
        if self._is_large(places):
            lacking = VIEW_MIN - linked[self.region]
        else:
            lacking = DENSE_MIN - linked.total()
        wanted += near[: max(0, lacking)]
        for region, targets in sorted(far.items()):
            wanted += self._gateway(region, targets, places, now, has_link=linked[region] > 0)
        if away:
            wanted += self._sought(away, now)
        return self._rest(due, wanted, places, now)

    def _may_be_many(self, now: Now) -> bool:
        """Whether the mesh may be large, with some heartbeats not received yet."""
        has_few = len(self._linked()) < DENSE_MIN
        if has_few and len(self.membership.targets) <= ALL_PAIRS_MAX:
            return False
        return all(held.since_ms + self.beat_ms > now.mono_ms for held in self.links.values())

    def _sought(self, away: Sequence[Target], now: Now) -> list[Target]:
        """Choose absent nodes to probe: many while links are few, otherwise one at a time."""
        count = VIEW_MIN - len(self._linked())
        if count <= 0 and now.mono_ms >= self._sought_ms + REDIAL_MS_MAX:
            self._sought_ms, count = now.mono_ms, 1
        # Fewest failures first, so that every node gets a turn.
        ranked = sorted((target.failures, self.random.random(), target.order) for target in away)
        chosen = {order for _, _, order in ranked[: max(count, 0)]}
        return [target for target in away if target.order in chosen]

    def _rest(
        self,
        due: Iterable[Target],
        wanted: Sequence[Target],
        places: Mapping[NodeKey, str],
        now: Now,
    ) -> list[Target]:
        orders = {target.order for target in wanted}
        for target in due:
            target.rests = target.order not in orders
            target.is_spare = target.rests and target.node in places
            if target.rests:
                # Postpone them all to the same time, so that an idle node wakes rarely.
                target.next_ms = max(self.look_ms, now.mono_ms + LOOK_MS // 2)
        return list(wanted)

    def _linked(self) -> list[NodeKey]:
        """Return the peers that are linked or about to be."""
        targets = self.membership.targets.values()
        return [t.node for t in targets if t.link is not None or t.dialing is not None]

    def _places(self, now: Now) -> dict[NodeKey, str]:
        """Return the region of every live node, including this one."""
        linked = {held.key: held.region for held in self.links.values()}
        if now.mono_ms >= self._heard_ms + PLACES_MS:
            self._heard_ms, known = now.mono_ms, self.membership.targets
            # A node that fails to answer dials may be dead despite recent heartbeats.
            failing = {key for key, target in known.items() if target.failures and target.idle}
            alive = self.alive(now)
            self._heard = {key: alive[key] for key in alive if key not in failing}
        return {**self._heard, **linked, self.own: self.region}

    def _is_large(self, places: Mapping[NodeKey, str]) -> bool:
        return sum(region == self.region for region in places.values()) > ALL_PAIRS_MAX

    # -- gateways -------------------------------------------------------------------------------

    def _gateway(
        self,
        region: str,
        targets: Sequence[Target],
        places: Mapping[NodeKey, str],
        now: Now,
        *,
        has_link: bool,
    ) -> list[Target]:
        """Return the node to dial in another region, if this node is a gateway to it."""
        partners = gateways(self.own, self.region, region, places)
        free = [target for target in targets if not target.is_full(now.mono_ms)]
        right = [target for target in free if target.node in partners and not target.failures]
        if right or not partners or has_link:
            return right
        # The designated peer does not answer, or its address is unknown.
        rank = {one.order: (one.failures, _share(one.node, region)) for one in free}
        return [min(free, key=lambda target: rank[target.order])] if free else []

    def _is_needed(self, held: Held, places: Mapping[NodeKey, str]) -> bool:
        """Whether a link is within this region, or is one of those that connect two regions."""
        if held.region == self.region:
            return True
        ours = gateways(self.own, self.region, held.region, places)
        if held.key in ours or self.own in gateways(held.key, held.region, self.region, places):
            return True
        others = (other for other in self.links.values() if other.region == held.region)
        return bool(ours) and all(other is held for other in others)

    # -- links ----------------------------------------------------------------------------------

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        target = self.membership.targets.get(peer.key)
        self.links[link] = Held(
            peer.key,
            peer.region,
            now.mono_ms,
            may_end=bool(peer.features & self.chooses),
            is_urgent=peer.key not in self._places(now)
            or (target is not None and target.is_full(now.mono_ms)),
        )
        effects, places, links = self._tell(link, now), self._places(now), self._dispensable(now)
        if len(places) <= ALL_PAIRS_MAX or len(links) <= LINKS_KEPT_MAX:
            return effects
        needed = {other for other, held in links.items() if self._is_needed(held, places)}
        over = surplus(links, needed, here=self.region, now_ms=now.mono_ms)
        return effects + self._let_go(over)

    def _dispensable(self, now: Now) -> dict[int, Held]:
        """Return the connections that may be closed because neither side has asked to keep them."""
        return {
            link: held
            for link, held in self.links.items()
            if held.may_end and not is_needed(self.membership, held.key, now)
        }

    def _let_go(self, links: Iterable[int]) -> list[Effect]:
        for link in links:
            del self.links[link]
        return [Disconnect(link, NOT_NEEDED) for link in links]

    def closed(self, link: int) -> None:
        if self.links.pop(link, None) is not None:
            # Other targets may be needed now.
            for target in self.membership.targets.values():
                target.next_ms = 0 if target.rests else target.next_ms
            self.membership.moved()

    def handle(self, link: int, message: object, now: Now) -> list[Effect]:  # noqa: ARG002
        raise AssertionError("it hears nothing")

    @property
    def deadline(self) -> int | None:
        """The next review, in monotonic ms. A small mesh is reviewed only on other ticks."""
        return self.look_ms if self.is_large else None

    def tick(self, now: Now) -> list[Effect]:
        """Close unneeded links, and send addresses to one peer."""
        if now.mono_ms < self.look_ms:
            return []
        self.look_ms = now.mono_ms + LOOK_MS
        places = self._places(now)
        self.is_large = len(places) > ALL_PAIRS_MAX
        if not self.is_large:
            return []
        effects: list[Effect] = []
        if self.links and now.mono_ms >= self.shuffle_ms:
            self.shuffle_ms = now.mono_ms + SHUFFLE_MS
            effects = self._tell(self.random.choice(list(self.links)), now)
        return effects + self._let_go(self._surplus(places, now))

    def _surplus(self, places: Mapping[NodeKey, str], now: Now) -> list[int]:
        settled_ms = now.mono_ms - FAR_SETTLE_MS
        links = self._dispensable(now)
        found = [
            link
            for link, held in links.items()
            if held.since_ms <= settled_ms and not self._is_needed(held, places)
        ]
        near = [link for link, held in links.items() if held.region == self.region]
        room = LINKS_KEPT_MAX - (len(links) - len(found) - len(near))
        most = max(VIEW_MIN, min(room, VIEW_MAX if self._is_large(places) else room))
        return found + self.random.sample(near, max(0, len(near) - most))

    def _tell(self, link: int, now: Now) -> list[Effect]:
        """Send a peer the addresses of other live nodes (HyParView's shuffle)."""
        alive, targets = self._places(now).keys() - {self.own}, self.membership.targets
        if len(alive) < ALL_PAIRS_MAX:
            return []
        found = ((key, targets.get(key)) for key in sorted(alive))
        known = {key: tuple(one.addresses) for key, one in found if one and one.addresses}
        chosen = self.random.sample(list(known), min(len(known), PEERS_TOLD_MAX))
        told = tuple(Told(key, known[key][:ADDRESSES_MAX]) for key in sorted(chosen))
        return [Send(link, self.encode(Peers(told)))] if told else []


def gateways(node: NodeKey, here: str, there: str, places: Mapping[NodeKey, str]) -> set[NodeKey]:
    """
    Return the nodes in region *there* that *node*, in region *here*, should link to.

    Nodes that know the same members compute the same pairs. Cost: O(nodes).
    """
    beside = _beside(here, places)
    if there not in beside:
        return set()
    pair = "\n".join(sorted((here, there)))
    ours, theirs = (
        sorted((key for key in places if places[key] == region), key=lambda key: _share(key, pair))
        for region in (here, there)
    )
    if not ours or not theirs:
        return set()
    # Each node is in one pair per other region, and in more only if there are few regions.
    most = max(min(len(ours), len(theirs)), GATEWAY_LINKS_MAX // len(beside))
    turns = range(min(GATEWAYS, most))
    return {theirs[n % len(theirs)] for n in turns if ours[n % len(ours)] == node}


def _beside(here: str, places: Mapping[NodeKey, str]) -> set[str]:
    """Return the regions to link to: all if there are few, else those a power of two apart."""
    names = sorted({*places.values(), here})
    if len(names) <= REGIONS_ALL_MAX:
        return {*names} - {here}
    at, steps = names.index(here), [1 << n for n in range((len(names) // 2).bit_length())]
    return {names[(at + way * step) % len(names)] for step in steps for way in (1, -1)}


def _share(node: NodeKey, pair: str) -> bytes:
    return hashlib.blake2b(node + pair.encode(), digest_size=8).digest()


def surplus(
    links: Mapping[int, Held], needed: Collection[int], *, here: str, now_ms: int
) -> list[int]:
    """
    Choose the links to close so that at most `LINKS_KEPT_MAX` remain.

    The least valuable link is closed first, and the newest among equals. Evicting an established
    peer would make it dial others in turn, whereas the newcomer has already received other
    addresses. Urgent peers are admitted regardless: those unknown to the mesh, such as a member
    that has just joined, and those that dial again after being evicted.

    Args:
        links: The closable links. Of those opened at the same time, the last is the newest.
        needed: The gateway links to other regions.
        here: This node's region.
        now_ms: The monotonic time.
    """
    left = dict(links)
    found = []
    while len(left) > LINKS_KEPT_MAX:
        counts = Counter(held.region for held in left.values())
        newest = max(left)
        rank = {
            link: (
                link == newest and held.is_urgent,
                _worth(held, counts, is_needed=link in needed, here=here, now_ms=now_ms),
                link if held.is_urgent else -link,
            )
            for link, held in left.items()
        }
        found.append(min(left, key=rank.__getitem__))
        del left[found[-1]]
    return found


def _worth(
    held: Held, counts: Mapping[str, int], *, is_needed: bool, here: str, now_ms: int
) -> int:
    is_near = held.region == here
    if held.is_urgent and now_ms < held.since_ms + FAR_SETTLE_MS:
        # It first needs time to learn other addresses or to send its entries.
        return 2
    if is_near:
        return 1 if counts[here] > VIEW_MIN else 4
    if not is_needed:
        return 0
    return 3 if counts[held.region] > 1 else 5
