"""
Dial targets: known peers, and bare addresses at which a member may listen.

A peer is stored as [1, name, last_seen_ms, [[host, port, success_ms]…]]. None of it is trusted:
addresses are hints, and only the channel's handshake identifies the node that answers.
"""

from __future__ import annotations

from random import Random
from typing import Final

from capability.errors import FormError
from capability.form import array, record, text, unsigned
from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.inputs import Address
from mesh.core.limits import ADDRESSES_MAX, REDIAL_MS_MAX, REDIAL_MS_MIN
from mesh.gossip.limits import FULL_MS, HOST_BYTES_MAX, PEER_BYTES_MAX, TEXT_BYTES_MAX

_FORMAT: Final = 1


@frozen
class PeerView:
    """The `status` of a peer, or of an address if `node` is empty."""

    node: NodeKey
    name: str
    addresses: tuple[Address, ...]
    #: connected (hello accepted), dialing (or in the handshake), waiting, or spare (not needed)
    state: str
    link: int | None
    #: Monotonic ms of the next attempt, None while connected or dialing.
    next_ms: int | None
    last_error: str
    last_seen_ms: int
    #: Whether the user configured one of its addresses.
    asked: bool = False
    #: Whether it answers, but one side refuses the other.
    refused: bool = False
    #: Why its last accepted link ended. Unlike `last_error`, this outlasts failed dials.
    parting: str = ""
    #: Those of `addresses` at which this node has reached it.
    reached_at: tuple[Address, ...] = ()


