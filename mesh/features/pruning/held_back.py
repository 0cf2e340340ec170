"""The warning that failed tasks keep old work from being pruned."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

from attrs import evolve

from capability.ids import WorknodeId
from mesh.core.report_texts import counted
from mesh.features.pruning import keeper_file
from mesh.node.node import Node
from mesh.replica.pruning.policy import HeldBack
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.swarms.batches import batch_of
from mesh.worknode.syntax.text import id_bytes, id_text

#: The largest groups that are remembered, and the failed tasks of each.
_GROUPS_MAX: Final = 20
_FAILED_MAX: Final = 10


def remember(node: Node, groups: Sequence[HeldBack]) -> None:
    """Note what the latest pruning has found, since finding it reads every item."""
    largest = sorted(groups, reverse=True)[:_GROUPS_MAX]
    held = tuple((it.tasks, tuple(map(id_text, it.failed[:_FAILED_MAX]))) for it in largest)
    keeper_file.save(node, evolve(keeper_file.load(node), held_back=held))


def warning(node: Node) -> str | None:
    """Describe the groups whose tasks are still failed, with the command for the largest."""
    now_ms = node.now().wall_ms
    groups = []
    for tasks, ids in keeper_file.load(node).held_back:
        named = filter(None, map(id_bytes, ids))
        if failed := [it for it in named if node.tasks.stage(it, now_ms) is Stage.FAILED]:
            groups.append(HeldBack(tasks, failed))
    if not groups:
        return None
    total = sum(it.tasks for it in groups)
    return (
        f"failed tasks keep at least {counted(total, 'old task')} from being pruned; to let "
        f"{groups[0].tasks:,} go after another period: {_command(node, groups[0].failed)}"
    )


def _command(node: Node, failed: Sequence[WorknodeId]) -> str:
    replica = node.replica
    batch = batch_of(replica, failed[0])
    parent = replica.store.parent(failed[0])
    # Any member chooses a key, and this one is shown in a terminal.
    if batch is None or parent is None or not batch.key.isprintable():
        return f"mesh cancel {' '.join(short_id(replica, it) for it in failed)}"
    return f"mesh cancel --batch={shlex.quote(batch.key)} --under {short_id(replica, parent)}"
