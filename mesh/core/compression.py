"""
Bytes packed where that helps, by zlib; what hashes fill is left as it is.

Pages of a snapshot are kept so in memory, and rows of events and the snapshot itself on disk.

    one part:   a stream of zlib
    several:    0x01, and for each run of parts: whether it is packed, its length in 8 bytes, it
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from itertools import groupby
from typing import Final

from crdt.errors import CodecError

#: What is squeezed begins with one of these bytes, and no array or record of ours does.
_SQUEEZED: Final = 0x78
_IN_RUNS: Final = 0x01
_LEVEL: Final = 1
#: So much is packed or left alike, by what its beginning says.
_PART_BYTES: Final = 64 * 1024
_SAMPLE_BYTES: Final = 1_024
_LENGTH_BYTES: Final = 8
#: So many times its bytes may come of what was squeezed, and a little more: ours gives four.
EXPANDED_TIMES_MAX: Final = 64
_EXPANDED_BYTES_MIN: Final = 64 * 1024


def squeeze(data: bytes) -> bytes:
    """
    *data* as it stands on disk: packed if that is shorter. Cost: 25 ns for each byte that packs.

    Hashes do not: a part that begins with nothing that packs is left as it is.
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
    """*data* itself if it would not be shorter, or shorter than `expand` believes."""
    packed = zlib.compress(data, _LEVEL)
    return packed if len(packed) < len(data) <= _expanded_max(packed) else data


def _packs(part: bytes) -> bool:
    sample = part[:_SAMPLE_BYTES]
    return _is_worth(len(zlib.compress(sample, _LEVEL)), len(sample))


def _is_worth(packed: int, plain: int) -> bool:
    """Less than a fifth does not pay for unpacking."""
    return 5 * packed < 4 * plain


def _expanded_max(packed: bytes) -> int:
    return len(packed) * EXPANDED_TIMES_MAX + _EXPANDED_BYTES_MIN


def expand(data: bytes) -> bytes:
    """
    What was squeezed, or was put there by an earlier version as it was.

    Raises:
        CodecError: It is damaged, or was made to fill the memory.
    """
    if data[:1] == bytes((_SQUEEZED,)):
        return inflate(data, _expanded_max(data))
    return b"".join(_runs(data)) if data[:1] == bytes((_IN_RUNS,)) else data


def _runs(data: bytes) -> Iterator[bytes | memoryview]:
    # All runs together, or many small ones would fill the memory.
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
    """What a stream of zlib has. Raises CodecError if it is none, or has over *most* bytes."""
    opener = zlib.decompressobj()
    try:
        found = opener.decompress(data, max(most, 1))
    except zlib.error as error:
        raise CodecError(f"{len(data)} bytes cannot be decompressed: {error}") from error
    if not opener.eof:
        raise CodecError(f"{len(data)} bytes are truncated or expand beyond the limit")
    return found