@define
class Target:
    """One peer or address, and its redial state."""

    node: NodeKey
    #: Discovery order, which breaks ties among targets that are due together.
    order: int
    name: str = ""
    last_seen_ms: int = 0
    #: Address → wall ms of its last success, 0 for none. At most ADDRESSES_MAX.
    addresses: dict[Address, int] = field(factory=dict)
    #: Addresses from the user or a ticket, as opposed to discovery or a peer.
    configured: set[Address] = field(factory=set)
    asked: bool = False
    #: Whether it is stored on disk.
    remembered: bool = False
    link: int | None = None
    accepted: bool = False
    #: One side refused the other on the last link, and no link has succeeded since.
    refused: bool = False
    #: The last attempt opened a link, however that ended.
    reached: bool = False
    dialing: Address | None = None
    #: Addresses still to try in this round.
    round: list[Address] = field(factory=list)
    next_ms: int = 0
    tried_ms: int | None = None
    failures: int = 0
    last_error: str = ""
    parting: str = ""
    #: When it last closed a new link, presumably because it was full; monotonic ms.
    full_ms: int | None = None
    #: Verified as a member, not merely announced.
    is_member: bool = False
    #: Other targets are dialled first; see `mesh.gossip.views`.
    is_postponed: bool = False
    #: Until when a local component needs a link to it; see `mesh.gossip.views`.
    pinned_until_ms: int = 0
    #: It is alive, but this node has enough links without it.
    is_spare: bool = False
    #: When the present series of failed dials began; monotonic ms.
    failing_since_ms: int | None = None
    #: It has been heard through others since then, so it is neither dead nor cut off.
    is_heard: bool = False
    #: A dial has failed although the peer was heard; see `mesh.gossip.undialable`.
    is_undialable: bool = False

    @property
    def idle(self) -> bool:
        return self.link is None and self.dialing is None and bool(self.addresses)

    @property
    def reached_ms(self) -> int:
        """The wall time of this node's last successful dial of this peer; 0 if there was none."""
        return max(self.addresses.values(), default=0)

    def add(self, address: Address, success_ms: int = 0) -> None:
        """
        Add an address at which to dial this peer, evicting the least recently successful if full.

        Addresses that the user configured are evicted last, because peers can announce any number.
        """
        self.addresses[address] = max(success_ms, self.addresses.get(address, 0))
        if len(self.addresses) > ADDRESSES_MAX:
            rank = {
                known: (known in self.configured, known == address, succeeded_ms)
                for known, succeeded_ms in self.addresses.items()
            }
            self.drop(min(rank, key=rank.__getitem__))

    def drop(self, address: Address) -> None:
        """Forget an address, if it is known."""
        self.addresses.pop(address, None)
        self.configured.discard(address)

    def next_address(self) -> Address | None:
        """
        Return the next address at which to dial this peer, or None if it has no address.

        Each round of attempts tries every address once, the most recently successful first.
        """
        if not self.round:
            self.round = self._ranked()
        return self.round.pop(0) if self.round else None

    def _ranked(self) -> list[Address]:
        return sorted(self.addresses, key=lambda known: -self.addresses[known])

    def failed(self, reason: str, now_ms: int, random: Random) -> None:
        """Record a failed dial of this peer: try its next address, or back off after the last."""
        self.last_error = reason
        self.dialing = None
        if self.round:
            self.next_ms = now_ms
            return
        self.failures += 1
        self.pause(now_ms, random)

    def note_unreached(self, now_ms: int) -> None:
        """Record that dials have reached this peer at none of its addresses."""
        if self.failing_since_ms is None:
            self.failing_since_ms = now_ms
        self.is_undialable = self.is_heard

    def note_heard(self, heard_ms: int | None) -> None:
        """Record when this peer was last heard through others; None if it is not heard now."""
        since_ms = self.failing_since_ms
        if heard_ms is None or since_ms is None:
            self.is_heard = False
            self.is_undialable = False
        else:
            # What a peer sent just before it died may take a while to arrive.
            self.is_heard = heard_ms >= since_ms + REDIAL_MS_MAX

    def forget_unreached(self) -> None:
        """Discard the evidence that this peer is undialable."""
        self.failing_since_ms = None
        self.is_heard = False
        self.is_undialable = False

    def disconnected(self, opened_ms: int, now_ms: int, random: Random) -> None:
        """
        Record the end of a healthy link, and schedule a prompt redial.

        If the link was short-lived, the peer is assumed to be at its limit of links.
        """
        self.failures = 0
        self.refused = False
        if now_ms < opened_ms + FULL_MS:
            self.full_ms = now_ms
        self.pause(now_ms, random)

    def is_full(self, now_ms: int) -> bool:
        """Whether this peer recently seemed to be at its connection limit, so is best avoided."""
        return self.full_ms is not None and now_ms < self.full_ms + FULL_MS

    def pause(self, now_ms: int, random: Random) -> None:
        """Delay the next dial of this peer by an exponential backoff, with ±25 % random jitter."""
        doubled = REDIAL_MS_MIN << min(max(self.failures - 1, 0), 16)
        self.next_ms = now_ms + int(min(doubled, REDIAL_MS_MAX) * (0.75 + random.random() / 2))

    def on_address_reported(self, address: Address, now_ms: int) -> None:
        """
        Handle a report that this peer is reachable at *address*, by dialling it soon.

        Repeated reports cause only one dial. A report of an already known address is ignored if no
        connection to the peer is needed, or if one side rejected the other: every dial by that peer
        makes other nodes report it again, which would defeat the backoff.
        """
        is_new = address not in self.addresses
        self.add(address)
        if is_new:
            self.forget_unreached()
        if is_new or not (self.refused or self.is_postponed):
            self._wake(now_ms)

    def _wake(self, now_ms: int) -> None:
        soonest = now_ms if self.tried_ms is None else max(now_ms, self.tried_ms + REDIAL_MS_MIN)
        self.failures = 0
        self.next_ms = min(self.next_ms, soonest)

    def encode(self) -> bytes:
        """Encode the peer for storage."""
        addresses = tuple((host, port, at) for (host, port), at in sorted(self.addresses.items()))
        return encode((_FORMAT, self.name, self.last_seen_ms, addresses))

    def view(self) -> PeerView:
        waiting = self.link is None and self.dialing is None
        ranked = self._ranked()
        if self.accepted:
            state = "connected"
        elif waiting:
            state = "spare" if self.is_spare else "waiting"
        else:
            state = "dialing"
        return PeerView(
            node=self.node,
            name=self.name,
            addresses=tuple(ranked),
            state=state,
            link=self.link,
            next_ms=self.next_ms if waiting and self.addresses and not self.is_postponed else None,
            last_error=self.last_error,
            last_seen_ms=self.last_seen_ms,
            asked=self.asked,
            refused=self.refused and self.reached,
            parting=self.parting,
            reached_at=tuple(address for address in ranked if self.addresses[address]),
        )


def decode_target(node: NodeKey, data: bytes, order: int) -> Target | None:
    """Decode a peer's stored name and addresses. Return None if damaged or in an unknown format."""
    try:
        value = decode(data, size_max=PEER_BYTES_MAX)
        version, name, last_seen, addresses = record(value, 4, "peer")
        unsigned(version, "version", least=_FORMAT, most=_FORMAT)
        target = Target(node, order, text(name, "name", most=TEXT_BYTES_MAX), remembered=True)
        target.last_seen_ms = unsigned(last_seen, "last seen")
        for item in array(addresses, "addresses", most=ADDRESSES_MAX):
            host, port, at = record(item, 3, "address")
            where = (text(host, "host", most=HOST_BYTES_MAX), unsigned(port, "port", most=65_535))
            target.add(where, unsigned(at, "success"))
    except CodecError, FormError:
        return None
    return target
