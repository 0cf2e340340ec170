"""
Maps: a grow-only map of any lattice, and an observed-remove map of a causal type.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018 (ORMap),
    https://arxiv.org/abs/1603.01529; Enes, Almeida, Baquero, Leitao, ICDE 2019 (GMap, the function
    from keys to a lattice), https://arxiv.org/abs/1803.02750.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from crdt.causal import CausalContext
from crdt.classes import field, frozen
from crdt.codec import Value, encode
from crdt.dotstore import CausalLattice, DotMap
from crdt.encoded import sorted_values
from crdt.lattice import Lattice, delta

__all__ = ["GMap", "ORMap"]


# V determines its dot store, but Python's types cannot express that, so the store is Any.


@frozen
class GMap[L: Lattice]:
    """A grow-only map from encoded keys to states of one lattice. Bottom is never stored."""

    empty: L
    """The bottom of the values' type: `GMap(LWWRegister())` maps to registers."""
    cells: Mapping[bytes, L] = field(factory=dict)

    def keys(self) -> tuple[Value, ...]:
        """Return the map's keys, sorted by their serialized bytes."""
        return sorted_values(self.cells)

    def __contains__(self, key: Value) -> bool:
        return encode(key) in self.cells

    def get(self, key: Value) -> L:
        """Return the CRDT stored under *key*, or an empty one if there is none."""
        return self.cells.get(encode(key), self.empty)

    def apply(self, key: Value, mutator: Callable[[L], L]) -> GMap[L]:
        """
        Return a delta that changes the CRDT stored under *key*.

        Example: `fields.apply("k", lambda cell: cell.write(...))`.

        Args:
            key: Created if it is missing and the change is not empty.
            mutator: Takes the current value and returns a delta.
        """
        change = mutator(self.get(key))
        return self._of({} if change.leq(self.empty) else {encode(key): change})

    def bottom(self) -> GMap[L]:
        """Return the map's initial state, with no keys."""
        return self._of({})

    def join(self, other: GMap[L]) -> GMap[L]:
        """Merge two maps by merging the CRDTs stored under each key."""
        less, more = sorted((self.cells, other.cells), key=len)
        cells = dict(more)
        for key, value in less.items():
            mine = cells.get(key, value)
            # Replicas in one process often share a value, which needs no join.
            cells[key] = value if mine is value else mine.join(value)
        return self._of(cells)

    def leq(self, other: GMap[L]) -> bool:
        """Whether, for every key, the CRDT in *other* includes the state of the one in this map."""
        return all(
            (theirs := other.cells.get(key)) is value or (theirs is not None and value.leq(theirs))
            for key, value in self.cells.items()
        )

    def decompose(self) -> Iterator[GMap[L]]:
        """Split the map into minimal states, one for each minimal part of each value."""
        for key, value in sorted(self.cells.items(), key=lambda cell: cell[0]):
            for part in value.decompose():
                yield self._of({key: part})

    def delta_since(self, remote: GMap[L]) -> GMap[L]:
        """Return the smallest delta that brings the map *remote* up to date. Cost: O(own keys)."""
        cells = {}
        for key, value in self.cells.items():
            theirs = remote.cells.get(key)
            if theirs is None:
                cells[key] = value
            elif theirs is not value and not value.leq(theirs):
                cells[key] = delta(value, theirs)
        return self._of(cells)

    def _of(self, cells: Mapping[bytes, L]) -> GMap[L]:
        return GMap(self.empty, cells)


@frozen
class ORMap[V: CausalLattice[Any]](CausalLattice[DotMap[Any]]):
    """
    An observed-remove map CRDT, whose values are themselves CRDTs.

    A removal deletes the writes that it has seen under the key. Concurrent writes survive and keep
    the key alive. All values share one causal context, so a removed key leaves no tombstone. Values
    may themselves be maps.
    """

    empty: V
    """The bottom of the values' type: `ORMap(AWSet())` maps to add-wins sets."""
    store: DotMap[Any] = field(factory=DotMap)
    context: CausalContext = field(factory=CausalContext)

    def keys(self) -> tuple[Value, ...]:
        """Return the keys that have not been removed, sorted by their serialized bytes."""
        return sorted_values(self.store.stores)

    def __contains__(self, key: Value) -> bool:
        return encode(key) in self.store.stores

    def get(self, key: Value) -> V:
        """Return the CRDT stored under *key*, or an empty one if the key is missing."""
        store = self.store.stores.get(encode(key))
        return self.empty.holding(self.empty.store if store is None else store, self.context)

    def apply(self, key: Value, mutator: Callable[[V], V]) -> ORMap[V]:
        """
        Return a delta that changes the CRDT stored under *key*.

        Example: `tags.apply("k", lambda tag: tag.add(replica=r, value=v))`.

        Args:
            key: Created if it is missing.
            mutator: Takes the current value and returns a delta.
        """
        change = mutator(self.get(key))
        store = DotMap({encode(key): change.store} if change.store else {})
        return self.holding(store, change.context)

    def remove(self, key: Value) -> ORMap[V]:
        """Return a delta that removes *key*; concurrent writes to that key survive it."""
        store = self.store.stores.get(encode(key))
        seen = CausalContext() if store is None else CausalContext.of(store.dots())
        return self.holding(DotMap(), seen)

    def clear(self) -> ORMap[V]:
        """Return a delta that removes every key; concurrent writes survive it."""
        return self.holding(DotMap(), CausalContext.of(self.store.dots()))
