"""Batching of writes, so that each batch fits into one log entry."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from crdt.classes import define, field
from crdt.codec import encode
from mesh.core.writes import Write

#: The number of writes and of encoded bytes in one batch.
BATCH_WRITES_MAX: Final = 500
BATCH_BYTES_MAX: Final = 48 * 1024
#: The size of a write without its value. A generous guess.
_WRITE_BYTES: Final = 96

Batch = tuple[Write, ...]


@define
class Batcher:
    """Groups an import's writes into batches that each fit into one signed log entry."""

    _writes: list[Write] = field(factory=list, init=False)
    _bytes: int = field(default=0, init=False)

    def put(self, writes: Sequence[Write]) -> Iterator[Batch]:
        """Add writes and yield full batches. The writes stay together if they fit in one batch."""
        sizes = [_size(write) for write in writes]
        if not self._fits(len(writes), sum(sizes)):
            yield from self.flush()
        for write, size in zip(writes, sizes, strict=True):
            if not self._fits(1, size):
                yield from self.flush()
            self._writes.append(write)
            self._bytes += size

    def _fits(self, count: int, size: int) -> bool:
        return (
            len(self._writes) + count <= BATCH_WRITES_MAX and self._bytes + size <= BATCH_BYTES_MAX
        )

    def flush(self) -> Iterator[Batch]:
        """Yield the writes collected so far as a batch, if there are any, and start a new one."""
        if self._writes:
            batch = tuple(self._writes)
            self._writes = []
            self._bytes = 0
            yield batch


def _size(write: Write) -> int:
    return _WRITE_BYTES + len(encode(getattr(write, "value", None)))
