"""
Dots and causal contexts: unique ids of events, and the set of events a state has seen.

A context stores each replica's contiguous dots as one number. Dots that arrived ahead of a gap go
into a *cloud*. The representation is canonical: equal sets of dots are equal contexts.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018, causal delta-CRDTs
    (causal context and its compression), https://arxiv.org/abs/1603.01529.
Differs: one sorted pass compacts the cloud; the authors' C++ repeats until nothing changes.
"""

from collections.abc import Iterable, Iterator, Mapping

from crdt.classes import field, frozen

__all__ = ["CausalContext", "Dot"]


@frozen(order=True)
class Dot:
    """The id of one write: number *counter*, from 1, of *replica*."""

    replica: bytes
    counter: int


@frozen
class CausalContext:
    """The immutable set of dots that a replica has seen, stored compactly."""

    vector: Mapping[bytes, int] = field(factory=dict)
    cloud: frozenset[Dot] = frozenset()

    @classmethod
    def of(cls, dots: Iterable[Dot]) -> CausalContext:
        """Return the context that contains exactly *dots*."""
        return _compacted({}, dots)

    def __contains__(self, dot: Dot) -> bool:
        return dot.counter <= self.vector.get(dot.replica, 0) or dot in self.cloud

    def __iter__(self) -> Iterator[Dot]:
        """Yield every dot in the set, ascending. Cost: O(writes), even if stored compactly."""
        return iter(self.difference(CausalContext()))

    def __bool__(self) -> bool:
        return bool(self.vector or self.cloud)

    def next_dot(self, replica: bytes) -> Dot:
        """Return the id for the next write of *replica*. Only that replica may use it."""
        seen = self.vector.get(replica, 0)
        ahead = (dot.counter for dot in self.cloud if dot.replica == replica)
        return Dot(replica, max(ahead, default=seen) + 1)

    def join(self, other: CausalContext) -> CausalContext:
        """Return the union of two contexts. Cost: O(replicas + cloud)."""
        vector = dict(self.vector)
        for replica, counter in other.vector.items():
            if counter > vector.get(replica, 0):
                vector[replica] = counter
        return _compacted(vector, self.cloud | other.cloud)

    def leq(self, other: CausalContext) -> bool:
        """Whether *other* has all these dots. Cost: O(replicas + cloud)."""
        # If *other* has a replica's dots 1 .. n, they are in its vector and never in its cloud. So
        # this vector need only be compared with the other vector.
        return all(
            counter <= other.vector.get(replica, 0) for replica, counter in self.vector.items()
        ) and all(dot in other for dot in self.cloud)

    def difference(self, other: CausalContext) -> list[Dot]:
        """Return the dots that *other* lacks. Cost: O(result + cloud)."""
        missing = [dot for dot in self.cloud if dot not in other]
        for replica, counter in self.vector.items():
            for number in range(other.vector.get(replica, 0) + 1, counter + 1):
                dot = Dot(replica, number)
                if dot not in other.cloud:
                    missing.append(dot)
        return sorted(missing)


def _compacted(vector: dict[bytes, int], dots: Iterable[Dot]) -> CausalContext:
    # In ascending order one pass suffices: a dot that closes a gap precedes those after it.
    cloud = []
    for dot in sorted(dots):
        seen = vector.get(dot.replica, 0)
        if dot.counter == seen + 1:
            vector[dot.replica] = dot.counter
        elif dot.counter > seen:
            cloud.append(dot)
    return CausalContext(vector, frozenset(cloud))
