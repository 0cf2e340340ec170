"""
The lattice protocol: a join-semilattice with a bottom and join-irreducible parts.

A replica's state only grows: `state = state.join(delta)`. Mutators are pure and return such a
delta. Deltas can be joined into a group, and joining one twice, late or out of order gives the same
result, so the network may duplicate and reorder them, and lost ones can be resent.

Source: Shapiro, Preguica, Baquero, Zawirski: Conflict-free Replicated Data Types, SSS 2011; Enes,
    Almeida, Baquero, Leitao: Efficient Synchronization of State-based CRDTs, ICDE 2019, join
    decompositions and optimal deltas, https://arxiv.org/abs/1803.02750.
"""

from collections.abc import Iterable
from typing import Protocol, Self

__all__ = ["Lattice", "delta", "join_all"]


class Lattice(Protocol):
    """A join-semilattice. Tests check its laws for each type."""

    def bottom(self) -> Self:
        """Return the empty state of this CRDT type, with which a replica starts."""

    def join(self, other: Self) -> Self:
        """Merge two CRDT states: return the smallest state that includes both."""

    def leq(self, other: Self) -> bool:
        """Whether merging this CRDT state into *other* would leave *other* unchanged."""

    def decompose(self) -> Iterable[Self]:
        """
        Split the state into join-irreducible states, in a fixed order.

        Their join is this state. None is a join of the others, and bottom has none.
        """


def join_all[L: Lattice](states: Iterable[L], bottom: L) -> L:
    """Merge all the CRDT *states* into one. Return the empty state *bottom* if there are none."""
    joined = bottom
    for state in states:
        joined = joined.join(state)
    return joined


def delta[L: Lattice](a: L, b: L) -> L:
    """
    Return the smallest CRDT state that, merged into *b*, has the same effect as merging *a*.

    Cost: O(parts of a) comparisons and joins, which suits small states. The `delta_since` methods
    of the larger types are tested against this definition.
    """
    return join_all((part for part in a.decompose() if not part.leq(b)), a.bottom())
