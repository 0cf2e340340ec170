"""
Whom a node lets go that has more links than it keeps.

What is lost without a link decides, and of equals the newest goes: whoever calls a full node does
not push out somebody who would call others in turn. It has been told of others by then. Who needs
this very node is let in: whoever nobody has heard of yet, as one that has just joined, and whoever
calls again although it was let go.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from crdt.classes import frozen
from mesh.gossip.limits import FAR_SETTLE_MS, LINKS_KEPT_MAX, VIEW_MIN


@frozen
class Held:
    """A link of a node that chooses its links."""

    key: bytes
    region: str
    since_ms: int
    #: Whether its peer can do without it.
    may_end: bool
    #: Its peer may know nobody else, or has called again soon after it was let go.
    is_urgent: bool = False


def surplus(
    links: Mapping[int, Held], needed: Collection[int], *, here: str, now_ms: int
) -> list[int]:
    """
    The links beyond `LINKS_KEPT_MAX` that go.

    Args:
        links: All that may end; of those that came up at once the last one is the newest.
        needed: Those to other regions that a gateway needs.
        here: The region of this node.
        now_ms: On the monotonic clock.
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
        # It must first hear of others, or say what it has to say.
        return 2
    if is_near:
        return 1 if counts[here] > VIEW_MIN else 4
    if not is_needed:
        return 0
    return 3 if counts[held.region] > 1 else 5
