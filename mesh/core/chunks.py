"""
The chunk format in which a log is transferred to a new member.

A chunk is two 4-byte sizes, a header (a canonical array that starts with the chunk's kind), and a
payload that is decoded later.

    1 entries   first, last; bundle       as in the log, ascending and contiguous
    2 touches   [item, n, more]…          the entries on which an item's state depends
    3 proof     author, lane; fork proof
    4 snapshot  n; data
    5 some      n…; bundle                entries needed at start-up, ascending
    6 page      number; data              a page of the snapshot's entry table
    7 pruning   ; order and manifest      first, if the log is pruned
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO, Final

from crdt.codec import Value, decode, encode
from crdt.errors import CodecError

ENTRIES = 1
TOUCHES = 2
PROOF = 3
SNAPSHOT = 4
STARTUP_ENTRIES = 5
PAGE = 6
PRUNING = 7
#: Set while a new member has the state but not the log: the sender and the backfill position.
META_BACKFILL: Final = "lent_behind"
#: Index rows per chunk.
TOUCHES_PAGE: Final = 4_096
#: Maximum chunk size: an estimate for the snapshot of two million items.
CHUNK_BYTES_MAX: Final = 2 * 1024 * 1024 * 1024
_SIZE_BYTES: Final = 4


def encode_chunk(*fields: Value, data: bytes = b"") -> bytes:
    """Encode one chunk of a loan."""
    return encode_chunk_header(*fields, size=len(data)) + data


def encode_chunk_header(*fields: Value, size: int) -> bytes:
    """Encode the sizes and header that precede a state-transfer chunk's payload of *size* bytes."""
    head = encode(fields)
    return len(head).to_bytes(_SIZE_BYTES, "big") + size.to_bytes(_SIZE_BYTES, "big") + head


def read_chunks(file: BinaryIO) -> Iterator[tuple[Any, ...]]:
    """
    Yield each chunk of a loan's file, as (*header, payload).

    Raises:
        ValueError: The file is truncated or malformed.
    """
    while sizes := file.read(2 * _SIZE_BYTES):
        head, length = (int.from_bytes(part, "big") for part in (sizes[:4], sizes[4:]))
        if len(sizes) < 2 * _SIZE_BYTES or max(head, length) > CHUNK_BYTES_MAX:
            raise ValueError(
                f"the state transfer has a truncated or oversized chunk of {length} bytes"
            )
        try:
            fields = decode(file.read(head), size_max=head, length_max=TOUCHES_PAGE + 1)
        except CodecError as error:
            raise ValueError(
                f"the state transfer has an invalid chunk header of {head} bytes: {error}"
            ) from error
        data = file.read(length)
        if not isinstance(fields, tuple) or not fields or len(data) < length:
            raise ValueError(
                "a chunk of the state transfer is truncated, or its header is not an array"
            )
        yield (*fields, data)


def split(data: bytes) -> tuple[bytes, bytes]:
    """Split received state-transfer bytes into complete chunks and the incomplete remainder."""
    offset = 0
    while offset + 2 * _SIZE_BYTES <= len(data):
        sizes = data[offset : offset + 2 * _SIZE_BYTES]
        end = (
            offset
            + len(sizes)
            + sum(int.from_bytes(part, "big") for part in (sizes[:4], sizes[4:]))
        )
        if end > len(data):
            break
        offset = end
    return data[:offset], data[offset:]
