"""
Registers: last-writer-wins, and multi-value, which keeps all concurrent writes.

Source: Shapiro, Preguica, Baquero, Zawirski: A comprehensive study of Convergent and Commutative
    Replicated Data Types, INRIA RR-7506, 2011, section 3.2; the multi-value register with dots:
    Almeida, Shoker, Baquero, JPDC 2018, https://arxiv.org/abs/1603.01529.
Differs: last-writer-wins writes are totally ordered by stamp, replica and encoded value, so even a
    replica that repeats a stamp cannot break convergence.
"""

from collections.abc import Iterator

from crdt.causal import CausalContext
from crdt.classes import field, frozen
from crdt.codec import Value, encode
from crdt.dotstore import CausalLattice, DotFun
from crdt.encoded import decoded, sorted_values

__all__ = ["LWWRegister", "MVRegister"]


@frozen(order=True)
class LWWRegister:
    """
    A last-writer-wins register CRDT.

    It keeps the write with the greatest (timestamp, replica, encoded value). Timestamp 0 means that
    the register was never written.
    """

    stamp: int = 0
    replica: bytes = b""
    encoded: bytes = b""

    @property
    def value(self) -> Value:
        """The register's current value; None if it was never written."""
        return decoded(self.encoded) if self.stamp else None

    def write(self, *, replica: bytes, stamp: int, value: Value) -> LWWRegister:
        """Return a delta that sets the register to *value*. It loses to any later write."""
        assert stamp > 0, stamp
        return LWWRegister(stamp, replica, encode(value))

    def bottom(self) -> LWWRegister:
        """Return the register's initial state, in which it was never written."""
        return LWWRegister()

    def join(self, other: LWWRegister) -> LWWRegister:
        """Merge two registers by keeping the later write."""
        # The stamps nearly always differ, and comparing only them is ten times faster.
        if self.stamp != other.stamp:
            return self if self.stamp > other.stamp else other
        return max(self, other)

    def leq(self, other: LWWRegister) -> bool:
        """Whether the write in *other* is the same as this one or later."""
        return self.stamp < other.stamp or (self.stamp == other.stamp and self <= other)

    def decompose(self) -> Iterator[LWWRegister]:
        """Split the register into minimal states: itself, or nothing if it was never written."""
        if self.stamp:
            yield self


@frozen
class MVRegister(CausalLattice[DotFun]):
    """A register that keeps every write not yet overwritten: several if they are concurrent."""

    store: DotFun = field(factory=DotFun)
    context: CausalContext = field(factory=CausalContext)

    def values(self) -> tuple[Value, ...]:
        """Return the register's distinct concurrent values, sorted by their serialized bytes."""
        return sorted_values(self.store.cells.values())

    def write(self, *, replica: bytes, value: Value) -> MVRegister:
        """Return a delta that replaces all values this replica has seen with *value*."""
        dot = self.context.next_dot(replica)
        return MVRegister(DotFun({dot: encode(value)}), CausalContext.of((dot, *self.store.dots())))

    def clear(self) -> MVRegister:
        """Return a delta that removes all values this replica has seen; concurrent ones survive."""
        return MVRegister(DotFun(), CausalContext.of(self.store.dots()))
