"""
The recovery key: when a founder's key is lost or stolen, the root keys give way to it.

Its hash stands in the genesis, so that nobody has to be told who gave it its rights, and nobody
can take them. By a *rotation* it says how far the logs of the other root keys count, whatever grant
their entries cite. What they made before goes on counting, and with it all whom they have let in.

A rotation ranks before all else, and rests on the recovery key's own log alone. The first that
counts holds; there is none as long as that log has forked at its place.

Source: docs/internals/formats/log.md, rule 13.
"""

from __future__ import annotations

from collections.abc import Callable

from capability.bodies import Tip
from capability.forks import Choice
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey, Path
from capability.links import Act, Links
from crdt.classes import define, field

__all__ = ["Rotation"]


@define(eq=False)
class Rotation:
    """The rotation of one ledger, once there is one."""

    links: Links
    act: Act | None = None
    #: Whether another one holds than when this was last taken.
    has_turned: bool = False
    _said: list[Act] = field(factory=list)
    _tips: set[bytes] = field(factory=set)

    def add(self, act: Act) -> None:
        """Index a rotation, whoever signed it."""
        if act.rotate is not None:
            self._said.append(act)
            ends = (tip for row in act.rows.values() for tip in (row.auth, row.data))
            self._tips.update(tip[1] for tip in ends if tip is not None)

    def look(self, act: Act) -> None:
        """Something else is known of an act."""
        if not act.rotates:
            return
        counting = (each for each in self._said if each.rotates and each.counts)
        found = min(counting, key=lambda each: each.header.seq, default=None)
        if found is not self.act:
            self.act, self.has_turned = found, True

    def taken(self) -> bool:
        """Whether another one holds than at the last call."""
        has_turned, self.has_turned = self.has_turned, False
        return has_turned

    def retires(self, author: NodeKey) -> bool:
        """Whether *author* is a root key that has given way."""
        return self.act is not None and author in self.links.roots

    def names(self, entry_id: bytes) -> bool:
        """Whether a rotation lets a log count up to this entry."""
        return entry_id in self._tips

    def tip(self, key: LaneKey) -> Tip | None:
        """The last entry that counts of a lane whose author was retired, None if nothing does."""
        return None if self.act is None else self.act.tip(*key)

    def is_beyond(self, key: LaneKey, seq: int) -> bool:
        """Whether this place of a lane is behind the end that a rotation has set to it."""
        if not self.retires(key[0]):
            return False
        tip = self.tip(key)
        return tip is None or seq > tip[0]

    def choice(
        self, key: LaneKey, lane: Lane, fork_seq: int, covers: Callable[[Path], bool]
    ) -> Choice:
        """The branch of a retired author's forked lane that stands: the one that it ends."""
        tip = self.tip(key)
        if tip is None or tip[0] < fork_seq or not lane.holds(*tip):
            return Choice()
        path = lane.path(*tip)
        assert path is not None, "what is held is on a path"
        return Choice(path, least=path.seq) if covers(path) else Choice()
