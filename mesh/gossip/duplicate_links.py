"""Two nodes have one link: which one stays when both have dialled, or one of them twice."""

from __future__ import annotations

from crdt.classes import frozen
from mesh.core.inputs import LinkOpened, Now
from mesh.gossip.limits import CROSSING_MS_MAX


@frozen
class HeldLink:
    """A link to *peer*, and when it came up, in monotonic ms."""

    peer: bytes
    outbound: bool
    opened_ms: int


def newer_wins(old: HeldLink, new: LinkOpened, *, node: bytes, now: Now) -> bool:
    """
    Of two links keep that of the lower initiator; of two by the same initiator, the newer.

    Both sides see the same two initiators, so they keep the same link. Of two by one side the older
    is the one that its initiator has given up, or else it would not have dialled. The same holds of
    one that stood before the newer can have been dialled; or else a copy of the peer's home calls,
    and that learns of the other only by being heard.
    """
    if old.outbound == new.outbound or now.mono_ms >= old.opened_ms + CROSSING_MS_MAX:
        return True
    return new.outbound == (node < new.peer)
