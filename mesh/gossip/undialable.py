"""
Undialable members: those that are heard through others, but that this node's dials do not reach.

Around a hub, every other worker is such a member, and dialling all of them every few seconds would
never end. So a node tries only one of them at a time, at growing intervals. If that dial succeeds,
the network has changed, and the others are dialled too.

A member counts as undialable only if it was heard well after one dial had failed, and a later dial
failed too. A member that is dead or beyond a partition is not heard, and keeps the usual backoff.

An address that came without a key, as in a ticket, can become undialable too, once a member is
known to have that address.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define
from mesh.core.inputs import Now
from mesh.core.limits import REDIAL_MS_MAX
from mesh.gossip.targets import Target

#: The interval between two dials of undialable members doubles up to this, in ms. It is also the
#: longest delay before a node finds that the network has changed. A guess.
UNDIALABLE_MS_MAX: Final = 40_000


@define
class RareDials:
    """Paces one node's dials of undialable members."""

    #: Returns when a member was last heard, in monotonic ms; None unless its heartbeats arrive.
    heard_ms: Callable[[NodeKey, Now], int | None]
    #: Returns the member that a target stands for; empty if that is not known.
    member_of: Callable[[Target], NodeKey]
    _dialled_ms: int = 0
    _interval_ms: int = REDIAL_MS_MAX

    def select(self, due: Sequence[Target], now: Now) -> list[Target]:
        """Return those of the *due* targets that may be dialled now."""
        usual = []
        rare = []
        for target in due:
            target.note_heard(self.heard_ms(self.member_of(target), now))
            is_pinned = target.pinned_until_ms > now.mono_ms
            if target.is_undialable and not target.round and not is_pinned:
                rare.append(target)
            else:
                usual.append(target)
        if rare and now.mono_ms >= self._dialled_ms + self._interval_ms:
            usual.append(min(rare, key=_turn))
        return usual

    def note_dials(self, dialled: Sequence[Target], now: Now) -> None:
        """Record the targets that are about to be dialled."""
        if any(target.is_undialable and not target.round for target in dialled):
            self._dialled_ms = now.mono_ms
            self._interval_ms = min(2 * self._interval_ms, UNDIALABLE_MS_MAX)


def _turn(target: Target) -> tuple[int, int]:
    return target.tried_ms or 0, target.order
