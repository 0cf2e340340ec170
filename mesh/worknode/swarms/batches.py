"""
Batches: the tasks of one `m.map`.

No item stands for a batch. Each task records it in a hidden register, with its creation, so a batch
needs no right beyond CREATE. Its cancellation is a member of a hidden set of the tasks' parent.

A task's key contains its input's position, or with `by_input` a digest of its input. A batch by
position is recognized by the key of its first task. A batch by input is recorded in another hidden
set of the parent. That record also has the batch's latest size, since a call with fewer inputs
creates no task that could store it.

The parent also lists the tasks that the latest call has left out. So an edit costs space only for
the rows that it replaces, and changes no finished task. That list is divided among registers by the
first character of a task's id, since one entry could not hold all of it.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET, DotCell
from mesh.core.id_alphabet import ID_ALPHABET
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.worknode.lookup.reading import Readable, register
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_text

_KEY: Final = "_batch"
_SIZE: Final = "_batch_size"
_CANCELLED: Final = "_cancelled_batches"
#: Its members are `SIZE KEY`, with a size of `?` while that is unknown.
_BY_INPUT: Final = "_batches_by_input"
#: The start of those registers' names. A value is the call's size, and then the starts of the ids.
_LEFT_OUT: Final = "_batch_left_out"
_ID_START_CHARACTERS: Final = 12
_KEY_CHARACTERS_MAX: Final = 200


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


def _left_out_register(key: str, initial: str) -> str:
    digest = hashlib.blake2b(stored_key(key).encode(), digest_size=8).hexdigest()
    return f"{_LEFT_OUT}:{digest}:{initial}"


def _id_start(task: WorknodeId) -> str:
    return id_text(task)[:_ID_START_CHARACTERS]


def left_out_writes(
    store: Store, parent: WorknodeId, key: str, *, size: int, tasks: list[WorknodeId], initials: str
) -> list[Write]:
    """Record that a call of *size* inputs has left out *tasks*, among the ids with *initials*."""
    by_initial = defaultdict[str, list[str]](list)
    for start in sorted(map(_id_start, tasks)):
        by_initial[start[0]].append(start)
    writes: list[Write] = []
    for initial in initials:
        name = _left_out_register(key, initial)
        value = " ".join([str(size), *by_initial[initial]]) if by_initial[initial] else None
        if value != store.value(parent, NS_PLAIN, name):
            writes.append(SetRegister(parent, NS_PLAIN, name, value))
    return writes


def left_out(
    store: Store, parent: WorknodeId, key: str, tasks: Iterable[WorknodeId]
) -> set[WorknodeId]:
    """
    Return those of a batch's *tasks* that its latest call has left out.

    A list with another size is that of an earlier call: the latest has not read all its inputs, or
    has run on 0.11.0. Such a list is ignored, since it may name a task that is wanted again.
    """
    size = str(by_input_size(store, parent, key))
    starts: set[str] = set()
    for initial in ID_ALPHABET:
        value = store.value(parent, NS_PLAIN, _left_out_register(key, initial))
        if isinstance(value, str) and value.partition(" ")[0] == size:
            starts.update(value.split()[1:])
    return {task for task in tasks if _id_start(task) in starts} if starts else set()


def first_with_displaced[Entry](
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
