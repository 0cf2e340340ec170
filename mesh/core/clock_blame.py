"""Whose clock is wrong, going by how far each connected peer's clock is ahead of this node's."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from enum import Enum, auto

from mesh.core.limits import SKEW_MS_MAX


class Blame(Enum):
    """Whose clock is wrong."""

    NOBODY = auto()
    #: Most peers, and at least two, differ from this node in the same direction.
    OWN = auto()
    #: Most peers agree with this node.
    PEERS = auto()
    UNKNOWN = auto()


def blame_clocks[Peer: Hashable](skews_ms: Mapping[Peer, int]) -> tuple[Blame, dict[Peer, int]]:
    """Return who is to blame, and the skews that show it: the majority's, or all that are large."""
    ahead = {peer: ms for peer, ms in skews_ms.items() if ms > SKEW_MS_MAX}
    behind = {peer: ms for peer, ms in skews_ms.items() if ms < -SKEW_MS_MAX}
    most = max(ahead, behind, key=len)
    differing = ahead | behind
    if not differing:
        return Blame.NOBODY, {}
    if len(most) > 1 and 2 * len(most) > len(skews_ms):
        return Blame.OWN, most
    return Blame.PEERS if 2 * len(differing) < len(skews_ms) else Blame.UNKNOWN, differing
