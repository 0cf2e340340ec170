"""
What of an old key's work this node's own log has said again already.

How far a re-issue came stands on disk. But in a home that was put back from a copy, or is damaged,
that is older than the log that comes back from the peers then, and what was said since would be
said twice. So after a repair the log itself is asked. A re-issue says entries in their order, each
as one of its own with the same operations, and loose ones with the same stamps.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Final

from attrs import evolve

from capability.data_body import Data, build_data, encode_data
from capability.entry import LANE_DATA, Entry
from capability.ops import STRICT, MultiValue, Op, Payload, SetAdd, SetRemove
from mesh.replica.repair.rekeyed_rows import Handed, parsed

_DIGEST_BYTES: Final = 16


def said_again(handed: Handed, author: bytes, entries: Sequence[Entry]) -> list[tuple[int, int]]:
    """
    Which of *entries*, in the order of a re-issue, *author* has said: (position, seq), ascending.

    Cost: O(log of *author* + entries), each read once.
    """
    held = handed.held
    lane = held.ledger.lane(author, LANE_DATA)
    own = [lane.at(seq) for seq in range(1, len(lane) + 1)] if lane is not None else []
    waiting: dict[bytes, deque[tuple[int, list[int]]]] = defaultdict(deque)
    for at, entry in enumerate(entries if own else ()):
        n = held.table.number.get(entry.id)
        data = held.data_of(entry)
        if data is not None and (n is None or not held.table.counts(n)):
            ops = [op for _, op in handed.left(entry, data)]
            waiting[_shape(data, ops)].append((at, _stamps(entry, ops)))
    found: list[tuple[int, int]] = []
    for seq, entry_id in enumerate(own if waiting else (), start=1):
        entry = held.read(held.table.number[entry_id])
        data = held.data_of(entry)
        ops = [op for _, op in parsed(data)] if data is not None else []
        queue = waiting.get(_shape(data, ops)) if data is not None else None
        if not queue:
            continue
        at, stamps = queue[0]
        # What was stamped in the future was said with the stamp of that moment, as any new write
        # is: it is one of a run.
        said_at = [min(stamp, entry.header.hlc) for stamp in stamps]
        is_in_run = said_at == stamps or not found or found[-1][1] == seq - 1
        if is_in_run and _stamps(entry, ops) == said_at:
            found.append((at, seq))
            queue.popleft()
    return sorted(found)


def _shape(data: Data, said: Sequence[Op]) -> bytes:
    """A hash of what is said, but for when, and for dots, which have other names in each log."""
    ops = [evolve(op, age=0, cites=(), payload=_plain(op)) for op in said]
    body = encode_data(build_data(ops, session=data.session))
    return hashlib.blake2b(body, digest_size=_DIGEST_BYTES).digest()


def _plain(op: Op) -> Payload:
    match op.payload:
        case MultiValue() | SetAdd() | SetRemove():
            return evolve(op.payload, kills=())
        case _:
            return op.payload


def _stamps(entry: Entry, said: Sequence[Op]) -> list[int]:
    """The times that a re-issue keeps."""
    return [entry.header.hlc - op.age for op in said if op.code not in STRICT]
