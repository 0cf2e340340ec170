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
_ZLIB_MAGIC: Final = 0x78
_RUNS_MAGIC: Final = 0x01
_LEVEL: Final = 1
#: Size of a part. Its first bytes decide whether the whole part is compressed.
_PART_BYTES: Final = 64 * 1024
_SAMPLE_BYTES: Final = 1_024
_LENGTH_BYTES: Final = 8
#: Approximate limit on the expansion ratio. Real data expands about four times.
EXPANSION_RATIO_MAX: Final = 64
_EXPANDED_BYTES_MIN: Final = 64 * 1024


def compress(data: bytes) -> bytes:
    """
    Compress *data* with zlib for storage, or return it unchanged if that saves too little.

    Cost: 25 ns per compressed byte. A part whose start does not compress is left as it is.
    """
    if len(data) <= _PART_BYTES:
        return _compress_if_smaller(data)
    parts = (data[offset : offset + _PART_BYTES] for offset in range(0, len(data), _PART_BYTES))
    output = [bytes((_RUNS_MAGIC,))]
    for is_compressed, run in groupby(parts, key=_is_compressible):
        plain = b"".join(run)
        stored = _compress_if_smaller(plain) if is_compressed else plain
        output += (
            bytes((stored is not plain,)),
            len(stored).to_bytes(_LENGTH_BYTES, "big"),
            stored,
        )
    if not _saves_enough(sum(map(len, output)), len(data)):
        return data
    packed = b"".join(output)
    return packed if len(data) <= _expanded_max(packed) else data


def _compress_if_smaller(data: bytes) -> bytes:
    """Compress *data*, unless it would not shrink or would look like a decompression bomb."""
    packed = zlib.compress(data, _LEVEL)
    return packed if len(packed) < len(data) <= _expanded_max(packed) else data


def _is_compressible(part: bytes) -> bool:
    sample = part[:_SAMPLE_BYTES]
    return _saves_enough(len(zlib.compress(sample, _LEVEL)), len(sample))


def _saves_enough(packed: int, plain: int) -> bool:
    """Whether compression saves at least a fifth, which justifies the cost of decompressing."""
    return 5 * packed < 4 * plain


def _expanded_max(packed: bytes) -> int:
    return len(packed) * EXPANSION_RATIO_MAX + _EXPANDED_BYTES_MIN


def decompress(data: bytes) -> bytes:
    """
    Decompress *data*. Uncompressed data from an earlier version is returned unchanged.

    Raises:
        CodecError: The data is damaged or is a decompression bomb.
    """
    if data[:1] == bytes((_ZLIB_MAGIC,)):
        return inflate(data, _expanded_max(data))
    return b"".join(_runs(data)) if data[:1] == bytes((_RUNS_MAGIC,)) else data


def _runs(data: bytes) -> Iterator[bytes | memoryview]:
    # The limit covers all runs together; otherwise many small runs could exhaust memory.
    view = memoryview(data)
    budget = _expanded_max(data)
    offset = 1
    while offset < len(data):
        start = offset + 1 + _LENGTH_BYTES
        is_compressed = data[offset]
        end = start + int.from_bytes(data[offset + 1 : start], "big")
        if is_compressed > 1 or end > len(data):
            raise CodecError(f"{len(data)} bytes of compressed data have a damaged section header")
        expanded = inflate(view[start:end], budget) if is_compressed else view[start:end]
        budget = budget - len(expanded)
        offset = end
        yield expanded


def inflate(data: bytes | memoryview, bytes_max: int) -> bytes:
    """Decompress a zlib stream. Raises CodecError if it is invalid or exceeds *bytes_max* bytes."""
    decompressor = zlib.decompressobj()
    try:
        expanded = decompressor.decompress(data, max(bytes_max, 1))
    except zlib.error as error:
        raise CodecError(f"{len(data)} bytes cannot be decompressed: {error}") from error
    if not decompressor.eof:
        raise CodecError(
            f"{len(data)} bytes of compressed data are truncated or expand beyond the limit"
        )
    return expanded
