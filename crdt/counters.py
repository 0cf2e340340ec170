"""
Counters: a resettable sum of signed increments, and the classic PN counter.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018 (PN counter),
    https://arxiv.org/abs/1603.01529; Shapiro et al., INRIA RR-7506, 2011, section 3.1.
Differs: `Counter` gives every increment its own dot, whereas the authors' C++ `ccounter` merges a
    replica's increments into its newest dot. After such a merge, a reset that saw the old total
    would remove nothing from the new one.
"""

from collections.abc import Iterator, Mapping

from crdt.causal import CausalContext
from crdt.classes import field, frozen
from crdt.codec import encode
from crdt.dotstore import CausalLattice, DotFun
from crdt.encoded import decoded

__all__ = ["Counter", "PNCounter"]


@frozen
class Counter(CausalLattice[DotFun]):
    """
    A resettable CRDT counter: the sum of the increments that no reset has observed.

    Memory: O(increments since the last reset).
    """

    store: DotFun = field(factory=DotFun)
    context: CausalContext = field(factory=CausalContext)

    @property
    def value(self) -> int:
        """The sum of the increments that have not been reset."""
        total = 0
        for data in self.store.cells.values():
            amount = decoded(data)
            assert isinstance(amount, int), amount
            total += amount
        return total

    def increment(self, *, replica: bytes, amount: int) -> Counter:
        """Add *amount*, which may be negative."""
        dot = self.context.next_dot(replica)
        return Counter(DotFun({dot: encode(amount)}), CausalContext.of((dot,)))

    def reset(self) -> Counter:
        """Return a delta that resets the counter to zero; concurrent increments survive it."""
        return Counter(DotFun(), CausalContext.of(self.store.dots()))


@frozen
class PNCounter:
    """
    A CRDT counter that keeps each replica's growing totals of increments and decrements.

    Memory: O(replicas that ever counted). It cannot be reset. No entry is (0, 0).
    """

    totals: Mapping[bytes, tuple[int, int]] = field(factory=dict)

    @property
    def value(self) -> int:
        """The counter's value: all increments minus all decrements, over all replicas."""
        return sum(up - down for up, down in self.totals.values())

    def increment(self, *, replica: bytes, amount: int) -> PNCounter:
        """Return a delta that adds *amount*, which may be negative; an empty delta if it is 0."""
        up, down = self.totals.get(replica, (0, 0))
        if amount > 0:
            return PNCounter({replica: (up + amount, 0)})
        if amount < 0:
            return PNCounter({replica: (0, down - amount)})
        return PNCounter()

    def bottom(self) -> PNCounter:
        """The counter without increments."""
        return PNCounter()

    def join(self, other: PNCounter) -> PNCounter:
        """Merge two counters, keeping each replica's greater total of each sign."""
        totals = dict(self.totals)
        for replica, (up, down) in other.totals.items():
            my_up, my_down = totals.get(replica, (0, 0))
            totals[replica] = (max(up, my_up), max(down, my_down))
        return PNCounter(totals)

    def leq(self, other: PNCounter) -> bool:
        """Whether *other* includes this counter's state: none of its replica totals is lower."""
        for replica, (up, down) in self.totals.items():
            their_up, their_down = other.totals.get(replica, (0, 0))
            if up > their_up or down > their_down:
                return False
        return True

    def decompose(self) -> Iterator[PNCounter]:
        """Split the counter into minimal states, one for each replica and sign."""
        for replica, (up, down) in sorted(self.totals.items()):
            if up:
                yield PNCounter({replica: (up, 0)})
            if down:
                yield PNCounter({replica: (0, down)})

    def delta_since(self, remote: PNCounter) -> PNCounter:
        """
        Return a delta with the per-replica totals in which *remote* is behind.

        Cost: O(replicas).
        """
        totals = {}
        for replica, (up, down) in self.totals.items():
            their_up, their_down = remote.totals.get(replica, (0, 0))
            if up > their_up or down > their_down:
                totals[replica] = (up if up > their_up else 0, down if down > their_down else 0)
        return PNCounter(totals)
