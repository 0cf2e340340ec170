"""
The pieces in which a log is lent to a new member.

Each is the sizes of two parts in four bytes each, a canonical array that begins with its kind, and
bytes, which are looked at later.

    1 entries   first, last; bundle       as in the log, ascending and without a gap
    2 touches   [Worknode, n, more]…      which entries a Worknode's fold depends on
    3 proof     author, lane; fork proof
    4 snapshot  n; data
    5 some      n…; bundle                entries that a start reads, ascending
    6 page      number; data              of the snapshot's entry table
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO, Final

from crdt.codec import Value, decode, encode
from crdt.errors import CodecError

ENTRIES, TOUCHES, PROOF, SNAPSHOT, SOME, PAGE = 1, 2, 3, 4, 5, 6
#: While a new member has the state and not the log: who lends it, and how far it has come.
META_BEHIND: Final = "lent_behind"
#: Rows of the index in one piece.
TOUCHES_PAGE: Final = 4_096
#: One piece: the snapshot of two million Worknodes. A guess.
PIECE_BYTES_MAX: Final = 2 * 1024 * 1024 * 1024
_SIZE_BYTES: Final = 4


def piece(*fields: Value, data: bytes = b"") -> bytes:
    """One piece of the stream."""
    return head_of(*fields, size=len(data)) + data


def head_of(*fields: Value, size: int) -> bytes:
    """What a piece has before its *size* bytes."""
    head = encode(fields)
    return len(head).to_bytes(_SIZE_BYTES, "big") + size.to_bytes(_SIZE_BYTES, "big") + head


def read_pieces(file: BinaryIO) -> Iterator[tuple[Any, ...]]:
    """
    The pieces in a file.

    Raises:
        ValueError: It is cut short, or has something else in it.
    """
    while sizes := file.read(2 * _SIZE_BYTES):
        head, length = (int.from_bytes(part, "big") for part in (sizes[:4], sizes[4:]))
        if len(sizes) < 2 * _SIZE_BYTES or max(head, length) > PIECE_BYTES_MAX:
            raise ValueError(f"truncated or oversized chunk of {length} bytes")
        try:
            fields = decode(file.read(head), size_max=head, length_max=TOUCHES_PAGE + 1)
        except CodecError as error:
            raise ValueError(f"invalid chunk header of {length} bytes: {error}") from error
        data = file.read(length)
        if not isinstance(fields, tuple) or not fields or len(data) < length:
            raise ValueError("a chunk is truncated or its header is not an array")
        yield (*fields, data)


def split(data: bytes) -> tuple[bytes, bytes]:
    """The whole pieces with which *data* begin, and the beginning of the next one."""
    at = 0
    while at + 2 * _SIZE_BYTES <= len(data):
        sizes = data[at : at + 2 * _SIZE_BYTES]
        end = at + len(sizes) + sum(int.from_bytes(part, "big") for part in (sizes[:4], sizes[4:]))
        if end > len(data):
            break
        at = end
    return data[:at], data[at:]
