"""
Markers: items below a task that are no work, and whose block on the task is ignored.

Those of goals and reverts are only read: 0.11.0 and earlier have stored them. That of a restarted
task is still written, and stores each sender's latest mailbox.
"""

from __future__ import annotations

from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.syntax.text import node_value

OF_GOAL: Final = "judgement"
OF_REVERT: Final = "revert"
OF_RESTART: Final = "restart"
#: The title of each kind of marker.
MARKER_KINDS: Final = {
    OF_GOAL: "This goal ends with a judgement",
    OF_REVERT: "This revert is for workers newer than 0.3.0",
    OF_RESTART: "This task has restarted, and is for workers newer than 0.9.0",
}


def marker_id(task: WorknodeId, kind: str) -> WorknodeId:
    return worknode_id(task, CLASS_SHARED, _key(kind))


def marker_kind(store: Store, item: WorknodeId) -> str | None:
    """Return the kind of an item that is a marker. A user's item of the same kind is none."""
    # Test the kind first, since an origin may be on disk.
    creation = store.creation(item)
    if creation is None or (kind := creation[1].kind) not in MARKER_KINDS:
        return None
    origin = store.origins.get(item)
    return kind if origin is not None and item == marker_id(origin.parent, kind) else None


def _key(kind: str) -> bytes:
    # It is not valid UTF-8, so no `--key` can produce it.
    return b"\xff" + kind.encode()


def marker_writes(store: Store, task: WorknodeId, kind: str, *, is_wanted: bool) -> list[Write]:
    """Return the writes that set or lift a marker of *task*; none if it is as wanted."""
    marker = marker_id(task, kind)
    status = SetRegister(marker, *STATUS, "active" if is_wanted else "closed")
    if store.exists(marker):
        cell = store.register(marker, *STATUS)
        return [] if cell is not None and cell.value == status.value else [status]
    creation: list[Write] = [
        Create(task, kind, shared_key=_key(kind)),
        SetRegister(marker, NS_PLAIN, "title", MARKER_KINDS[kind]),
        AddToSet(marker, NS_PLAIN, "blocks", node_value(task)),
        status,
    ]
    return creation if is_wanted else []
