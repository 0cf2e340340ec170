"""Clocks that differ so much that one member parks what another writes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesh.core.clock_blame import Blame, blame_clocks
from mesh.core.durations import rounded_span
from mesh.core.waits import new_wait
from mesh.features.agents.principals import display_name
from mesh.features.reporting.waiting.waits import CLOCK, Found
from mesh.operations.context import Context

_HINT: Final = (
    "compare `date -u` on those machines and correct the wrong clock; until then, the machine that "
    "is behind sees the other's writes late"
)


def wrong_clocks(context: Context) -> Iterator[Found]:
    """Name this node if it differs from most of its peers, and otherwise each peer that differs."""
    if not context.can_see(context.node.replica.store.root):
        return
    blame, skews_ms = blame_clocks(context.node.skews_ms())
    if blame is Blame.OWN:
        own = display_name(context, context.node.node_key)
        relation = _relation(-min(skews_ms.values(), key=abs))
        message = f"the clock of this machine, {own}, is {relation} those of its peers"
        yield Found(new_wait(CLOCK, message, _HINT), "own")
        return
    for peer, skew_ms in sorted(skews_ms.items()):
        name = display_name(context, peer)
        message = f"the clock of {name} is {_relation(skew_ms)} this machine's"
        yield Found(new_wait(CLOCK, message, _HINT), peer.hex())


def _relation(skew_ms: int) -> str:
    return f"{rounded_span(abs(skew_ms) / 1000)} {'ahead of' if skew_ms > 0 else 'behind'}"
