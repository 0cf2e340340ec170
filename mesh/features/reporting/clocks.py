"""Clocks that differ so much that one member parks what another writes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesh.core.limits import SKEW_MS_MAX
from mesh.core.waits import new_wait
from mesh.features.agents.principals import display_name
from mesh.features.reporting.waits import CLOCK, Found
from mesh.operations.context import Context
from mesh.worknode.obstacles import span_text

_HINT: Final = (
    "compare `date -u` on those machines and correct the wrong clock; until then, the machine that "
    "is behind sees the other's writes late"
)


def wrong_clocks(context: Context) -> Iterator[Found]:
    """Name this node if it differs from most of its peers, and otherwise each peer that differs."""
    skews_ms = context.node.skews_ms()
    ahead = {peer: ms for peer, ms in skews_ms.items() if ms > SKEW_MS_MAX}
    behind = {peer: ms for peer, ms in skews_ms.items() if ms < -SKEW_MS_MAX}
    most = max(ahead, behind, key=len)
    if len(most) > 1 and 2 * len(most) > len(skews_ms):
        own = display_name(context, context.node.node_key)
        relation = _relation(-min(most.values(), key=abs))
        message = f"the clock of this machine, {own}, is {relation} those of its peers"
        yield Found(new_wait(CLOCK, message, _HINT), "own")
        return
    for peer, skew_ms in sorted((ahead | behind).items()):
        name = display_name(context, peer)
        message = f"the clock of {name} is {_relation(skew_ms)} this machine's"
        yield Found(new_wait(CLOCK, message, _HINT), peer.hex())


def _relation(skew_ms: int) -> str:
    return f"{span_text(abs(skew_ms))} {'ahead of' if skew_ms > 0 else 'behind'}"
