"""
When the pruned tasks below each idle trigger last changed.

An idle firing is named after the last change. Without this note, a pruning would move that change
back, and the trigger would fire again.
"""

from __future__ import annotations

from collections.abc import Generator
from collections.abc import Set as AbstractSet
from typing import Final

from capability.ids import WORKNODE_BYTES, WorknodeId
from crdt.hlc import milliseconds
from mesh.triggers.effects import is_created_by
from mesh.triggers.trigger import read_trigger
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store

#: Rows of a trigger's id and a time in ms.
NOTE: Final = "activity"
_TIME_BYTES: Final = 8
_ROW_BYTES: Final = WORKNODE_BYTES + _TIME_BYTES


def pruned_activity_ms(store: Store, trigger: WorknodeId) -> int:
    note = b"".join(store.notes.get(NOTE, ()))
    for at in range(0, len(note), _ROW_BYTES):
        if note.startswith(trigger, at):
            return int.from_bytes(note[at + WORKNODE_BYTES : at + _ROW_BYTES])
    return 0


def activity_parts(note: bytes) -> list[tuple[WorknodeId, bytes]]:
    """Divide a note by trigger."""
    rows = (note[at : at + _ROW_BYTES] for at in range(0, len(note), _ROW_BYTES))
    return [(WorknodeId(row[:WORKNODE_BYTES]), row) for row in rows]


def activity_notes(
    replica: Readable, gone: AbstractSet[WorknodeId]
) -> Generator[None, None, dict[str, bytes]]:
    """Return the note for a pruning of the items *gone*."""
    store = replica.store
    places = {}
    for item in store.unfinished():
        trigger = None if item in gone else read_trigger(replica, item, is_any=True)
        if trigger is not None and trigger.type == "idle":
            places[item] = trigger.place
        yield
    last_ms = {it: pruned_activity_ms(store, it) for it in sorted(places)}
    for item in store.in_page_order(gone) if places else ():
        above = set(ancestors_of(store, item)) if kind_of(store, item) in CLAIMABLE else set()
        for watcher, place in places.items():
            if place in above and not is_created_by(replica, item, watcher):
                changed_ms = milliseconds(store.worknodes[item].updated[0])
                last_ms[watcher] = max(last_ms[watcher], changed_ms)
        yield
    return {NOTE: b"".join(it + ms.to_bytes(_TIME_BYTES) for it, ms in last_ms.items())}
