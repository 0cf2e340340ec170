"""Marks this node's agents whose process has ended. The keeper cannot see that by itself."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Denied, Precondition
from mesh.core.writes import SetRegister
from mesh.features.agents.registry import folder, process_of
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.replica.pruning.expiry import DISCONNECTED, machine_of
from mesh.worknode.lookup.reading import register
from mesh.worknode.state.store import STATUS
from mesh.worknode.system.node_profile import profile_id

#: Agents that are examined without a pause, and marked in one entry.
_BATCH: Final = 100


async def mark_ended_agents(node: Node) -> None:
    store = node.replica.store
    records = store.tree.family(folder(node.replica)) - {profile_id(store.root, node.node_key)}
    own = sorted(it for it in records if machine_of(store, it) == node.node_key)
    for start in range(0, len(own), _BATCH):
        await node.settled()
        if ended := [it for it in own[start : start + _BATCH] if _has_just_ended(node, it)]:
            with suppress(Denied, Precondition):
                await node.submit([SetRegister(agent, *STATUS, DISCONNECTED) for agent in ended])


def _has_just_ended(node: Node, agent: WorknodeId) -> bool:
    if register(node.replica, agent, *STATUS) == DISCONNECTED:
        return False
    process = process_of(node.replica, agent)
    return process is not None and not is_running(process)
