"""Peer connections that a local component needs for a while, even if gossip would close them."""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey
from mesh.core.effects import Effect
from mesh.core.inputs import Now, Tick
from mesh.gossip.membership import Membership

#: How long a needed link is kept. An estimate: the next request follows soon, and a voter has room
#: for `LINKS_MAX`.
PIN_MS: Final = 5_000


def pin_link(membership: Membership, node: NodeKey, now: Now) -> list[Effect]:
    """Keep the link to *node* for a few seconds, dialling it now if it was skipped as unneeded."""
    target = membership.targets.get(node)
    if target is None:
        return []
    target.pinned_until_ms = now.mono_ms + PIN_MS
    if not (target.idle and target.is_postponed):
        return []
    target.is_postponed, target.next_ms = False, now.mono_ms
    return membership.handle(Tick(), now)


def is_pinned(membership: Membership, node: NodeKey, now: Now) -> bool:
    """Whether a local component recently asked to keep the connection to peer *node* open."""
    target = membership.targets.get(node)
    return target is not None and target.pinned_until_ms > now.mono_ms
