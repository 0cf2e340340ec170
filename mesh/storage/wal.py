"""
Detection of lost commits in the write-ahead log, before SQLite opens it.

SQLite reads the WAL up to the first frame with a bad checksum and silently ignores the rest. That
is correct after a power failure, when the torn transaction was never acknowledged. But if the disk
has damaged an older frame, acknowledged commits vanish unnoticed.

The frames after the break distinguish the two cases. A transaction starts only after the previous
one is on disk. So if two commits follow the break, and each frame continues its predecessor's
checksum, the first of them was acknowledged.

Damage to the very last transaction looks like a torn write. A peer that has its entries will
notice, and the node then stops writing.

Source: https://sqlite.org/fileformat2.html, section 4 (the WAL).
"""

from __future__ import annotations

import os
import struct
from itertools import pairwise
from pathlib import Path
from typing import Final

from crdt.classes import define, field

_MAGIC_LITTLE: Final = 0x377F0682
_MAGIC_BIG: Final = 0x377F0683
_VERSION: Final = 3007000
_HEADER: Final = 32
_FRAME: Final = 24
_MASK: Final = 0xFFFFFFFF
_PAGE_MIN: Final = 512
_PAGE_MAX: Final = 65536

Sum = tuple[int, int]


def wal_of(database: Path) -> Path:
    """Return the path of the WAL, which SQLite puts next to the file, not next to a symlink."""
    database = Path(os.path.realpath(database))
    return database.with_name(database.name + "-wal")


def lost_commits(database: Path) -> int:
    """
    Return how many acknowledged commits SQLite would ignore because of earlier damage.

    Cost: 0.05 s per MiB of the WAL, which is empty after a clean shutdown.

    Raises:
        OSError: The WAL cannot be read.
    """
    path = wal_of(database)
    data = path.read_bytes() if path.exists() else b""
    log = _Log.read(data, _page_bytes(database))
    return 0 if log is None else log.lost()


def heal(database: Path) -> None:
    """Rewrite the damaged WAL of a database copy so that SQLite reads every acknowledged commit."""
    path = wal_of(database)
    log = _Log.read(path.read_bytes(), _page_bytes(database))
    if log is not None:
        path.write_bytes(log.healed())


def _page_bytes(database: Path) -> int:
    try:
        with database.open("rb") as file:
            (size,) = struct.unpack(">H", file.read(18)[16:18])
    except OSError, struct.error:
        return 0
    assert isinstance(size, int)
    return _PAGE_MAX if size == 1 else size


