"""
Packing of many events into one row and many numbers into one column.

An SQLite row costs more than its contents. An entry with a hundred operations creates a hundred
events and touches a hundred Worknodes. One row for each took half of the time to ingest it;
run-length encoded columns take a twentieth.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby, repeat
from typing import Any, Final

from crdt.codec import Value, decode, encode
from crdt.errors import CodecError
from mesh.core.compression import compress, decompress
from mesh.core.events import Event

#: Events per row: one page for a subscriber.
EVENTS_PER_ROW: Final = 256
#: A field value nests up to 13 levels, and starts 4 levels deep in a row.
_DEPTH_MAX: Final = 24

EventRow = tuple[int, int, bytes]


def _runs(column: Iterable[Value]) -> Value:
    # Compare by identity: True == 1 in Python, and an entry's events share the same objects.
    values = []
    counts = []
    for _, run in groupby(column, key=id):
        items = list(run)
        values.append(items[0])
        counts.append(len(items))
    return (tuple(values), tuple(counts))


def _expand_runs(runs: Any) -> Iterator[Value]:
    return chain.from_iterable(map(repeat, *runs, strict=False))


def pack_events(events: Sequence[Event]) -> list[EventRow]:
    """Pack change events into database rows of (first sequence number, last one, data)."""
    rows = []
    for at in range(0, len(events), EVENTS_PER_ROW):
        chunk = events[at : at + EVENTS_PER_ROW]
        cursors, hlcs, types, nodes, *others = zip(*chunk, strict=True)
        packed = (_runs(hlcs), _runs(types), nodes, *map(_runs, others))
        data = encode(packed, depth_max=_DEPTH_MAX)
        # A single event has no repetition to compress.
        rows.append((cursors[0], cursors[-1], compress(data) if len(chunk) > 1 else data))
    return rows


def pack_gap(last: int) -> EventRow:
    """
    Return a placeholder row for the events table, so that the next event is number *last* + 1.

    A database repair uses it to skip numbers that lost events may have had, since subscribers may
    have seen those. A pruning uses it for the events of entries that the node never had.
    """
    empty = _runs(())
    return last, last, encode((empty, empty, (), empty, empty, empty), depth_max=_DEPTH_MAX)


def unpack_events(first: int, data: bytes) -> list[Event]:
    """
    Decode the change events in one database row, numbering them from *first*.

    Raises:
        CodecError: The data is not a valid row.
    """
    plain = decompress(data)
    packed: Any = decode(plain, size_max=len(plain), depth_max=_DEPTH_MAX)
    try:
        hlcs, types, nodes, *others = packed
        columns = (_expand_runs(hlcs), _expand_runs(types), nodes, *map(_expand_runs, others))
        return [Event(first + i, *fields) for i, fields in enumerate(zip(*columns, strict=True))]
    except (TypeError, ValueError) as error:
        raise CodecError(
            f"the stored events from number {first} on are malformed: {error}"
        ) from error


def rows_since(rows: Sequence[tuple[Any, ...]], hlc: int) -> Sequence[tuple[Any, ...]]:
    """Return the rows of events from about *hlc* on, and always the last, which has the cursor."""

    def latest(row: tuple[Any, ...]) -> int:
        return max((event.hlc for event in unpack_events(row[0], row[2])), default=0)

    return rows[bisect_left(rows[:-1], hlc, key=latest) :]


def pack_numbers(numbers: Sequence[int]) -> bytes:
    """Encode ascending *numbers* after the first as four-byte offsets from it."""
    first = numbers[0]
    return struct.pack(f">{len(numbers) - 1}I", *(number - first for number in numbers[1:]))


def unpack_numbers(first: int, data: bytes) -> list[int]:
    """
    Decode ascending numbers stored as *first* and four-byte offsets from it.

    Raises ValueError if the data is damaged.
    """
    if len(data) % 4:
        raise ValueError(f"{len(data)} bytes are not a valid list of four-byte numbers")
    return [first, *(first + step for step in struct.unpack(f">{len(data) // 4}I", data))]
