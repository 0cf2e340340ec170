"""Once the faults are over, links settle and dials become rare, also around a hub."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from mesh.core.effects import Connect
from mesh.core.inputs import LinkClosed
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Sequence

    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

#: The time that links get to settle, and the time for which they are then watched.
_SETTLE_S: Final = 120.0
_WATCH_S: Final = 60.0
#: The most dials that one host may make while it is watched. This is not derived from the product's
#: interval, so that a change of that interval fails this check.
_DIALS_MAX: Final = 2


@define(eq=False)
class SettledLinks(Checker):
    """Lets a mesh with a hub run on at rest, and counts the links that close and the dials."""

    NAME: ClassVar[str] = "settled links"

    _closed: Counter[int] = field(factory=Counter)
    _dials: Counter[int] = field(factory=Counter)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        self._closed[host.number] += sum(type(item) is LinkClosed for item in inputs)
        self._dials[host.number] += sum(type(effect) is Connect for effect in effects)

    def quiesced(self) -> None:
        world = self.world
        # A member that is refused or permanently gone is dialled without end, as it should be.
        if len(world.honest) < len(world.hosts) or any(host.is_gone for host in world.hosts):
            return
        world.run(until_s=world.now_s + _SETTLE_S)
        self._closed.clear()
        self._dials.clear()
        world.run(until_s=world.now_s + _WATCH_S)
        for host in world.hosts:
            closed = self._closed[host.number]
            dials = self._dials[host.number]
            self.require(host, f"{closed} links closed in a quiet minute", that=closed == 0)
            self.require(host, f"{dials} dials in a quiet minute", that=dials <= _DIALS_MAX)
