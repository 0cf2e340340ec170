"""The wait after a start, which keeps a node from handing out tasks that ended while it was off."""

from __future__ import annotations

from typing import Final

import trio

from crdt.classes import define
from mesh.node.node import Node

#: How long a peer may take to connect, and to send what this node has missed. Guesses.
CONTACT_S_MAX: Final = 3.0
CATCH_UP_S_MAX: Final = 10.0
#: By then a node has had every chance, even if its program has blocked it for a while.
_START_MS: Final = 60_000
_POLL_S: Final = 0.02


@define
class _FirstSync:
    is_over: bool = False
    #: When the first caller began to wait. Later callers share its time limits.
    began_s: float | None = None


def is_catching_up(node: Node) -> bool:
    """Whether a node that has just started can expect news from a peer. Once false, it stays so."""
    state = node.services.get(_FirstSync)
    if not state.is_over:
        syncs = node.link_syncs()
        is_pending = not all(one.has_caught_up for one in syncs) if syncs else node.expects_peer()
        state.is_over = not is_pending or node.now().mono_ms > node.began_ms + _START_MS
    return not state.is_over


async def catch_up(node: Node, timeout_s: float = CATCH_UP_S_MAX) -> None:
    """Wait while the node `is_catching_up`. Without a peer, that ends after `CONTACT_S_MAX`."""
    state = node.services.get(_FirstSync)
    while is_catching_up(node):
        if state.began_s is None:
            state.began_s = trio.current_time()
        await trio.sleep(_POLL_S)
        limit_s = timeout_s if node.link_syncs() else min(timeout_s, CONTACT_S_MAX)
        state.is_over |= trio.current_time() >= state.began_s + limit_s
        await node.settled()
