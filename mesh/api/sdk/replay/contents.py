"""
The contents of the large values in a step's closure or `self`.

A call's digest has only a small sample of such a value, in which two scanned pages may be equal.
Reading more at each call would slow down every step beside a data set. So the contents are read
only after a step has raised, when it matters whether two calls are for the same item.
"""

from __future__ import annotations

import math
import sys
import zlib
from collections.abc import Sequence
from typing import Any, Final

#: How many bytes or characters are read for one call, which is enough for a photo of 20 megapixels.
#: Larger contents are sampled: this much of them is read, in evenly spread blocks.
_READ_BYTES_MAX: Final = 64 * 1024 * 1024
#: The length of a block. A prime, so that the blocks do not all hit the same columns of an image.
_BLOCK_MEMBERS: Final = 4_093


class Contents:
    """The texts, bytes and NumPy arrays that one call's digest has abridged."""

    def __init__(self, values: Sequence[Any] = ()) -> None:
        self._values = values
        self._checksum = ""

    def checksum(self) -> str:
        """
        Return a checksum of the values as they were when this method was first called.

        It is the same in any process. It is empty if there are no values, or if they were released
        before that call.
        """
        if self._values:
            spacing = math.ceil(sum(map(_size, self._values)) / _READ_BYTES_MAX)
            # A sum ignores the order, which for the members of a set differs in each process.
            total = sum(_checksum(value, spacing) for value in self._values)
            self._checksum = f"{total:x}"
            self.release()
        return self._checksum

    def release(self) -> None:
        """Let go of the values, which would otherwise stay in memory until the run ends."""
        self._values = ()


def _size(value: Any) -> int:
    return len(value) if isinstance(value, str | bytes | bytearray) else int(value.nbytes)


def _checksum(value: Any, spacing: int) -> int:
    """Return the checksum of one in every *spacing* blocks of *value*."""
    members = value
    if not isinstance(value, str | bytes | bytearray):
        array = sys.modules["numpy"].asarray(value)
        # `ravel` is faster than `flat`, but would copy an array that is not contiguous.
        members = array.ravel() if array.flags.c_contiguous else array.flat
    checksum = 0
    for start in range(0, len(members), spacing * _BLOCK_MEMBERS):
        block = members[start : start + _BLOCK_MEMBERS]
        checksum = zlib.crc32(_bytes_of(block), checksum)
    return checksum


def _bytes_of(block: Any) -> bytes:
    if isinstance(block, str):
        return block.encode(errors="surrogatepass")
    return bytes(block if isinstance(block, bytes | bytearray) else block.tobytes())
