"""
Records that rest, many to a page: a start looks into none, and a snapshot takes them as they are.

A page says of each record whose it is, what a look at it needs (its first byte) and its hash. It
is opened when somebody asks for one of its records, and made anew when one of them was changed.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Final, TypeVar

from capability.ids import ZERO_ID, WorknodeId
from crdt.classes import define, field
from crdt.codec import encode_bytes, unpack
from mesh.core.compression import expand, squeeze

#: Records of one page: to read one is to open all, which takes 0.5 ms.
PAGE_RECORDS: Final = 256
#: No page of any kind has more, whatever somebody has lent.
_APART_MAX: Final = 4_096
_HEAD: Final = itemgetter(0)
_Id = TypeVar("_Id", bound=bytes)


@define(eq=False)
class Page:
    """The records of *nodes*, packed; `leaves` are their hashes on end, zeros for none."""

    nodes: Sequence[WorknodeId]
    leaves: bytes
    #: The first byte of each record.
    marks: bytes
    data: bytes
    #: Whether another record stands for one of them by now.
    is_torn: bool = False
    _records: dict[WorknodeId, bytes] = field(factory=dict, repr=False)

    @classmethod
    def of(
        cls,
        rows: Sequence[tuple[WorknodeId, bytes]],
        leaves: Mapping[WorknodeId, bytes],
        *,
        is_kept: bool = True,
    ) -> Page:
        """A page of (Worknode, record); squeezed only if it *is_kept*, since that takes 3 ms."""
        nodes, records = zip(*rows, strict=True)
        data = encode_bytes(*records)
        found = b"".join(leaves.get(node, ZERO_ID) for node in nodes)
        return cls(nodes, found, bytes(map(_HEAD, records)), squeeze(data) if is_kept else data)

    @property
    def is_full(self) -> bool:
        return len(self.nodes) >= PAGE_RECORDS

    def records(self) -> Mapping[WorknodeId, bytes]:
        """
        By Worknode. Cost: that of opening it, once.

        Raises:
            CodecError, TypeError, ValueError: The bytes are no page, or not what it says of them.
        """
        if not self._records:
            plain = expand(self.data)
            # Somebody may have lent them.
            rows = unpack(plain, size_max=len(plain), depth_max=1, length_max=len(self.nodes))
            if not isinstance(rows, tuple) or set(map(type, rows)) != {bytes}:
                raise ValueError("a page without records")
            if bytes(map(_HEAD, rows)) != self.marks:  # type: ignore[arg-type]
                raise ValueError("a page has other records than it says")
            self._records = dict(zip(self.nodes, rows, strict=True))  # type: ignore[arg-type]
        return self._records

    def mark(self, node: WorknodeId) -> int:
        """The first byte of a record."""
        return self._records[node][0] if self._records else self.marks[self.nodes.index(node)]


def apart(joined: bytes, size: int) -> tuple[_Id, ...]:
    """The ids or hashes of *size* bytes that stand on end. Raises ValueError if they do not."""
    count, rest = divmod(len(joined), size)
    if rest or count > _APART_MAX:
        raise ValueError(f"{len(joined)} bytes are no page of {size} each")
    return struct.unpack(f"{size}s" * count, joined)


def paged(
    rows: Iterable[tuple[WorknodeId, bytes]],
    leaves: Mapping[WorknodeId, bytes],
    *,
    is_kept: bool = True,
) -> list[Page]:
    """All of *rows* in pages."""
    found = list(rows)
    starts = range(0, len(found), PAGE_RECORDS)
    return [Page.of(found[at : at + PAGE_RECORDS], leaves, is_kept=is_kept) for at in starts]
