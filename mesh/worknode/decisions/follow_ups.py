"""
Follow-ups as stored in the tree: work that a confined agent has discovered, and proposes.

They are in a folder below the goal, so the goal's gates and budget cover them, and it does not wait
for them. A proposed one has the stop `FollowUp`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from capability.ids import CLASS_SHARED, NodeKey, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.writer import HistoryWriter
from mesh.worknode.state.store import Store

#: The origin key of the folder. It is not valid UTF-8, so no `--key` can produce it.
_KEY: Final = b"\xfffollow-ups"


def _home(store: Store, finder: WorknodeId) -> WorknodeId:
    """Return the nearest goal at or above *finder*, or else its parent."""
    records = ((item, store.worknodes.get(item)) for item in lineage(store, finder))
    goal = next((item for item, record in records if record and is_goal(record)), None)
    return goal or store.parent(finder) or store.root


def folder_below(home: WorknodeId) -> WorknodeId:
    return worknode_id(home, CLASS_SHARED, _KEY)


def folder_for(store: Store, finder: WorknodeId) -> WorknodeId:
    """Return the folder for what the task *finder* discovers, whether or not it exists yet."""
    home = _home(store, finder)
    parent = store.parent(home)
    return home if parent is not None and home == folder_below(parent) else folder_below(home)


def is_in_follow_up(store: Store, item: WorknodeId) -> bool:
    """Return whether *item* is a follow-up, or a part of one."""
    path = lineage(store, item)
    return any(at == folder_below(parent) for at, parent in pairwise(path))


def folder_writes(store: Store, finder: WorknodeId) -> list[Write]:
    folder = folder_for(store, finder)
    if store.exists(folder):
        return []
    return [
        Create(_home(store, finder), "folder", shared_key=_KEY),
        SetRegister(folder, NS_PLAIN, "title", "Follow-ups"),
    ]


def proposing_writes(
    store: Store, author: NodeKey, finder: WorknodeId, writes: Sequence[Write]
) -> list[Write]:
    """Return those of *writes* that create a follow-up of *finder* and keep it from starting."""
    folder = folder_for(store, finder)
    creations = [w for w in writes if isinstance(w, Create) and w.parent == folder]
    if len(creations) != 1 or creations[0].shared_key is None:
        return []
    task = worknode_id(folder, CLASS_SHARED, creations[0].shared_key)
    if store.exists(task):
        return []
    # A grant that is limited to certain fields writes only a part of the stop.
    for may_append in (True, False):
        stop = stops.put(HistoryWriter(store, author, task, may_append), stops.FollowUp())
        if all(write in writes for write in stop):
            return [*folder_writes(store, finder), *creations, *stop]
    return []
