"""
Meters: read-only samples of one run, for its report.

Short and long runs get the same number of samples, which is as many as a chart can show.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from attrs import define, field

from mesh.core.effects import Effect
from mesh.core.errors import ProtocolViolation
from mesh.core.records import PutEntry, Record
from mesh.gossip.messages import Entries, Push
from simulations.watch import Watcher

if TYPE_CHECKING:
    from collections.abc import Sequence

    from mesh.core.inputs import Input
    from simulations.host import Host
    from simulations.pipe import End
    from simulations.world import World

#: Samples per run: about one per point of a chart's width.
SAMPLES_MAX: Final = 400
#: Values in `reach` for hosts that belong to no connected component.
DOWN: Final = -1
PAUSED: Final = -2
UP: Final = -3


@define
class Sample:
    """The world at one instant; lists are by host."""

    at_s: float
    #: Each host's connected component, identified by its lowest host number, or DOWN or PAUSED.
    #: This is the worst connectivity since the last sample.
    reach: list[int]
    #: Distinct state hashes, and distinct sets of entries, among honest hosts that are up.
    states: int
    frontiers: int
    #: Greatest depth of the queues since the last sample, over all hosts.
    queues: dict[str, int]


@define(eq=False)
class Meters(Watcher):
    """Samples a simulation's traffic, connectivity and queue depths for its report's charts."""

    world: World
    every_us: int
    samples: list[Sample] = field(factory=list)
    #: Messages and bytes by kind of message.
    kinds: Counter[str] = field(factory=Counter)
    octets: Counter[str] = field(factory=Counter)
    #: Entries in pushes and responses, counted once per transmission.
    carried: int = 0
    #: Other authors' entries that were stored, each of which needs at least one transmission.
    #: (Members start with a copy of the founder's entries.)
    received: int = 0
    #: (time in s, kind) of each fault that took effect.
    faults: list[tuple[float, str]] = field(factory=list)
    high_water: dict[str, int] = field(factory=dict)
    _inbox: int = 0
    #: The cached inputs and result of `reach`.
    _components: tuple[object, list[int]] = (None, [])
    #: The worst connectivity since the last sample, so that a fast-flapping link is visible.
    _worst: list[int] = field(factory=list)
    _is_check_scheduled: bool = False
    _is_sampling: bool = False

    def started(self, host: Host) -> None:  # noqa: ARG002 - the first host starts the clock
        if not self._is_sampling:
            self._is_sampling = True
            self.world.after(0, self._sample)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        del host, effects
        self._inbox = max(self._inbox, len(inputs))

    def sent(self, host: Host, end: End, data: bytes) -> None:
        del host, end
        try:
            message = self.world.decoder.message(data, size_max=len(data))
        except ProtocolViolation:
            # Only a Byzantine host sends malformed messages.
            self.kinds["garbage"] += 1
            self.octets["garbage"] += len(data)
            return
        kind = type(message).__name__
        self.kinds[kind] += 1
        self.octets[kind] += len(data)
        if isinstance(message, Push | Entries):
            self.carried += len(message.entries)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        del host
        self.received += sum(type(record) is PutEntry and not record.own for record in records)

    def fault_injected(self, what: str) -> None:
        self.faults.append((self.world.now_s, what))
        if not self._is_check_scheduled:
            # A fault is reported before it changes anything.
            self._is_check_scheduled = True
            self.world.after(0, self._after_fault)

    def _after_fault(self) -> None:
        self._is_check_scheduled = False
        self._worst = max(self._worst, self._reach(), key=_badness)

    def quiesced(self) -> None:
        self._worst = []
        self._take_sample()

    def _sample(self) -> None:
        self._take_sample()
        self.world.after(self.every_us, self._sample)

    def _take_sample(self) -> None:
        # Byzantine hosts are excluded.
        engines = [host.running for host in self.world.honest if host.is_up]
        states = {engine.replica.state_hash() for engine in engines}
        frontiers = {engine.replica.port.roots() for engine in engines}
        queues = self._queues()
        for name, depth in queues.items():
            self.high_water[name] = max(depth, self.high_water.get(name, 0))
        reach = max(self._reach(), self._worst, key=_badness)
        self.samples.append(Sample(self.world.now_s, reach, len(states), len(frontiers), queues))
        self._worst = []
        self._inbox = 0

    def _queues(self) -> dict[str, int]:
        """Return the greatest current depth of each kind of queue over all hosts."""
        found = {"inputs in a batch": self._inbox, "bytes in a send buffer": 0}
        for host in self.world.up:
            counts = host.running.replica.counts()
            for name in ("deferred", "waiting", "parked", "undecided", "pending"):
                found[name] = max(counts[name], found.get(name, 0))
            for end in self.world.network.links(host):
                backlog = end.backlog
                found["bytes in a send buffer"] = max(backlog, found["bytes in a send buffer"])
        return found

    def _reach(self) -> list[int]:
        """
        Return each host's component, or DOWN or PAUSED.

        Two hosts share a component if they reach each other in both directions, even indirectly.
        """
        states = tuple(
            PAUSED if host.is_paused else UP if host.is_up else DOWN for host in self.world.hosts
        )
        key = self.world.network.conditions.path_changes, states
        if key != self._components[0]:
            self._components = key, self._components_of(states)
        return self._components[1]

    def _components_of(self, states: Sequence[int]) -> list[int]:
        conditions = self.world.network.conditions
        component = list(states)
        rest = [number for number, state in enumerate(states) if state == UP]
        while rest:
            first, *rest = rest
            component[first], edge = first, [first]
            while edge and rest:
                here = edge.pop()
                near = {
                    n for n in rest if conditions.reaches(here, n) and conditions.reaches(n, here)
                }
                for there in near:
                    component[there] = first
                edge += sorted(near)
                rest = [n for n in rest if n not in near]
        return component


def _badness(reach: Sequence[int]) -> int:
    """Score how broken the network is: its connected components plus the hosts not running."""
    return len({state for state in reach if state >= 0}) + sum(state < 0 for state in reach)
