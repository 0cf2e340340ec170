"""The older entries of a lane: on disk, or those that a pruning has kept below its floor."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable
from typing import Protocol

from capability.ids import ID_BYTES
from crdt.classes import define, field


class LanePrefix(Protocol):
    """Read access to the older entries of a lane."""

    def entry(self, seq: int) -> tuple[bytes, int, bytes]:
        """Return the id, timestamp and leaf of the stored entry at *seq*."""

    def first_from(self, seq: int) -> int | None:
        """Return the least stored seq that is not below *seq*."""

    def citing(self, leaf: bytes) -> Iterable[int]:
        """Return the seqs of the entries that cite a grant, ascending."""


@define(eq=False)
class KeptPrefix:
    """The entries below a lane's floor, in memory; implements `LanePrefix`."""

    _seqs: array[int] = field(factory=lambda: array("Q"))
    _hlcs: array[int] = field(factory=lambda: array("Q"))
    _ids: bytearray = field(factory=bytearray)
    _leaves: list[bytes] = field(factory=list)

    def append(self, seq: int, entry_id: bytes, hlc: int, leaf: bytes) -> None:
        self._seqs.append(seq)
        self._hlcs.append(hlc)
        self._ids += entry_id
        self._leaves.append(leaf)

    def entry(self, seq: int) -> tuple[bytes, int, bytes]:
        at = bisect_left(self._seqs, seq)
        assert self._seqs[at] == seq, f"entry {seq} is pruned"
        entry_id = bytes(self._ids[at * ID_BYTES : (at + 1) * ID_BYTES])
        return entry_id, self._hlcs[at], self._leaves[at]

    def first_from(self, seq: int) -> int | None:
        at = bisect_left(self._seqs, seq)
        return self._seqs[at] if at < len(self._seqs) else None

    def citing(self, leaf: bytes) -> Iterable[int]:
        return (seq for seq, cited in zip(self._seqs, self._leaves, strict=True) if cited == leaf)
