"""
Peer exchange: nodes share the listen addresses of their other peers.

Without it, two nodes that joined through the same member could not connect while that member is
offline. A node forwards the addresses from each peer's hello. The receiver accepts them only for
current members and treats them as hints: the node that answers must prove that it owns the key.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final

from capability.entry import LANE_AUTHORITY
from capability.ids import NodeKey
from capability.lane import LaneKey
from crdt.classes import define, field
from mesh.core.effects import Disconnect, Effect, Log, Send
from mesh.core.inputs import Address, Now
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.core.ports import Peer
from mesh.engine.hello import is_member, why_void
from mesh.engine.status import LinkState
from mesh.gossip.limits import PEERS_TOLD_MAX, SETTLE_MS, TOLD_INTERVAL_MS
from mesh.gossip.membership import Membership
from mesh.gossip.messages import Goodbye, GoodbyeCode, Message, Peers, Push, Told
from mesh.gossip.tree import put
from mesh.replica.replica import Replica

#: Entries of the revoker's log sent to a revoked peer, which may lack those before the revocation.
#: An estimate: the invitations and sessions of a busy day.
SHOWN_ENTRIES_MAX: Final = 64
SHOWN_BYTES_MAX: Final = 256 * 1024


@define
class Acquaintance:
    """The peer exchange state of one link."""

    peer: Peer
    #: Number of members that the peer has announced since `told_ms`.
    told: int = 0
    told_ms: int = 0
    #: Addresses of nodes not yet known as members, or over the rate limit; ≤ PEERS_TOLD_MAX.
    unmet: dict[NodeKey, tuple[Address, ...]] = field(factory=dict)
    #: When to check those nodes again.
    recall_ms: int = 0


@define
class Introductions:
    """Announces peers to each other and receives their announcements."""

    membership: Membership
    replica: Replica
    encode: Callable[[Message], bytes]
    links: dict[int, Acquaintance] = field(factory=dict)

    hears: tuple[type, ...] = (Peers,)
    #: No deadline of its own: deferred announcements are checked on other ticks.
    deadline: int | None = None

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - as declared
        """Announce the other peers to the new one, and the new one to them."""
        others = {
            other: known.peer
            for other, known in sorted(self.links.items())
            if other != link and known.peer.key != peer.key
        }
        self.links[link] = Acquaintance(peer)
        effects: list[Effect] = []
        told = {other.key: other.addresses for other in others.values() if other.addresses}
        if told:
            listed = tuple(Told(key, told[key]) for key in sorted(told)[:PEERS_TOLD_MAX])
            effects.append(Send(link, self.encode(Peers(listed))))
        if peer.addresses:
            news = self.encode(Peers((Told(peer.key, peer.addresses),)))
            effects += [Send(other, news) for other in others]
        return effects

    def closed(self, link: int) -> None:
        self.links.pop(link, None)

    def handle(self, link: int, message: Peers, now: Now) -> list[Effect]:
        """
        Accept announced members as dial targets, subject to a rate limit.

        A node that has just joined knows no members and is known to none; `tick` handles that.
        """
        known = self.links[link]
        for told in message.peers:
            if told.node != self.replica.author:
                put(known.unmet, told.node, told.addresses, PEERS_TOLD_MAX)
        return self._learn(known, now)

    def tick(self, now: Now) -> list[Effect]:
        """Retry announcements that arrived too early or exceeded the rate limit."""
        effects: list[Effect] = []
        for known in self.links.values():
            if known.unmet and now.mono_ms >= known.recall_ms:
                effects += self._learn(known, now)
        return effects

    def _learn(self, known: Acquaintance, now: Now) -> list[Effect]:
        known.recall_ms = now.mono_ms + SETTLE_MS
        if now.mono_ms >= known.told_ms + TOLD_INTERVAL_MS:
            known.told, known.told_ms = 0, now.mono_ms
        effects: list[Effect] = []
        for node in [node for node in known.unmet if is_member(self.replica, node, now)]:
            if known.told >= PEERS_TOLD_MAX:
                break
            known.told += 1
            effects += self.membership.learned(node, known.unmet.pop(node), now)
        return effects


def farewell(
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

    No other node will sync with that peer again, and its operator needs the entry in its log.
    """
    effects: list[Effect] = []
    if state is not None and code == GoodbyeCode.NOT_A_MEMBER:
        ledger = replica.held.ledger
        cuts = (cut for act in ledger.grants_held(state.peer) for cut in ledger.cuts_of(act.id))
        if (cut := next(cuts, None)) is not None:
            by, seq = cut.header.author, cut.header.seq
            first = max(1, seq - SHOWN_ENTRIES_MAX + 1)
            shown = replica.port.read_range(by, LANE_AUTHORITY, first, seq, SHOWN_BYTES_MAX)
            effects.append(Send(link, encode(Push(tuple(shown)))))
    fields = (*(state.names() if state is not None else ()), ("code", int(code)), ("reason", text))
    return [
        *effects,
        Send(link, encode(Goodbye(code, text[:200]))),
        Disconnect(link, text[:200]),
        Log("warning", "peer.refused", fields),
    ]


def departed(
    links: Mapping[int, LinkState], replica: Replica, settled: Collection[LaneKey], now: Now
) -> list[tuple[int, str]]:
    """
    Return the links whose peer is no longer a member, with the reason, ascending.

    Grants expire silently, so each link is checked every `REPAIR_INTERVAL_MS`. All links are
    checked at once after a revocation, or when a fork of an authority log is *settled* again.
    """
    at_once = replica.held.had_cut() or any(lane == LANE_AUTHORITY for _, lane in settled)
    found = []
    for link, state in links.items():
        is_due = state.looked_ms <= now.mono_ms
        if state.hello is not None and (is_due or at_once):
            state.looked_ms = now.mono_ms + REPAIR_INTERVAL_MS
            if void := why_void(state.hello, replica, state.peer, now):
                found.append((link, void))
    return sorted(found)
