"""
Dot stores: sets and maps whose contents are tagged with dots.

Together with a causal context, a store needs no tombstones: a dot that is in the context but not in
the store was removed. Every join in this module applies that rule. Values and keys are stored in
their canonical encoding (`crdt.codec`), because replicas agree on byte equality, whereas in Python
`1 == True`.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018, causal delta-CRDTs
    (dot stores and their joins), https://arxiv.org/abs/1603.01529. Decomposition: Enes, Almeida,
    Baquero, Leitao, ICDE 2019, appendix, https://arxiv.org/abs/1803.02750.
Differs: a DotFun maps to encoded values in byte order instead of to any lattice. One event writes
    one value, so the order matters only if an author reuses a dot.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Protocol, Self

from attrs import evolve

from crdt.causal import CausalContext, Dot
from crdt.classes import field, frozen

__all__ = ["CausalLattice", "DotFun", "DotMap", "DotSet", "DotStore"]


class DotStore(Protocol):
    """A CRDT's contents, tagged with dots. An empty store is falsy."""

    def __bool__(self) -> bool: ...

    def bottom(self) -> Self:
        """Return an empty CRDT store of the same type."""

    def dots(self) -> Iterator[Dot]:
        """Yield the id of every write not yet removed, once for each key it is stored under."""

    def join(self, other: Self, context: CausalContext, other_context: CausalContext) -> Self:
        """Join two stores, given their causal contexts."""

    def leq(self, other: Self, context: CausalContext) -> bool:
        """
        Whether *other* has no dot that was removed here, and no smaller value.

        *context* is this store's causal context.
        """

    def only(self, dots: Container[Dot]) -> Self:
        """Return the part of this CRDT store that the writes with the ids *dots* added."""


@frozen
class DotSet:
    """A CRDT building block: the ids of the writes that have not been removed, without values."""

    members: frozenset[Dot] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.members)

    def bottom(self) -> DotSet:
        """Return an empty set of dots."""
        return DotSet()

    def dots(self) -> Iterator[Dot]:
        """Yield the ids of the writes that have not been removed, in no particular order."""
        return iter(self.members)

    def join(self, other: DotSet, context: CausalContext, other_context: CausalContext) -> DotSet:
        """Join two sets, keeping a dot if both have it or the other side has not seen it."""
        mine, theirs = self.members, other.members
        return DotSet(
            (mine & theirs)
            | frozenset(dot for dot in mine - theirs if dot not in other_context)
            | frozenset(dot for dot in theirs - mine if dot not in context)
        )

    def leq(self, other: DotSet, context: CausalContext) -> bool:
        """Whether *other* has none of the dots that this replica has seen and removed."""
        return all(dot not in context for dot in other.members - self.members)

    def only(self, dots: Container[Dot]) -> DotSet:
        """Return the subset of the dots that are in *dots*."""
        return DotSet(frozenset(dot for dot in self.members if dot in dots))


@frozen
class DotFun:
    """The encoded value of each live write, by dot."""

    cells: Mapping[Dot, bytes] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self.cells)

    def bottom(self) -> DotFun:
        """Return an empty map of dots to values."""
        return DotFun()

    def dots(self) -> Iterator[Dot]:
        """Yield the ids of the writes that have not been removed."""
        return iter(self.cells)

    def join(self, other: DotFun, context: CausalContext, other_context: CausalContext) -> DotFun:
        """Join two maps, keeping a dot if both have it or the other side has not seen it."""
        cells = {
            dot: value
            for dot, value in other.cells.items()
            if dot in self.cells or dot not in context
        }
        for dot, value in self.cells.items():
            if dot in cells:
                cells[dot] = max(value, cells[dot])
            elif dot not in other_context:
                cells[dot] = value
        return DotFun(cells)

    def leq(self, other: DotFun, context: CausalContext) -> bool:
        """
        Whether *other* has no dot that was removed here, and no bytewise smaller value.

        Values differ only if a faulty author reused a dot.
        """
        return all(
            self.cells[dot] <= value if dot in self.cells else dot not in context
            for dot, value in other.cells.items()
        )

    def only(self, dots: Container[Dot]) -> DotFun:
        """Return the part of the map whose dots are in *dots*."""
        return DotFun({dot: value for dot, value in self.cells.items() if dot in dots})


@frozen
class DotMap[S: DotStore]:
    """A CRDT map from encoded keys to sets of writes. A key goes when its last write is removed."""

    stores: Mapping[bytes, S] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self.stores)

    def bottom(self) -> DotMap[S]:
        """Return a CRDT map with no keys."""
        return DotMap()

    def dots(self) -> Iterator[Dot]:
        """Yield the ids of the writes, under any key, that have not been removed."""
        for store in self.stores.values():
            yield from store.dots()

    def join(
        self, other: DotMap[S], context: CausalContext, other_context: CausalContext
    ) -> DotMap[S]:
        """Join two maps key by key, given their causal contexts."""
        stores = {}
        for key in sorted(self.stores.keys() | other.stores.keys()):
            mine, theirs = self.stores.get(key), other.stores.get(key)
            if mine is None:
                assert theirs is not None
                mine = theirs.bottom()
            if theirs is None:
                theirs = mine.bottom()
            if joined := mine.join(theirs, context, other_context):
                stores[key] = joined
        return DotMap(stores)

    def leq(self, other: DotMap[S], context: CausalContext) -> bool:
        """Whether *other* reflects, under every key, this replica's removals and value changes."""
        return all(
            self.stores.get(key, store.bottom()).leq(store, context)
            for key, store in other.stores.items()
        )

    def only(self, dots: Container[Dot]) -> DotMap[S]:
        """Return the map with only the writes whose ids are in *dots*, and no empty keys."""
        kept = ((key, store.only(dots)) for key, store in self.stores.items())
        return DotMap({key: store for key, store in kept if store})


class CausalLattice[S: DotStore]:
    """
    The lattice operations of a dot store with its causal context.

    This mixin has no state. Each subclass is an attrs class that declares `store` and `context`.
    """

    __slots__ = ()

    store: S
    context: CausalContext

    def holding(self, store: S, context: CausalContext) -> Self:
        """Return a state of the same type with this *store* and *context*."""
        # Mypy cannot see that every user of this class is an attrs class with these two fields.
        return evolve(self, store=store, context=context)  # type: ignore[misc]

    def bottom(self) -> Self:
        """The empty state."""
        return self.holding(self.store.bottom(), CausalContext())

    def join(self, other: Self) -> Self:
        """Merge two replicas' CRDT states, keeping the writes that neither has removed."""
        return self.holding(
            self.store.join(other.store, self.context, other.context),
            self.context.join(other.context),
        )

    def leq(self, other: Self) -> bool:
        """Whether *other* already includes every write and removal of this CRDT state."""
        return self.context.leq(other.context) and self.store.leq(other.store, self.context)

    def decompose(self) -> Iterator[Self]:
        """Split the CRDT state into minimal deltas, one per write seen: its value or removal."""
        for dot in self.context:
            yield self.holding(self.store.only((dot,)), CausalContext.of((dot,)))

    def delta_since(self, remote: Self) -> Self:
        """
        Return the smallest delta that brings the CRDT state *remote* up to date with this one.

        Equivalent to `crdt.lattice.delta`, but costs O(current writes of both + writes that
        *remote* lacks) instead of one state comparison per write ever seen.
        """
        alive = frozenset(self.store.dots())
        dots = frozenset(self.context.difference(remote.context)) | frozenset(
            dot for dot in remote.store.dots() if dot in self.context and dot not in alive
        )
        return self.holding(self.store.only(dots), CausalContext.of(dots))
