"""
The size of a state: in elements, as the paper counts, and in bytes of our codec.

An element is one join-irreducible part: a set element, or an entry of a counter or map.
"""

from crdt.codec import encode
from crdt.counters import PNCounter
from crdt.maps import GMap
from crdt.registers import LWWRegister
from crdt.sets import GSet
from simulations.literature.workloads import State

__all__ = ["array_bytes", "elements", "int_bytes", "state_bytes"]


def elements(state: State) -> int:
    """Count a CRDT state's join-irreducible elements: set members, or counter or map entries."""
    match state:
        case GSet():
            return len(state.members)
        case PNCounter():
            return sum((up > 0) + (down > 0) for up, down in state.totals.values())
        case GMap():
            return len(state.cells)
        case _:
            raise TypeError(f"cannot measure a CRDT of the unsupported type {type(state).__name__}")


def array_bytes(length: int) -> int:
    """Return the size in bytes of the MessagePack header of an array with *length* elements."""
    return 1 if length < 16 else 3 if length < 65_536 else 5


def int_bytes(number: int) -> int:
    """Return the MessagePack size of a non-negative integer in bytes, without encoding it."""
    for size, end in ((1, 1 << 7), (2, 1 << 8), (3, 1 << 16), (5, 1 << 32)):
        if number < end:
            return size
    return 9


def state_bytes(state: State) -> int:
    """
    Return the encoded size of a CRDT set, counter or map in bytes.

    It is an array of members, of (replica, count), or of (key, timestamp, value). Counters'
    decrements and the ids of map entries' writers are left out: the benchmark never decrements and
    has one writer per key, so they would unfairly inflate the published algorithms' traffic.
    """
    match state:
        case GSet(members):
            return array_bytes(len(members)) + sum(map(len, members))
        case PNCounter(totals):
            return array_bytes(len(totals)) + sum(
                len(encode((replica, up))) for replica, (up, _) in totals.items()
            )
        case GMap(_, cells):
            return array_bytes(len(cells)) + sum(
                len(key) + _register_bytes(cell) for key, cell in cells.items()
            )
        case _:
            raise TypeError(f"cannot measure a CRDT of the unsupported type {type(state).__name__}")


def _register_bytes(cell: object) -> int:
    assert isinstance(cell, LWWRegister), cell
    return array_bytes(3) + int_bytes(cell.stamp) + len(cell.encoded)
