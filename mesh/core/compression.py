"""
Selective zlib compression that skips incompressible data such as hashes.

Used for snapshot pages in memory, and for event rows and the snapshot on disk.

    one part:   a zlib stream
    several:    0x01, then per run of parts: a compressed flag, an 8-byte length, the data
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from itertools import groupby
from typing import Final

from crdt.errors import CodecError

#: Compressed data starts with one of these bytes; no encoded array or record does.
_SQUEEZED: Final = 0x78
_IN_RUNS: Final = 0x01
_LEVEL: Final = 1
#: Size of a part. Its first bytes decide whether the whole part is compressed.
_PART_BYTES: Final = 64 * 1024
_SAMPLE_BYTES: Final = 1_024
_LENGTH_BYTES: Final = 8
#: Approximate limit on the expansion ratio. Real data expands about four times.
EXPANDED_TIMES_MAX: Final = 64
_EXPANDED_BYTES_MIN: Final = 64 * 1024


def squeeze(data: bytes) -> bytes:
    """
    Return *data* in its stored form: compressed if that is shorter.

    Cost: 25 ns per compressed byte. A part whose start does not compress is left as it is.
    """
    if len(data) <= _PART_BYTES:
        return _packed(data)
    parts = (data[at : at + _PART_BYTES] for at in range(0, len(data), _PART_BYTES))
    found = [bytes((_IN_RUNS,))]
    for packs, run in groupby(parts, key=_packs):
        plain = b"".join(run)
        some = _packed(plain) if packs else plain
        found += (bytes((some is not plain,)), len(some).to_bytes(_LENGTH_BYTES, "big"), some)
    if not _is_worth(sum(map(len, found)), len(data)):
        return data
    packed = b"".join(found)
    return packed if len(data) <= _expanded_max(packed) else data


def _packed(data: bytes) -> bytes:
    """Compress *data*, unless that saves too little or exceeds the ratio that `expand` accepts."""
    packed = zlib.compress(data, _LEVEL)
    return packed if len(packed) < len(data) <= _expanded_max(packed) else data


def _packs(part: bytes) -> bool:
    sample = part[:_SAMPLE_BYTES]
    return _is_worth(len(zlib.compress(sample, _LEVEL)), len(sample))


def _is_worth(packed: int, plain: int) -> bool:
    """Whether compression saves at least a fifth, which justifies the cost of decompressing."""
    return 5 * packed < 4 * plain


def _expanded_max(packed: bytes) -> int:
    return len(packed) * EXPANDED_TIMES_MAX + _EXPANDED_BYTES_MIN


def expand(data: bytes) -> bytes:
    """
    Decompress *data*. Uncompressed data from an earlier version is returned unchanged.

    Raises:
        CodecError: The data is damaged or is a decompression bomb.
    """
    if data[:1] == bytes((_SQUEEZED,)):
        return inflate(data, _expanded_max(data))
    return b"".join(_runs(data)) if data[:1] == bytes((_IN_RUNS,)) else data


def _runs(data: bytes) -> Iterator[bytes | memoryview]:
    # The limit covers all runs together; otherwise many small runs could exhaust memory.
    view, left, at = memoryview(data), _expanded_max(data), 1
    while at < len(data):
        start = at + 1 + _LENGTH_BYTES
        packs, end = data[at], start + int.from_bytes(data[at + 1 : start], "big")
        if packs > 1 or end > len(data):
            raise CodecError(f"{len(data)} bytes are not a valid sequence of compressed runs")
        found = inflate(view[start:end], left) if packs else view[start:end]
        left, at = left - len(found), end
        yield found


def inflate(data: bytes | memoryview, most: int) -> bytes:
    """Decompress a zlib stream. Raises CodecError if it is invalid or exceeds *most* bytes."""
    opener = zlib.decompressobj()
    try:
        found = opener.decompress(data, max(most, 1))
    except zlib.error as error:
        raise CodecError(f"{len(data)} bytes cannot be decompressed: {error}") from error
    if not opener.eof:
        raise CodecError(f"{len(data)} bytes are truncated or expand beyond the limit")
    return found
