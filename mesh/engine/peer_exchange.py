"""
Peer exchange: nodes share the listen addresses of their other peers.

Without it, two nodes that joined through the same member could not connect while that member is
offline. A node forwards the addresses from each peer's hello. The receiver accepts them only for
current members and treats them as hints: the node that answers must prove that it owns the key.

Addresses are not logged, since they change too often to be worth an entry.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from capability.entry import LANE_AUTHORITY
from capability.ids import NodeKey
from capability.lane import LaneKey
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.bounded import put_newest
from mesh.core.effects import Disconnect, Effect, Log, Send
from mesh.core.inputs import Address, Now
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.core.ports import Peer
from mesh.engine.hello import is_member, why_not_member, why_too_old
from mesh.engine.status import LinkState
from mesh.gossip.broadcast import batches
from mesh.gossip.limits import (
    ANNOUNCE_INTERVAL_MS,
    PEERS_ANNOUNCED_MAX,
    REASON_BYTES_MAX,
    SETTLE_MS,
)
from mesh.gossip.membership import Membership
from mesh.gossip.messages import Goodbye, GoodbyeCode, Message, PeerAddresses, Peers, Push
from mesh.replica.replica import Replica

#: How many entries of the revoker's log a revoked peer is sent with its revocation. The peer may
#: lack them, and cannot chain the revocation without them. An estimate: the tickets and sessions of
#: a busy day.
REVOCATION_ENTRIES_MAX: Final = 64
#: The total size of the entries sent to a revoked peer: half a send buffer. Revoking a large fleet
#: takes one entry for each key.
REVOCATION_BYTES_MAX: Final = 2 * 1024 * 1024


@define
class ExchangeState:
    """The peer exchange state of one link."""

    peer: Peer
    #: Number of members that the peer has announced since `window_start_ms`.
    announced: int = 0
    window_start_ms: int = 0
    #: Addresses of nodes not yet known as members, or over the rate limit; ≤ PEERS_ANNOUNCED_MAX.
    deferred: dict[NodeKey, tuple[Address, ...]] = field(factory=dict)
    #: When to check those nodes again.
    retry_ms: int = 0


@define
class PeerExchange:
    """Tells connected peers each other's addresses, and learns addresses from them in turn."""

    membership: Membership
    replica: Replica
    encode: Callable[[Message], bytes]
    links: dict[int, ExchangeState] = field(factory=dict)

    message_types: tuple[type, ...] = (Peers,)
    #: No deadline of its own: deferred announcements are checked on other ticks.
    deadline: int | None = None

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - as declared
        """Send a newly connected peer the other peers' addresses, and send its address to them."""
        others = {
            other: state.peer
            for other, state in sorted(self.links.items())
            if other != link and state.peer.key != peer.key
        }
        self.links[link] = ExchangeState(peer)
        effects: list[Effect] = []
        addresses = {other.key: other.addresses for other in others.values() if other.addresses}
        if addresses:
            listed = tuple(
                PeerAddresses(key, addresses[key])
                for key in sorted(addresses)[:PEERS_ANNOUNCED_MAX]
            )
            effects.append(Send(link, self.encode(Peers(listed))))
        if peer.addresses:
            announcement = self.encode(Peers((PeerAddresses(peer.key, peer.addresses),)))
            effects += [Send(other, announcement) for other in others]
        return effects

    def closed(self, link: int) -> None:
        self.links.pop(link, None)

    def handle(self, link: int, message: Peers, now: Now) -> list[Effect]:
        """
        Learn the addresses of other members that a peer has sent, subject to a rate limit.

        Addresses of nodes not yet known as members, as is common just after joining, are kept and
        checked again later.
        """
        state = self.links[link]
        for item in message.peers:
            if item.node != self.replica.author:
                put_newest(state.deferred, item.node, item.addresses, PEERS_ANNOUNCED_MAX)
        return self._learn(state, now)

    def tick(self, now: Now) -> list[Effect]:
        """Recheck received peer addresses that were over the rate limit or of unknown members."""
        effects: list[Effect] = []
        for state in self.links.values():
            if state.deferred and now.mono_ms >= state.retry_ms:
                effects += self._learn(state, now)
        return effects

    def _learn(self, state: ExchangeState, now: Now) -> list[Effect]:
        state.retry_ms = now.mono_ms + SETTLE_MS
        if now.mono_ms >= state.window_start_ms + ANNOUNCE_INTERVAL_MS:
            state.announced = 0
            state.window_start_ms = now.mono_ms
        effects: list[Effect] = []
        for node in [node for node in state.deferred if is_member(self.replica, node, now)]:
            if state.announced >= PEERS_ANNOUNCED_MAX:
                break
            state.announced += 1
            effects += self.membership.learned(node, state.deferred.pop(node), now)
        return effects


