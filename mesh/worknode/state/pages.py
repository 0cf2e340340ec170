"""
Pages: batches of serialized item records. Start-up decodes none, and snapshots reuse them.

For each record, a page lists its id, its flags and its hash. The page is decoded when one of its
records is read, and rebuilt when one has changed.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Final

from capability.ids import ID_BYTES, WORKNODE_BYTES, ZERO_ID, WorknodeId
from crdt.classes import define, field
from crdt.codec import encode_bytes, unpack
from mesh.core.compression import compress, decompress

#: Records per page. Reading one decodes the whole page, which takes 0.5 ms.
PAGE_RECORDS: Final = 256
#: The limit for pages of any kind, including those that a peer sends.
_SPLIT_MAX: Final = 4_096
_HEAD: Final = itemgetter(0)


@define(eq=False)
class Page:
    """
    The packed records of *nodes*, stored in a snapshot and decoded on first use.

    `leaves` are their concatenated hashes, with zeros for an empty item.
    """

    nodes: Sequence[WorknodeId]
    leaves: bytes
    #: The flags of each record.
    marks: bytes
    data: bytes
    #: Whether one of its records has been superseded.
    is_stale: bool = False
    _records: dict[WorknodeId, bytes] = field(factory=dict, repr=False)

    @classmethod
    def of(
        cls,
        rows: Sequence[tuple[WorknodeId, bytes]],
        leaves: Mapping[WorknodeId, bytes],
        *,
        is_kept: bool = True,
    ) -> Page:
        """
        Build a page from (id, packed record) pairs and their hashes.

        Compression takes 3 ms, so it is done only if the page outlives this snapshot (*is_kept*).
        """
        nodes, records = zip(*rows, strict=True)
        data = encode_bytes(*records)
        found = b"".join(leaves.get(node, ZERO_ID) for node in nodes)
        return cls(nodes, found, bytes(map(_HEAD, records)), compress(data) if is_kept else data)

    @classmethod
    def checked(cls, joined_ids: bytes, leaves: bytes, marks: bytes, data: bytes) -> Page:
        """Build a page from stored fields. Raises TypeError or ValueError if they do not match."""
        nodes: tuple[WorknodeId, ...] = split_joined(joined_ids, WORKNODE_BYTES)
        is_even = len(nodes) == len(marks) == len(leaves) / ID_BYTES
        if not is_even or {type(leaves), type(marks), type(data)} != {bytes}:
            raise ValueError(
                f"a stored page is inconsistent: it has {len(nodes)} item ids, "
                f"{len(marks)} flag bytes and {len(leaves)} bytes of hashes"
            )
        return cls(nodes, leaves, marks, data)

    @property
    def is_full(self) -> bool:
        return len(self.nodes) >= PAGE_RECORDS

    def records(self) -> Mapping[WorknodeId, bytes]:
        """
        Return the records by id. The page is decoded once.

        Raises:
            CodecError, TypeError, ValueError: The bytes are invalid, or do not match the page's
                index.
        """
        if not self._records:
            plain = decompress(self.data)
            # The bytes may come from a peer.
            rows = unpack(plain, size_max=len(plain), depth_max=1, length_max=len(self.nodes))
            if not isinstance(rows, tuple) or set(map(type, rows)) != {bytes}:
                raise ValueError("a stored page does not decode to a list of serialized records")
            if bytes(map(_HEAD, rows)) != self.marks:  # type: ignore[arg-type]
                raise ValueError("the records in a stored page do not match the flags in its index")
            self._records = dict(zip(self.nodes, rows, strict=True))  # type: ignore[arg-type]
        return self._records

    def mark(self, node: WorknodeId) -> int:
        """Return the flags of an item's record: created, claimed, finished."""
        return self._records[node][0] if self._records else self.marks[self.nodes.index(node)]


def split_joined[Id: bytes](joined: bytes, size: int) -> tuple[Id, ...]:
    """Split concatenated ids or hashes of *size* bytes each; ValueError if the length is wrong."""
    count, rest = divmod(len(joined), size)
    if rest or count > _SPLIT_MAX:
        raise ValueError(
            f"cannot split {len(joined)} bytes into at most {_SPLIT_MAX} ids of {size} bytes each"
        )
    return struct.unpack(f"{size}s" * count, joined)


def paged(
    rows: Iterable[tuple[WorknodeId, bytes]],
    leaves: Mapping[WorknodeId, bytes],
    *,
    is_kept: bool = True,
) -> list[Page]:
    """Divide (id, packed record) pairs into pages of up to `PAGE_RECORDS`."""
    found = list(rows)
    starts = range(0, len(found), PAGE_RECORDS)
    return [Page.of(found[at : at + PAGE_RECORDS], leaves, is_kept=is_kept) for at in starts]
