"""
Sets: a grow-only set and an add-wins (observed-remove) set.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018 (GSet, AWSet),
    https://arxiv.org/abs/1603.01529.
"""

from collections.abc import Iterator

from crdt.causal import CausalContext, Dot
from crdt.classes import field, frozen
from crdt.codec import Value, encode
from crdt.dotstore import CausalLattice, DotMap, DotSet
from crdt.encoded import sorted_values

__all__ = ["AWSet", "GSet"]


@frozen
class GSet:
    """A grow-only set CRDT: values can be added but never removed."""

    members: frozenset[bytes] = frozenset()

    def __contains__(self, value: Value) -> bool:
        return encode(value) in self.members

    def values(self) -> tuple[Value, ...]:
        """Return the set's values, sorted by their serialized bytes."""
        return sorted_values(self.members)

    def add(self, value: Value) -> GSet:
        """Return a delta that adds *value* to the set, even if it is already present."""
        return GSet(frozenset((encode(value),)))

    def bottom(self) -> GSet:
        """The empty set."""
        return GSet()

    def join(self, other: GSet) -> GSet:
        """Merge two sets by taking their union."""
        return GSet(self.members | other.members)

    def leq(self, other: GSet) -> bool:
        """Whether *other* contains every value of this set."""
        return self.members <= other.members

    def decompose(self) -> Iterator[GSet]:
        """Split the set into minimal states, one for each value."""
        for member in sorted(self.members):
            yield GSet(frozenset((member,)))

    def delta_since(self, remote: GSet) -> GSet:
        """The values that *remote* lacks."""
        return GSet(self.members - remote.members)


@frozen
class AWSet(CausalLattice[DotMap[DotSet]]):
    """
    A set CRDT in which an add wins over a concurrent remove.

    Each value is tagged with the ids of the writes that added it. An add replaces the adds that it
    has seen, so a value that is added repeatedly keeps one id per concurrent writer.
    """

    store: DotMap[DotSet] = field(factory=DotMap)
    context: CausalContext = field(factory=CausalContext)

    def __contains__(self, value: Value) -> bool:
        return encode(value) in self.store.stores

    def values(self) -> tuple[Value, ...]:
        """Return the set's values, sorted by their serialized bytes."""
        return sorted_values(self.store.stores)

    def add(self, *, replica: bytes, value: Value) -> AWSet:
        """Return a delta that adds *value*. It survives any remove that has not seen this add."""
        key = encode(value)
        dot = self.context.next_dot(replica)
        return AWSet(
            DotMap({key: DotSet(frozenset((dot,)))}), CausalContext.of((dot, *self._seen(key)))
        )

    def remove(self, *, value: Value) -> AWSet:
        """Return a delta that removes *value* from the set; a concurrent add survives it."""
        return AWSet(DotMap(), CausalContext.of(self._seen(encode(value))))

    def clear(self) -> AWSet:
        """Return a delta that removes every value from the set; concurrent adds survive it."""
        return AWSet(DotMap(), CausalContext.of(self.store.dots()))

    def _seen(self, key: bytes) -> frozenset[Dot]:
        store = self.store.stores.get(key)
        return frozenset() if store is None else store.members