def goodbye(
    link: int,
    state: LinkState | None,
    replica: Replica,
    encode: Callable[[Message], bytes],
    *,
    code: GoodbyeCode,
    text: str,
) -> list[Effect]:
    """
    Close a link with a reason, first sending a revoked peer its revocation.

    No other node will sync with that peer again, and its operator needs to see the revocation.
    """
    effects: list[Effect] = []
    if state is not None and code == GoodbyeCode.NOT_A_MEMBER:
        ledger = replica.entry_store.ledger
        cuts = (cut for act in ledger.grants_held(state.peer) for cut in ledger.cuts_of(act.id))
        cut = ledger.rotation if ledger.is_retired_root(state.peer) else next(cuts, None)
        if cut is not None:
            entries = _revocation_entries(replica, cut.header.author, cut.header.seq)
            effects += [Send(link, encode(Push(part))) for part in batches(entries)]
    fields = (
        *(state.log_fields() if state is not None else ()),
        ("code", int(code)),
        ("reason", text),
    )
    shortened = text.encode(errors="replace")[:REASON_BYTES_MAX].decode(errors="ignore")
    return [
        *effects,
        Send(link, encode(Goodbye(code, shortened))),
        Disconnect(link, shortened),
        Log("warning", "peer.refused", fields),
    ]


def _revocation_entries(replica: Replica, by: NodeKey, seq: int) -> Sequence[bytes]:
    """Return the cut at *seq*, preceded by the entries signed with it and some earlier ones."""
    lane = replica.entry_store.ledger.lane(by, LANE_AUTHORITY)
    first = seq
    if lane is not None and seq <= len(lane):
        signed_ms = milliseconds(lane.facts(seq)[0])
        while first > max(1, lane.floor) and milliseconds(lane.facts(first - 1)[0]) == signed_ms:
            first -= 1
    first = max(1, first - REVOCATION_ENTRIES_MAX + 1)
    while lane is not None and any(map(lane.is_pruned, range(first, seq))):
        first += 1  # `read_range` would end at a pruned entry, before the cut.
    return replica.port.read_range(by, LANE_AUTHORITY, first, seq, REVOCATION_BYTES_MAX)


def former_members(
    links: Mapping[int, LinkState], replica: Replica, settled: Collection[LaneKey], now: Now
) -> list[tuple[int, GoodbyeCode, str]]:
    """
    Return the links whose peer is no longer a member or is too old, with the reason, ascending.

    No event marks a grant's expiry, so each link is checked every `REPAIR_INTERVAL_MS`. All links
    are checked at once after a revocation, or if an authority lane is among *settled*, the lanes
    whose fork was resolved again.
    """
    check_all = replica.entry_store.take_revocation_flag() or any(
        lane == LANE_AUTHORITY for _, lane in settled
    )
    links_to_close = []
    for link, state in links.items():
        is_due = state.next_check_ms <= now.mono_ms
        if state.hello is not None and (is_due or check_all):
            state.next_check_ms = now.mono_ms + REPAIR_INTERVAL_MS
            if reason := why_not_member(state.hello, replica, state.peer, now):
                links_to_close.append((link, GoodbyeCode.NOT_A_MEMBER, reason))
            elif reason := why_too_old(state.hello, replica):
                links_to_close.append((link, GoodbyeCode.VERSION, reason))
    return sorted(links_to_close)
