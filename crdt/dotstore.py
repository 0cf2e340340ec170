"""
Dot stores: sets and maps whose contents are tagged with the ids (dots) of their writes.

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

from collections.abc import Mapping
from typing import TYPE_CHECKING, Generic, Protocol, Self, TypeVar

from attrs import evolve

from crdt.causal import CausalContext, Dot
from crdt.classes import field, frozen

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

__all__ = ["CausalLattice", "DotFun", "DotMap", "DotSet", "DotStore"]


class DotStore(Protocol):
    """A CRDT's contents, tagged with the ids (dots) of their writes. An empty store is falsy."""

    def __bool__(self) -> bool: ...

    def bottom(self) -> Self:
        """Return an empty CRDT store of the same type."""

    def dots(self) -> "Iterator[Dot]":
        """Yield the id of every write not yet removed, once for each key it is stored under."""

    def join(self, other: Self, context: CausalContext, other_context: CausalContext) -> Self:
        """Merge two CRDT stores, given the set of write ids that each replica has seen."""

    def leq(self, other: Self, context: CausalContext) -> bool:
        """
        Whether *other* reflects every removal and value change that this CRDT store has.

        *context* is the set of write ids that this store's replica has seen.
        """

    def only(self, dots: "Container[Dot]") -> Self:
        """Return the part of this CRDT store that the writes with the ids *dots* added."""


@frozen
class DotSet:
    """A CRDT building block: the ids of the writes that have not been removed, without values."""

    members: frozenset[Dot] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.members)

    def bottom(self) -> "DotSet":
        """Return an empty set of write ids."""
        return DotSet()

    def dots(self) -> "Iterator[Dot]":
        """Yield the ids of the writes that have not been removed, in no particular order."""
        return iter(self.members)

    def join(
        self, other: "DotSet", context: CausalContext, other_context: CausalContext
    ) -> "DotSet":
        """
        Merge two replicas' sets of write ids, dropping those that either has removed.

        An id is kept if both sets have it, or if the replica that lacks it has never seen it.
        """
        mine, theirs = self.members, other.members
        return DotSet(
            (mine & theirs)
            | frozenset(dot for dot in mine - theirs if dot not in other_context)
            | frozenset(dot for dot in theirs - mine if dot not in context)
        )

    def leq(self, other: "DotSet", context: CausalContext) -> bool:
        """Whether *other* has none of the write ids that this replica has seen and removed."""
        return all(dot not in context for dot in other.members - self.members)

    def only(self, dots: "Container[Dot]") -> "DotSet":
        """Return the subset of the write ids that are in *dots*."""
        return DotSet(frozenset(dot for dot in self.members if dot in dots))


@frozen
class DotFun:
    """A CRDT building block: the encoded value of each write not yet removed, by write id."""

    cells: Mapping[Dot, bytes] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self.cells)

    def bottom(self) -> "DotFun":
        """Return an empty map of write ids to values."""
        return DotFun()

    def dots(self) -> "Iterator[Dot]":
        """Yield the ids of the writes that have not been removed."""
        return iter(self.cells)

    def join(
        self, other: "DotFun", context: CausalContext, other_context: CausalContext
    ) -> "DotFun":
        """
        Merge two replicas' maps of write ids to values, dropping what either has removed.

        A write is kept if both maps have it, or if the replica that lacks it has never seen it.
        """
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

    def leq(self, other: "DotFun", context: CausalContext) -> bool:
        """
        Whether merging this map of writes into *other* would change none of *other*'s writes.

        It would if this replica has removed one of them. It also would if a faulty author reused a
        write id and this replica has the bytewise greater value, which wins.
        """
        return all(
            self.cells[dot] <= value if dot in self.cells else dot not in context
            for dot, value in other.cells.items()
        )

    def only(self, dots: "Container[Dot]") -> "DotFun":
        """Return the part of the map whose write ids are in *dots*."""
        return DotFun({dot: value for dot, value in self.cells.items() if dot in dots})


S = TypeVar("S", bound=DotStore)


@frozen
class DotMap(Generic[S]):
    """A CRDT map from encoded keys to sets of writes. A key goes when its last write is removed."""

    stores: Mapping[bytes, S] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self.stores)

    def bottom(self) -> "DotMap[S]":
        """Return a CRDT map with no keys."""
        return DotMap()

    def dots(self) -> "Iterator[Dot]":
        """Yield the ids of the writes, under any key, that have not been removed."""
        for store in self.stores.values():
            yield from store.dots()

    def join(
        self, other: "DotMap[S]", context: CausalContext, other_context: CausalContext
    ) -> "DotMap[S]":
        """Merge two CRDT maps key by key, given the write ids that each replica has seen."""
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

    def leq(self, other: "DotMap[S]", context: CausalContext) -> bool:
        """Whether *other* reflects, under every key, this replica's removals and value changes."""
        return all(
            self.stores.get(key, store.bottom()).leq(store, context)
            for key, store in other.stores.items()
        )

    def only(self, dots: "Container[Dot]") -> "DotMap[S]":
        """Return the map with only the writes whose ids are in *dots*, and no empty keys."""
        kept = ((key, store.only(dots)) for key, store in self.stores.items())
        return DotMap({key: store for key, store in kept if store})


class CausalLattice(Generic[S]):
    """
    Merge operations for CRDTs made of the current writes and the set of write ids ever seen.

    This mixin has no state. Each subclass is an attrs class that declares `store` and `context`.
    """

    __slots__ = ()

    store: S
    context: CausalContext

    def holding(self, store: S, context: CausalContext) -> Self:
        """Return a CRDT of the same type with the writes *store* and seen write ids *context*."""
        # Mypy cannot see that every user of this class is an attrs class with these two fields.
        return evolve(self, store=store, context=context)  # type: ignore[misc]

    def bottom(self) -> Self:
        """Return the CRDT's initial state, which has seen no writes."""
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

    def decompose(self) -> "Iterator[Self]":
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