@define
class _Log:
    """A write-ahead log, parsed into frames."""

    data: bytes
    page: int
    salts: bytes
    order: str
    has_header: bool
    #: The number of frames in the current generation.
    count: int = field(default=0)

    @classmethod
    def read(cls, data: bytes, page: int) -> _Log | None:
        if len(data) < _HEADER + _FRAME:
            return None
        magic, version, size, *_ = struct.unpack_from(">8I", data)
        order = ">" if magic == _MAGIC_BIG else "<"
        stored_checksum = struct.unpack_from(">2I", data, 24)
        is_headed = (
            magic in (_MAGIC_LITTLE, _MAGIC_BIG)
            and version == _VERSION
            and _checksum((0, 0), data[:24], order) == stored_checksum
        )
        size = size if is_headed else page
        if not _PAGE_MIN <= size <= _PAGE_MAX or size & (size - 1):
            return None
        salts = data[16:24] if is_headed else _repeated_salts(data, _FRAME + size)
        log = cls(data, size, salts, order, is_headed)
        # Do not stop at the first frame with other salts: damage may have overwritten some.
        frames = (len(data) - _HEADER) // (_FRAME + size)
        log.count = next((n for n in range(frames, 0, -1) if log._is_current_generation(n - 1)), 0)
        return log

    def _at(self, index: int) -> int:
        return _HEADER + index * (_FRAME + self.page)

    def _is_current_generation(self, index: int) -> bool:
        at = self._at(index)
        is_complete = at + _FRAME + self.page <= len(self.data)
        return is_complete and self.data[at + 8 : at + 16] == self.salts

    def _is_commit(self, index: int) -> bool:
        return self.data[self._at(index) + 4 : self._at(index) + 8] != bytes(4)

    def _stored(self, index: int) -> Sum:
        first, second = struct.unpack_from(">2I", self.data, self._at(index) + 16)
        return first, second

    def _computed(self, index: int, before: Sum) -> Sum:
        at = self._at(index)
        mid = _checksum(before, self.data[at : at + 8], self.order)
        return _checksum(mid, self.data[at + _FRAME : at + _FRAME + self.page], self.order)

    def _header_checksum(self) -> Sum:
        first, second = struct.unpack_from(">2I", self.data, 24)
        return first, second

    def _intact(self) -> tuple[int, Sum]:
        """Return the number of WAL frames before the first invalid one, and their checksum."""
        seen = self._header_checksum()
        count = 0
        while self.has_header and count < self.count and self._is_current_generation(count):
            computed = self._computed(count, seen)
            if computed != self._stored(count):
                break
            seen = computed
            count += 1
        return count, seen

    def lost(self) -> int:
        broken, seen = self._intact()
        return max(0, self._after_break(broken, seen)[1] - 1)

    def _after_break(self, broken: int, seen: Sum) -> tuple[int, int]:
        """
        Find the run of valid WAL frames after the damaged frame *broken*.

        Return the index at which the run ends, and how many commits it has.
        """
        if broken >= self.count:
            return broken, 0
        # The next frame shows whether the frame or its checksum was damaged.
        runs = [
            self._run(broken + 1, s) for s in (self._stored(broken), self._computed(broken, seen))
        ]
        end, commits = max(runs, key=lambda run: run[1])
        commits += self._is_commit(broken)
        # A damaged block can span two frames, breaking the chain at both. Two commits in one later
        # run are equally conclusive, since a torn or failed transaction has only one.
        start = broken + 1
        while commits < 2 and start < self.count:
            run = self._run(start + 1, self._stored(start))
            if run[1] > 1:
                return run
            start = max(run[0], start + 1)
        return end, commits

    def _run(self, index: int, before: Sum) -> tuple[int, int]:
        commits = 0
        while index < self.count:
            before = self._computed(index, before)
            if before != self._stored(index):
                break
            commits += self._is_commit(index)
            index += 1
        return index, commits

    def _acknowledged(self) -> int:
        """
        Return how many WAL frames to keep: the valid ones, and damaged ones that were committed.

        Later frames may be torn or left by a failed commit, and contain stale or invalid pages.
        """
        count, seen = self._intact()
        # If only the WAL header is damaged, one complete transaction cannot be a torn one.
        commits_min = 2 if self.has_header else 1
        while count < self.count:
            end, commits = self._after_break(count, seen)
            if commits < commits_min:
                break
            count = end
            seen = self._stored(end - 1)
            commits_min = 2
        return count

    def healed(self) -> bytes:
        order = _MAGIC_BIG if self.order == ">" else _MAGIC_LITTLE
        head = struct.pack(">4I", order, _VERSION, self.page, 0) + self.salts
        seen = _checksum((0, 0), head, self.order)
        parts = [head, struct.pack(">2I", *seen)]
        for index in range(self._acknowledged()):
            # A frame without a header has lost its page number, so substitute the next frame.
            source = index
            while self._lacks_header(source):
                source += 1
            at = self._at(source)
            head = self.data[at : at + 4] + (
                self.data[at + 4 : at + 8] if source == index else bytes(4)
            )
            page = self.data[at + _FRAME : at + _FRAME + self.page]
            seen = _checksum(_checksum(seen, head, self.order), page, self.order)
            parts += [head, self.salts, struct.pack(">2I", *seen), page]
        return b"".join(parts)

    def _lacks_header(self, index: int) -> bool:
        """Whether a WAL frame's header is destroyed, page number included: both salts are wrong."""
        at = self._at(index) + 8
        return (
            self.data[at : at + 4] != self.salts[:4]
            and self.data[at + 4 : at + 8] != self.salts[4:]
        )


def _repeated_salts(data: bytes, step: int) -> bytes:
    """Recover a damaged WAL header's salts from the first two adjacent frames that agree."""
    salts = [data[at + 8 : at + 16] for at in range(_HEADER, len(data) - _FRAME, step)]
    return next((first for first, second in pairwise(salts) if first == second), salts[0])


def _checksum(before: Sum, data: bytes, order: str) -> Sum:
    first, second = before
    words = struct.unpack(f"{order}{len(data) // 4}I", data)
    for even, odd in zip(words[::2], words[1::2], strict=True):
        first = (first + even + second) & _MASK
        second = (second + odd + first) & _MASK
    return first, second


__all__ = ["heal", "lost_commits", "wal_of"]
