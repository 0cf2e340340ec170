"""
Column-wise validation of plain register writes, the most common operations.

`parse_op` validates one untrusted operation in 5 µs. Register writes with scalar values and no
citations can be validated faster by column, from each column's set of types and its minimum and
maximum. All other operations go through `parse_op`. A test checks that both accept the same
operations.
"""

from __future__ import annotations

from typing import Final, cast

from capability.form import Value
from capability.ops import NS_CONFIG, OP_REGISTER
from crdt.classes import frozen
from crdt.codec import INT_MAX, INT_MIN

__all__ = ["Registers", "registers"]

_FIELDS: Final = 7
_ONLY_INT: Final = {int}
_SCALARS: Final = frozenset({type(None), bool, int, str, bytes})


@frozen
class Registers:
    """
    Register writes as columns of table indexes and values.

    Op indexes[i] writes values[i] to field (spaces[i], names[i]) of nodes[i]. *are_all* is true if
    the body has no other ops.
    """

    are_all: bool
    indexes: tuple[int, ...]
    ages: tuple[int, ...]
    nodes: tuple[int, ...]
    spaces: tuple[int, ...]
    names: tuple[int, ...]
    values: tuple[Value, ...]


def _within(column: tuple[Value, ...], most: int) -> bool:
    if set(map(type, column)) != _ONLY_INT:
        return False
    numbers = cast("tuple[int, ...]", column)
    return min(numbers) >= 0 and max(numbers) <= most


def registers(ops: tuple[Value, ...], *, nodes: int, names: int) -> Registers | None:
    """
    Validate an entry's simple register writes, and return them as columns.

    Args:
        ops: The entry's unvalidated operations.
        nodes: Length of the entry's table of item ids.
        names: Length of its table of field names.

    Returns:
        None if there are no such writes or one is malformed. If `are_all` is set, every part of
        every operation has a valid type and range, and none contains a nested value.

    Cost: 0.3 µs per operation.
    """
    if set(map(type, ops)) != {tuple}:
        return None
    rows = cast("tuple[tuple[Value, ...], ...]", ops)
    indexes = tuple(
        [
            i
            for i, row in enumerate(rows)
            if len(row) == _FIELDS and row[0] == OP_REGISTER and row[3] == ()
        ]
    )
    if not indexes:
        return None
    are_all = len(indexes) == len(rows)
    picked = rows if are_all else [rows[i] for i in indexes]
    codes, ages, at, cites, spaces, named, values = zip(*picked, strict=True)
    # Check types as well as values, because 3.0 == 3.
    good = (
        set(map(type, codes)) == _ONLY_INT
        and set(map(type, cites)) == {tuple}
        and _within(ages, INT_MAX)
        and _within(at, nodes - 1)
        and _within(spaces, NS_CONFIG)
        and _within(named, names - 1)
        and _are_scalars(values)
    )
    return Registers(are_all, indexes, ages, at, spaces, named, values) if good else None


def _are_scalars(values: tuple[Value, ...]) -> bool:
    kinds = set(map(type, values))
    if not kinds <= _SCALARS:
        return False
    numbers = [value for value in values if type(value) is int] if int in kinds else [0]
    return min(numbers) >= INT_MIN and max(numbers) <= INT_MAX
