"""
Network conditions: reachability, speed, and violations of TCP's guarantees.

Faults change the conditions, and the network reads them. Cuts are directional, so a partition can
be one-way. Rates are probabilities per message. Faults can overlap: each adds and later removes its
own contribution, and the worst active one applies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import Final

from attrs import define, field

from simulations.latency import MODELS, HeavyTail, Latency
from simulations.pipe import RTO_US

#: Consecutive losses of one message, after which TCP's next retry succeeds, 51 s later.
LOSSES_MAX: Final = 8
#: The conditions that a fault can degrade, and how overlapping faults combine.
WORST: Final[dict[str, Callable[[list[float]], float]]] = {
    "bandwidth": min,
    "loss": max,
    "drop": max,
    "duplicate": max,
    "reorder": max,
    "flip": max,
    "heavy_tail": max,
}


def _ignore(_what: str) -> None:
    """Ignore a fault notification."""


@define(eq=False)
class NetworkConditions:
    """The network's current partitions, latency, bandwidth and error rates, by host number."""

    latency: Latency = MODELS["lan"]
    #: Called when a fault takes effect.
    fault_injected: Callable[[str], None] = _ignore
    #: Bytes per second in each direction of each connection; None for unlimited.
    bandwidth: float | None = None
    #: The rate of packet loss; each loss costs a TCP timeout.
    loss: float = 0.0
    #: The rates of dropped, duplicated and reordered messages. TCP prevents these, but a broken
    #: middlebox or a buggy peer can cause them.
    drop: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    #: The rate of flipped bits, which fail authentication and make the receiver close the link.
    flip: float = 0.0
    #: The median of an additional heavy-tailed latency, in µs.
    heavy_tail: float = 0.0
    #: (source, target) → additional latency in µs.
    slow: Counter[tuple[int, int]] = field(factory=Counter)
    #: The hosts that cannot be dialled, as behind NAT. No healing changes that.
    private: frozenset[int] = frozenset()
    #: Incremented whenever a path may have been cut or restored.
    path_changes: int = 0
    #: (source, target) → how many faults cut it.
    _cuts: Counter[tuple[int, int]] = field(factory=Counter)
    #: Name → the values that active faults request, and the value without faults.
    _active: dict[str, list[float]] = field(factory=dict)
    _baseline: dict[str, float | None] = field(factory=dict)

    def reaches(self, source: int, target: int) -> bool:
        """Whether packets from host *source* currently reach host *target*."""
        return not self._cuts or (source, target) not in self._cuts

    def cut(self, pairs: Iterable[tuple[int, int]]) -> None:
        """Cut these directed paths. Each `cut` is undone by one `restore`."""
        self.path_changes += 1
        self._cuts.update(pairs)

    def restore(self, pairs: Iterable[tuple[int, int]]) -> None:
        self.path_changes += 1
        _subtract(self._cuts, dict.fromkeys(pairs, 1))

    def slow_down(self, pairs: Iterable[tuple[int, int]], by_us: int) -> None:
        """Add *by_us* µs of latency between these (source, target) hosts; undone by `speed_up`."""
        self.slow.update(dict.fromkeys(pairs, by_us))

    def speed_up(self, pairs: Iterable[tuple[int, int]], by_us: int) -> None:
        _subtract(self.slow, dict.fromkeys(pairs, by_us))

    def degrade(self, name: str, value: float) -> None:
        """
        Apply one fault's *value* to the network property *name*, such as `loss` or `bandwidth`.

        If several faults affect the same property, the worst value applies.
        """
        self._baseline.setdefault(name, getattr(self, name))
        self._active.setdefault(name, []).append(value)
        setattr(self, name, WORST[name](self._active[name]))

    def undo_degrade(self, name: str, value: float) -> None:
        """Remove one fault's *value*. Does nothing after `clear`."""
        active = self._active.get(name, [])
        if value in active:
            active.remove(value)
            setattr(self, name, WORST[name](active) if active else self._baseline.pop(name))

    def clear(self) -> None:
        """Remove all faults, restoring every path and the original latency and bandwidth."""
        self.path_changes += 1
        self._cuts.clear()
        self.slow.clear()
        for name, value in self._baseline.items():
            setattr(self, name, value)
        self._active.clear()
        self._baseline.clear()
        self.loss = 0.0
        self.drop = 0.0
        self.duplicate = 0.0
        self.reorder = 0.0
        self.flip = 0.0

    def cuts(self) -> list[tuple[int, int]]:
        """Return the directed paths that are cut, sorted."""
        return sorted(self._cuts)

    def delay_us(self, source: tuple[int, str], target: tuple[int, str], random: Random) -> int:
        """Return one message's latency in µs. Hosts are given as (number, region)."""
        delay = self.latency(source[1], target[1], random)
        if self.slow and (more := self.slow.get((source[0], target[0]))):
            self.fault_injected("slow_link")
            delay += more
        if self.heavy_tail:
            self.fault_injected("heavy_tail")
            delay += HeavyTail(int(self.heavy_tail))("", "", random)
        if self.loss:
            losses = 0
            while losses < LOSSES_MAX and random.random() < self.loss:
                delay += RTO_US << losses
                losses += 1
            if losses:
                self.fault_injected("loss")
        return delay


def _subtract(counts: Counter[tuple[int, int]], less: dict[tuple[int, int], int]) -> None:
    for pair, count in less.items():
        counts[pair] -= count
        if counts[pair] <= 0:
            del counts[pair]
