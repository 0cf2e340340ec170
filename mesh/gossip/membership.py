"""
Connection management: this node's links, dials and remembered peers.

Every known peer without a link is dialled indefinitely, with jittered exponential backoff. Two
nodes share at most one link. This module does not decide who is a member: a peer is remembered only
after the engine has reported its link as `accepted`.

The engine drives it as follows:

- `handle` takes `LinkOpened`, `LinkClosed`, `DialFailed`, `Found`, `Forget` and `Tick`. A link for
  which it returns `Disconnect` is removed immediately (see `is_in_use`), and the later `LinkClosed`
  has no effect.
- `accepted` when the peer's hello is accepted, `refused` when one side rejects the other, and
  `learned` for addresses announced by other peers.
- `forget` when a peer should not be dialled again.

In a large mesh, `choose` selects the peers that are needed; see `mesh.gossip.views`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.core.bounded import drop_oldest
from mesh.core.effects import Connect, Disconnect, Effect, Persist, Reply
from mesh.core.inputs import (
    MDNS,
    USER,
    Address,
    DialFailed,
    Forget,
    Found,
    LinkClosed,
    LinkOpened,
    Now,
    Tick,
)
from mesh.core.limits import LINKS_MAX, PEERS_MAX
from mesh.core.records import PutPeer
from mesh.gossip.limits import (
    DIAL_MS_MAX,
    DIALS_MAX,
    HINTS_MAX,
    OWN_ADDRESSES_MAX,
    SIMULTANEOUS_DIAL_MS_MAX,
    TEXT_BYTES_MAX,
)
from mesh.gossip.targets import PeerView, Target, decode_target

__all__ = ["Membership", "PeerView"]

OWN_ADDRESS = "own address"
DUPLICATE_LINK = "duplicate link"
TOO_MANY_LINKS = "too many links"

#: A peer's key, or an address with no known peer.
_Key = NodeKey | Address


@frozen
class OpenLink:
    """An open connection to *peer*: which side dialled, and when it opened, in monotonic ms."""

    peer: NodeKey
    outbound: bool
    opened_ms: int


class Membership:
    """Links, dials and known peers of one node."""

    __slots__ = (
        "_by_peer",
        "_dials",
        "_due_ms",
        "_is_deadline_stale",
        "_links",
        "_node",
        "_order",
        "_own_addresses",
        "choose",
        "random",
        "targets",
    )

    def __init__(
        self, node: NodeKey, peers: Iterable[tuple[NodeKey, bytes]], random: Random
    ) -> None:
        """Start from the stored *peers*, as (node, data). *random* provides the redial jitter."""
        self._node = node
        self.random = random
        #: Selects the due targets to dial, and postpones the others.
        self.choose: Callable[[list[Target], Now], list[Target]] = lambda due, _now: due
        self._order = 0
        # The deadline is cached: it is needed after every batch but rarely changes.
        self._is_deadline_stale = True
        self._due_ms: int | None = None
        # At most PEERS_MAX remembered targets, HINTS_MAX others, and one per link.
        self.targets: dict[_Key, Target] = {}
        self._links: dict[int, OpenLink] = {}
        self._by_peer: dict[NodeKey, int] = {}
        # Address → the target being dialled there, and since when. At most DIALS_MAX.
        self._dials: dict[Address, tuple[_Key, int]] = {}
        # A dict used as an ordered set, oldest first. At most OWN_ADDRESSES_MAX.
        self._own_addresses: dict[Address, None] = {}
        for peer, data in peers:
            target = decode_target(peer, data, self._next_order())
            if target is not None and peer != node and len(self.targets) < PEERS_MAX:
                self.targets[peer] = target

    def _next_order(self) -> int:
        self._order += 1
        return self._order

    # Inputs

    def handle(
        self, event: LinkOpened | LinkClosed | DialFailed | Found | Forget | Tick, now: Now
    ) -> list[Effect]:
        """Handle one connection, discovery or timer event, then dial the peers that are due."""
        self._is_deadline_stale = True
        effects: list[Effect] = []
        match event:
            case LinkOpened():
                effects = self._opened(event, now)
            case LinkClosed(link, reason):
                effects = self._closed(link, reason, now)
            case DialFailed(address, reason, is_other, is_own):
                dialled = self._dial_failed(address, reason, now)
                if is_other:
                    self._other_answered(address, dialled, now)
                if is_own and dialled is not None and not dialled.node:
                    # The dial has reached this node itself: another machine has the same address on
                    # its own network, as Docker hosts do. Forget the address only if it belongs to
                    # no known peer, because this machine may move and get another address.
                    del self.targets[address]
            case Found(address, source, node):
                self._add_address(address, node, now, source)
            case Forget(request, node):
                effects = [*self.forget(node), Reply(request)]
            case Tick():
                self._expire(now)
        return effects + self._dial_due(now)

    def accepted(
        self, link: int, addresses: Iterable[Address], name: str, now: Now
    ) -> list[Effect]:
        """Remember a peer whose hello was accepted. The backoff is reset when this link closes."""
        self._is_deadline_stale = True
        opened = self._links.get(link)
        if opened is None:
            return []
        target = self.targets[opened.peer]
        target.accepted = True
        target.last_error = ""
        target.round.clear()
        target.name = name.encode()[:TEXT_BYTES_MAX].decode(errors="ignore")
        for address in addresses:
            if address not in self._own_addresses:
                target.add(address)
        return self._remember(target, now)

    def refused(self, link: int) -> None:
        """Record that this node or the peer rejected the other, so a redial will likely fail."""
        if (opened := self._links.get(link)) is not None:
            target = self.targets[opened.peer]
            target.accepted = False
            target.refused = True

    def learned(self, node: NodeKey, addresses: Iterable[Address], now: Now) -> list[Effect]:
        """Add addresses for peer *node* that another peer reported, and dial it if that is due."""
        self._is_deadline_stale, is_new = True, node not in self.targets
        for address in addresses:
            self._add_address(address, node, now)
        target = self.targets.get(node)
        if is_new and target is not None:
            target.is_member = True
            known = [
                key for key, other in self.targets.items() if other.is_member or other.remembered
            ]
            if len(known) > PEERS_MAX and (hints := [key for key in known if self._is_hint(key)]):
                del self.targets[hints[0]]
        # Of hundreds announced at once, most are already linked or not needed.
        is_due = target is not None and target.idle and target.next_ms <= now.mono_ms
        return self._dial_due(now) if is_due else []

    def forget(self, node: NodeKey) -> list[Effect]:
        """Stop dialling this peer. An existing link stays open."""
        self._is_deadline_stale = True
        target = self.targets.get(node)
        if target is None:
            return []
        remembered, target.remembered = target.remembered, False
        target.addresses.clear()
        target.configured.clear()
        if target.link is None:
            del self.targets[node]
        return [Persist((PutPeer(node, b""),))] if remembered else []

    # Views

    @property
    def deadline(self) -> int | None:
        """When the next connection attempt to a peer is due or times out, in monotonic ms."""
        if self._is_deadline_stale:
            due = [since + DIAL_MS_MAX for _, since in self._dials.values()]
            if self._may_dial():
                due += [target.next_ms for target in self.targets.values() if target.idle]
            self._due_ms = min(due, default=None)
            self._is_deadline_stale = False
        return self._due_ms

    def is_in_use(self, link: int) -> bool:
        """Whether link *link* is in use: not closed or rejected as a duplicate."""
        return link in self._links

    def peer_dialled_at(self, address: Address) -> NodeKey | None:
        """Return the peer without a link that is being dialled at *address*, if it is known."""
        key, _ = self._dials.get(address, (address, 0))
        target = self.targets.get(key)
        if target is None or target.link is not None:
            return None
        return target.node or None

    def member_of(self, target: Target) -> NodeKey:
        """Return a target's peer. For an address without a key, find a peer with that address."""
        if target.node:
            return target.node
        peers = (it for it in self.targets.values() if it.node)
        owners = (it.node for it in peers if not it.addresses.keys().isdisjoint(target.addresses))
        return next(owners, target.node)

    def is_outbound(self, link: int) -> bool:
        """Whether this node has dialled *link*."""
        return link in self._links and self._links[link].outbound

    def link_of(self, node: NodeKey) -> int | None:
        """Return the link to a peer, if any."""
        return self._by_peer.get(node)

    def peers_view(self) -> tuple[PeerView, ...]:
        """Return the connection status of every known peer and address, in order of discovery."""
        ordered = sorted(self.targets.values(), key=lambda target: target.order)
        return tuple(target.view() for target in ordered)

    def invalidate_deadline(self) -> None:
        """Discard the cached time of the next dial. Call this after rescheduling a peer's dial."""
        self._is_deadline_stale = True

    # Links

    def _opened(self, event: LinkOpened, now: Now) -> list[Effect]:
        dialled = event.address if event.outbound else None
        if dialled is not None:
            self._dial_ended(dialled)
        if event.peer == self._node:
            if dialled is not None:
                self._add_own_address(dialled)
            return [Disconnect(event.link, OWN_ADDRESS)]
        target = self._target(event.peer)
        if dialled is not None:
            self._reached(target, dialled, now)
        target.forget_unreached()
        effects: list[Effect] = []
        old = self._by_peer.get(event.peer)
        if old is not None:
            if not newer_wins(self._links[old], event, node=self._node, now=now):
                return [Disconnect(event.link, DUPLICATE_LINK)]
            del self._links[old]
            effects.append(Disconnect(old, DUPLICATE_LINK))
        elif (
            len(self._links) >= LINKS_MAX and (unverified := self._oldest_unverified()) is not None
        ):
            # Anyone can create a key, so an unverified link makes room for the next caller.
            effects += self._evict_link(unverified, now)
        elif len(self._links) >= LINKS_MAX:
            target.failed(TOO_MANY_LINKS, now.mono_ms, self.random)
            self._discard_if_unused(event.peer)
            return [Disconnect(event.link, TOO_MANY_LINKS)]
        self._links[event.link] = OpenLink(event.peer, event.outbound, now.mono_ms)
        self._by_peer[event.peer] = event.link
        target.link = event.link
        target.accepted = False
        target.reached = True
        return effects

    def _reached(self, target: Target, address: Address, now: Now) -> None:
        """Record a successful dial."""
        hint = self.targets.pop(address, None)
        if hint is not None:
            target.configured |= hint.configured
        target.add(address, now.wall_ms)
        if not target.is_undialable:
            return
        # The network has changed, so the other undialable members may be within reach too.
        for other in self.targets.values():
            if other.is_undialable:
                other.forget_unreached()
                other.next_ms = now.mono_ms

    def _oldest_unverified(self) -> int | None:
        """Return the id of the oldest connection whose peer is not yet verified as a member."""
        links = self._links.items()
        return next(
            (link for link, opened in links if not self.targets[opened.peer].accepted), None
        )

    def _evict_link(self, link: int, now: Now) -> list[Effect]:
        peer = self._links.pop(link).peer
        del self._by_peer[peer]
        target = self.targets[peer]
        target.link = None
        target.round.clear()
        target.failed(TOO_MANY_LINKS, now.mono_ms, self.random)
        self._discard_if_unused(peer)
        return [Disconnect(link, TOO_MANY_LINKS)]

    def _closed(self, link: int, reason: str, now: Now) -> list[Effect]:
        opened = self._links.pop(link, None)
        if opened is None:
            return []
        del self._by_peer[opened.peer]
        target = self.targets[opened.peer]
        accepted = target.accepted
        target.accepted = False
        target.link = None
        target.last_error = reason
        if not accepted:
            # One side refused, or no hello arrived. Count it as a failed attempt.
            target.round.clear()
            target.failed(reason, now.mono_ms, self.random)
            self._discard_if_unused(opened.peer)
            return []
        target.parting = reason
        target.disconnected(opened.opened_ms, now.mono_ms, self.random)
        return self._remember(target, now)

    def _add_own_address(self, address: Address) -> None:
        self._own_addresses[address] = None
        drop_oldest(self._own_addresses, OWN_ADDRESSES_MAX)
        for key in list(self.targets):
            self.targets[key].drop(address)
            self._discard_if_unused(key)

    # Targets

    def _target(self, key: _Key) -> Target:
        """
        Return the record of a peer or address to dial, creating it if necessary.

        With `HINTS_MAX` unverified records, creating another evicts the oldest of them.
        """
        if (target := self.targets.get(key)) is not None:
            return target
        hints = [o for o, known in self.targets.items() if self._is_hint(o) and not known.is_member]
        if len(hints) >= HINTS_MAX:
            # Evict configured addresses last. Strangers can announce any number of addresses, but
            # one that the user or a ticket has named would not be named again.
            rank = {o: (bool(self.targets[o].configured), self.targets[o].order) for o in hints}
            del self.targets[min(rank, key=rank.__getitem__)]
        node = key if isinstance(key, bytes) else NodeKey(b"")
        self.targets[key] = Target(node, self._next_order())
        return self.targets[key]

    def _is_hint(self, key: _Key) -> bool:
        target = self.targets[key]
        return not target.remembered and target.link is None and target.dialing is None

    def _discard_if_unused(self, key: _Key) -> None:
        """Forget a known peer if it has no address to dial, no connection and no record on disk."""
        target = self.targets[key]
        if target.link is None and not target.addresses and not target.remembered:
            del self.targets[key]

    def _remember(self, target: Target, now: Now) -> list[Effect]:
        target.last_seen_ms = now.wall_ms
        records = []
        if not target.remembered:
            target.remembered = True
            records = self._evict()
        return [Persist((*records, PutPeer(target.node, target.encode())))]

    def _evict(self) -> list[PutPeer]:
        """If too many peers are stored, delete the disconnected one seen least recently."""
        remembered = [target for target in self.targets.values() if target.remembered]
        absent = [target for target in remembered if target.link is None]
        if len(remembered) <= PEERS_MAX or not absent:
            return []
        oldest = min(absent, key=lambda target: (target.last_seen_ms, target.order))
        del self.targets[oldest.node]
        return [PutPeer(oldest.node, b"")]

    def _add_address(
        self, address: Address, node: NodeKey | None, now: Now, source: str = MDNS
    ) -> None:
        if node == self._node:
            self._add_own_address(address)
        if address in self._own_addresses:
            return
        key: _Key = address if node is None else node
        if node is None:
            owners = [
                known for known, target in self.targets.items() if address in target.addresses
            ]
            key = owners[0] if owners else address
        target = self._target(key)
        if source != MDNS:
            target.configured.add(address)
        target.asked = target.asked or source == USER
        target.on_address_reported(address, now.mono_ms)

    # Dials

    def _may_dial(self) -> bool:
        # At the limit on links, a dial is still allowed if an unverified link can be evicted.
        has_room = len(self._links) < LINKS_MAX or self._oldest_unverified() is not None
        return has_room and len(self._dials) < DIALS_MAX

    def _dial_due(self, now: Now) -> list[Effect]:
        due = [t for t in self.targets.values() if t.idle and t.next_ms <= now.mono_ms]
        due = self.choose(due, now) if due else due
        effects: list[Effect] = []
        for target in sorted(due, key=lambda target: (target.next_ms, target.order)):
            if not self._may_dial():
                break
            address = target.next_address()
            if address is None or address in self._dials:
                target.pause(now.mono_ms, self.random)
                continue
            target.dialing = address
            target.tried_ms = now.mono_ms
            key: _Key = target.node or address
            self._dials[address] = (key, now.mono_ms)
            effects.append(Connect(address, target.node or None))
        return effects

    def _dial_ended(self, address: Address) -> Target | None:
        key, _ = self._dials.pop(address, (address, 0))
        target = self.targets.get(key)
        if target is None or target.dialing != address:
            return None
        target.dialing = None
        return target

    def _dial_failed(self, address: Address, reason: str, now: Now) -> Target | None:
        target = self._dial_ended(address)
        # It is not a failure if the peer's own dial has connected in the meantime.
        if target is not None and target.link is None:
            target.reached = False
            target.failed(reason, now.mono_ms, self.random)
            if not target.round:
                target.note_unreached(now.mono_ms)
        return target

    def _other_answered(self, address: Address, dialled: Target | None, now: Now) -> None:
        """
        Handle a dial that reached a different node than expected, by dialling the address again.

        The new attempt accepts any node. It is skipped if another known peer with that address is
        already connected or was rejected.
        """
        others = (target for target in self.targets.values() if target is not dialled)
        owners = [target for target in others if address in target.addresses]
        if not any(target.link is not None or target.refused for target in owners):
            self._target(address).on_address_reported(address, now.mono_ms)

    def _expire(self, now: Now) -> None:
        for address, (_, since) in list(self._dials.items()):
            if now.mono_ms >= since + DIAL_MS_MAX:
                self._dial_failed(address, "no answer", now)


def newer_wins(old: OpenLink, new: LinkOpened, *, node: NodeKey, now: Now) -> bool:
    """
    Whether a newly opened link should replace the existing one to the same peer.

    If both nodes dialled at about the same time, the link dialled by the node with the lower key
    wins, so both sides keep the same one. If the same node dialled both, the newer wins, since that
    node would not have redialled while the old one worked. The newer also wins if the old one is
    much older: either the old one is dead, or the caller runs from a copy of the peer's home, and
    must be accepted so that it can detect that its key is in use twice.
    """
    if old.outbound == new.outbound or now.mono_ms >= old.opened_ms + SIMULTANEOUS_DIAL_MS_MAX:
        return True
    return new.outbound == (node < new.peer)
