"""
Bundles: many old entries compressed into one row, without their derivable fields.

Only a header's timestamp, kind, author and grant are stored. The body hash and id are recomputed,
and `prev` is the id of the preceding entry. An entry takes 110 bytes instead of 400, of which 64
are its signature. Each bundle is unpacked and compared with its entries before it replaces them.

Bundles stay in the table of entries. A separate table would give upgraded homes a different first
page, on which salvage relies.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Any, Final

from capability.entry import Entry, Header
from capability.errors import FormError
from capability.ids import NodeKey, body_hash, entry_id
from capability.limits import BODY_BYTES_MAX
from crdt.codec import decode, encode
from crdt.errors import CodecError

#: Entries per bundle. More would hardly save space, and reading one entry reads them all.
BUNDLE_ENTRIES: Final = 256
#: Body bytes per bundle, which bounds the cost of reading one entry.
BUNDLE_BYTES_MAX: Final = 4 * 1024 * 1024
_SIGNATURE_BYTES: Final = 64
#: An upper bound on a bundle's bodies, signatures and columns.
_SIZE_MAX: Final = BUNDLE_BYTES_MAX + BODY_BYTES_MAX + BUNDLE_ENTRIES * 1024
#: The longest column. Passing it to the decoder avoids its scan for long arrays.
_LENGTH_MAX: Final = BUNDLE_ENTRIES
_COLUMNS: Final = 11
_LEVEL: Final = 6
_DEPTH_MAX: Final = 3


def pack_entries(entries: Sequence[Entry]) -> bytes:
    """
    Compress consecutive log entries into one blob (a bundle), for a single database row.

    Raises:
        ValueError: Unpacking would not reproduce them exactly.
    """
    headers = [entry.header for entry in entries]
    authors = tuple(dict.fromkeys(header.author for header in headers))
    leaves = tuple(dict.fromkeys(header.leaf for header in headers))
    last: dict[tuple[NodeKey, int], bytes] = {}
    prevs: list[bytes] = []
    for entry in entries:
        lane = entry.header.author, entry.header.lane
        prevs.append(b"" if last.get(lane) == entry.header.prev else entry.header.prev)
        last[lane] = entry.id
    stamps = [header.hlc for header in headers]
    columns = (
        authors,
        tuple(authors.index(header.author) for header in headers),
        leaves,
        tuple(leaves.index(header.leaf) for header in headers),
        bytes(header.lane for header in headers),
        tuple(header.kind for header in headers),
        tuple(header.seq for header in headers),
        # Small differences compress well.
        (stamps[0], *(b - a for a, b in pairwise(stamps))),
        tuple(prevs),
        tuple(len(entry.body) for entry in entries),
        b"".join(entry.body for entry in entries),
    )
    # Only a pruned log has this column: the signed size and hash of each blanked body.
    signed = tuple(
        (at, entry.header.body_len, entry.header.body_hash)
        for at, entry in enumerate(entries)
        if entry.is_blanked
    )
    stored = (*columns, signed) if signed else columns
    packed = zlib.compress(encode(stored, depth_max=_DEPTH_MAX), _LEVEL)
    # Signatures are incompressible.
    data = b"".join([*(entry.signature for entry in entries), packed])
    if unpack_entries(data, len(entries)) != list(entries):
        raise ValueError("cannot compress these log entries: decompressing would change them")
    return data


class Bundle:
    """
    Consecutive log entries that were compressed into one database row.

    They are kept as columns of fields until complete entries are needed.
    """

    __slots__ = ("_columns", "_ends", "_entries", "_signatures", "_signed")

    def __init__(self, data: bytes, count: int) -> None:
        """
        Decompress a bundle of *count* log entries from *data*.

        Raises:
            ValueError: The data is not a valid bundle.
        """
        at = count * _SIGNATURE_BYTES
        self._signatures = data[:at]
        self._entries = list[Entry]()
        try:
            opener = zlib.decompressobj()
            plain = opener.decompress(data[at:], _SIZE_MAX)
            columns: Any = decode(
                plain, size_max=_SIZE_MAX, depth_max=_DEPTH_MAX, length_max=_LENGTH_MAX
            )
            (signed,) = columns[_COLUMNS:] or ((),)
            columns = columns[:_COLUMNS]
            self._signed = {number: (size, hashed) for number, size, hashed in signed}
            _, author_indexes, _, leaf_indexes, lanes, kinds, seqs, stamps, prevs, sizes, _ = (
                columns
            )
            self._ends = list(accumulate(sizes, initial=0))
            counts = set(
                map(len, (author_indexes, leaf_indexes, lanes, kinds, seqs, stamps, prevs, sizes))
            )
        except (CodecError, TypeError, ValueError, zlib.error) as error:
            raise ValueError(
                f"cannot decode compressed log entries: {type(error).__name__}: {error}"
            ) from error
        if counts != {count}:
            raise ValueError(
                f"expected {count} entries in a compressed log row, found {sorted(counts)}"
            )
        self._columns = columns

    def __len__(self) -> int:
        return len(self._ends) - 1

    def peek(self, at: int) -> Entry:
        """Return the log entry at index *at* cheaply: without timestamp, hashes or signature."""
        authors, author_indexes, leaves, leaf_indexes, lanes, kinds, seqs, _, _, sizes, bodies = (
            self._columns
        )
        header = Header(
            *(
                authors[author_indexes[at]],
                lanes[at],
                seqs[at],
                b"",
                0,
                kinds[at],
                leaves[leaf_indexes[at]],
            ),
            *(sizes[at], b""),
        )
        body = bodies[self._ends[at] : self._ends[at + 1]]
        # Only this mark tells that a pruning has encrypted the body of a plain entry.
        return Entry(b"", header, b"", b"", body, is_blanked=at in self._signed)

    def entries(self) -> list[Entry]:
        """
        Return the bundle's complete log entries, recomputing hashes. Cost: 18 µs each, once.

        Raises:
            ValueError: The data is not a valid bundle.
        """
        if not self._entries:
            try:
                self._entries = list(self._rebuild())
            except (CodecError, FormError, LookupError, TypeError, OverflowError) as error:
                raise ValueError(
                    f"cannot decode compressed log entries: {type(error).__name__}: {error}"
                ) from error
        return self._entries

    def _rebuild(self) -> Iterator[Entry]:
        (
            authors,
            author_indexes,
            leaves,
            leaf_indexes,
            lanes,
            kinds,
            seqs,
            stamps,
            prevs,
            _,
            bodies,
        ) = self._columns
        rows = zip(
            author_indexes, leaf_indexes, lanes, kinds, seqs, accumulate(stamps), prevs, strict=True
        )
        last: dict[tuple[NodeKey, int], bytes] = {}
        for number, (author, leaf, lane, kind, seq, hlc, prev) in enumerate(rows):
            body = bodies[self._ends[number] : self._ends[number + 1]]
            key = authors[author], lane
            header = Header(
                *(key[0], lane, seq, prev or last[key], hlc, kind, leaves[leaf]),
                *(self._signed.get(number) or (len(body), body_hash(body))),
            )
            header_bytes = header.encode()
            at = number * _SIGNATURE_BYTES
            signature = self._signatures[at : at + _SIGNATURE_BYTES]
            last[key] = entry_id(header_bytes)
            yield Entry(last[key], header, header_bytes, signature, body, number in self._signed)


def unpack_entries(data: bytes, count: int) -> list[Entry]:
    """Decompress the *count* log entries in a bundle. Raises ValueError if it is invalid."""
    return Bundle(data, count).entries()


def count_fitting(entries: Sequence[Entry]) -> int:
    """Return how many of these log entries, from the first, fit in one bundle; at least one."""
    size = 0
    for count, entry in enumerate(entries):
        size += len(entry.body)
        if count and size > BUNDLE_BYTES_MAX:
            return count
    return len(entries)
