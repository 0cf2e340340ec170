"""
Batches: the tasks of one `m.map`.

No item stands for a batch. Each task records it in a hidden register, with its creation, so a batch
needs no right beyond CREATE. Its cancellation is a member of a hidden set of the tasks' parent.

A task's key contains its input's position, or with `by_input` a digest of its input. A batch by
position is recognized by the key of its first task. A batch by input is recorded in another hidden
set of the parent. That record also has the batch's latest size, since a call with fewer inputs
creates no task that could store it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeVar

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET, DotCell
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.worknode.reading import Readable, register
from mesh.worknode.store import Store

_KEY: Final = "_batch"
_SIZE: Final = "_batch_size"
_CANCELLED: Final = "_cancelled_batches"
#: Its members are `SIZE KEY`, with a size of `?` while that is unknown.
_BY_INPUT: Final = "_batches_by_input"
_KEY_CHARACTERS_MAX: Final = 200

Entry = TypeVar("Entry")


class Membership(NamedTuple):
    """The key of a task's batch, and the number of its inputs if that was known."""

    key: str
    size: int | None


def stored_key(key: str) -> str:
    return key[:_KEY_CHARACTERS_MAX]


def membership_writes(task: WorknodeId, key: str | None, size: int | None) -> list[Write]:
    values = {} if key is None else {_KEY: stored_key(key), _SIZE: size}
    return [SetRegister(task, NS_PLAIN, *it) for it in values.items() if it[1] is not None]


def batch_of(replica: Readable, task: WorknodeId) -> Membership | None:
    if not isinstance(key := register(replica, task, NS_PLAIN, _KEY), str):
        return None
    size = register(replica, task, NS_PLAIN, _SIZE)
    return Membership(key, size if type(size) is int and size >= 0 else None)


def cancellation_write(parent: WorknodeId, key: str) -> Write:
    return AddToSet(parent, NS_PLAIN, _CANCELLED, stored_key(key))


def cancelled_batches(store: Store, parent: WorknodeId) -> set[object]:
    """Return the keys of the cancelled batches of *parent*."""
    return _members(store, parent, _CANCELLED)


def _members(store: Store, parent: WorknodeId, name: str) -> set[object]:
    cell = store.cell(parent, (NS_PLAIN, name, SET))
    return {member for _, member in cell.dots.values()} if isinstance(cell, DotCell) else set()


def _by_input_records(store: Store, parent: WorknodeId, key: str) -> list[str]:
    texts = (it for it in _members(store, parent, _BY_INPUT) if isinstance(it, str))
    return sorted(text for text in texts if text.partition(" ")[2] == stored_key(key))


def is_by_input(store: Store, parent: WorknodeId, key: str) -> bool:
    return bool(_by_input_records(store, parent, key))


def by_input_size(store: Store, parent: WorknodeId, key: str) -> int | None:
    """Return the number of inputs of the latest call; the largest, if calls were concurrent."""
    texts = (record.partition(" ")[0] for record in _by_input_records(store, parent, key))
    return max((int(text[:20]) for text in texts if text.isdecimal()), default=None)


def by_input_writes(store: Store, parent: WorknodeId, key: str, size: int | None) -> list[Write]:
    """Return the writes that record a call with `by_input`; none if they would change nothing."""
    records = _by_input_records(store, parent, key)
    record = f"{'?' if size is None else size} {stored_key(key)}"
    if records == [record] or (records and size is None):
        return []
    removals = [RemoveFromSet(parent, NS_PLAIN, _BY_INPUT, it) for it in records if it != record]
    return [*removals, AddToSet(parent, NS_PLAIN, _BY_INPUT, record)]


def first_with_displaced(
    entries: Iterable[Entry], limit: int, is_in_batch: Callable[[Entry], object]
) -> list[Entry]:
    """Return the first *limit* entries, and those that would be among them without the batches."""
    kept: list[Entry] = []
    outside_batches = 0
    for entry in entries:
        is_outside = not is_in_batch(entry)
        outside_batches += is_outside
        if is_outside or len(kept) < limit:
            kept.append(entry)
        if outside_batches == limit:
            break
    return kept
