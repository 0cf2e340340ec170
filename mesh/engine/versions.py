"""
The members with which this node has no link because one side's version is too old.

Both sides then go on with their own copies, and repeat each other's open tasks. So each keeps the
refusal, for `mesh status`, `mesh health` and the alerts.
"""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.inputs import Now

#: How long a refusal counts, in ms. A member that still runs has dialled many times by then. One
#: that has not is off, or has been upgraded and is linked to other members. A guess.
REFUSAL_MS: Final = 600_000


@frozen
class VersionRefusal:
    """The latest refusal between this node and *member*; *text* is what its goodbye said."""

    member: NodeKey
    text: str
    #: Whether this node has refused the member. Otherwise the member has refused this node.
    is_own: bool
    mono_ms: int


@define
class VersionRefusals:
    """At most one refusal for each member. Callers record no other nodes."""

    _latest: dict[NodeKey, VersionRefusal] = field(factory=dict)

    def record(self, member: NodeKey, text: str, now: Now, *, is_own: bool) -> None:
        self._latest[member] = VersionRefusal(member, text, is_own, now.mono_ms)

    def clear(self, member: NodeKey) -> None:
        """Forget the refusal of a member that has connected."""
        self._latest.pop(member, None)

    def current(self, now: Now) -> list[VersionRefusal]:
        """Return the refusals that still count, ordered by member."""
        refusals = (self._latest[member] for member in sorted(self._latest))
        return [refusal for refusal in refusals if now.mono_ms - refusal.mono_ms < REFUSAL_MS]
