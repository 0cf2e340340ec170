"""
Fractional indexing: a position between two siblings, as bytes that sort.

Appending and prepending use a counter, so a thousand appended siblings need two bytes each instead
of a hundred. A position at the end is k bytes 0xff followed by a number of k + 1 bytes; one at the
start mirrors that with 0x00. Between two siblings, the midpoint is taken. No position ends in 0x00,
since nothing would fit between it and its own prefix.

Source: Figma, "Realtime editing of ordered sequences", 2017; the counters at the ends are from D.
    Greenspan, "Implementing fractional indexing", 2020,
    https://observablehq.com/@dgreensp/implementing-fractional-indexing.
Differs: bytes instead of digits, and a limit: if 64 bytes do not suffice, the left position is
    reused and the siblings' ids break the tie.
"""

from __future__ import annotations

from typing import Final

from capability.limits import POSITION_BYTES_MAX

_FIRST: Final = b"\x80"


def between(left: bytes | None, right: bytes | None, *, jitter: bytes = b"") -> bytes:
    """
    Return a sort key that places an item between two siblings (fractional indexing).

    Args:
        left: The position of the previous sibling; None if there is none.
        right: The position of the next sibling; None if there is none.
        jitter: Bytes to append, so that two concurrent insertions get different positions.

    Returns:
        At most 64 bytes, strictly between the two. If they are equal, reversed or too close, it is
            *left*, and item ids break the tie.
    """
    if left is None and right is None:
        position: bytes | None = _FIRST
    elif right is None:
        assert left is not None
        position = _after(left)
    elif left is None:
        position = _before(right)
    else:
        position = _middle(left, right)
    if position is None or len(position) > POSITION_BYTES_MAX:
        return left or b""
    return (position + jitter)[:POSITION_BYTES_MAX].rstrip(b"\0") if jitter else position


def _leading(position: bytes, byte: int) -> int:
    return len(position) - len(position.lstrip(bytes((byte,))))


def _after(left: bytes) -> bytes | None:
    level = _leading(left, 0xFF)
    body = left[level : 2 * level + 1].ljust(level + 1, b"\0")
    number = int.from_bytes(body, "big") + 1
    number += number & 0xFF == 0
    grown = number.to_bytes(level + 2, "big")[1:]
    if number >> 8 * (level + 1) or grown[0] == 0xFF:
        # The counter of this width is exhausted: add a 0xff, and start a wider one at 1.
        return b"\xff" * (level + 1) + (1).to_bytes(level + 2, "big")
    return b"\xff" * level + grown


def _before(right: bytes) -> bytes | None:
    if not right.strip(b"\0"):
        # Nothing sorts before b"", or fits before a run of zeros.
        return None
    level = _leading(right, 0)
    body = right[level : 2 * level + 1].ljust(level + 1, b"\0")
    # Never use the number itself: it is a prefix of *right*, so nothing could be appended to it.
    number = int.from_bytes(body, "big") - 1
    number -= number & 0xFF == 0
    if number <= 0 or number >> 8 * level == 0:
        return bytes(level + 1) + b"\xff" * (level + 2)
    return bytes(level) + number.to_bytes(level + 1, "big")


def _middle(left: bytes, right: bytes) -> bytes | None:
    if left >= right:
        return None
    position = bytearray()
    bounded = True
    for at in range(POSITION_BYTES_MAX):
        low = left[at] if at < len(left) else 0
        high = right[at] if bounded and at < len(right) else 256
        if bounded and at >= len(right):
            # `right` is `left` followed by zeros, so nothing lies between them.
            return None
        if high - low > 1:
            position.append((low + high) // 2)
            return bytes(position)
        position.append(low)
        bounded = bounded and high == low
    return None
