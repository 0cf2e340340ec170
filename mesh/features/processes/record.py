"""
Processes as the mesh sees them: a Worknode for each name of each node, below one folder.

Only its node can write what stands there, so nobody can claim a process for another. The words of
the command are shown without secrets, and of the environment the names alone.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import CLASS_OWN, NodeKey, WorknodeId, own_key, session_id, worknode_id
from capability.ops import NS_PLAIN, NS_SELF
from capability.values import TAG_INSTANT, Value
from crdt.classes import frozen
from mesh.core.sessions import Process, read_process
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.processes.spec import THERE, Plan, State
from mesh.node.node import Node
from mesh.observe.redaction import redacted
from mesh.replica.replica import Replica
from mesh.triggers.effects import PROCESSES
from mesh.worknode.folders import folder_named, folder_writes
from mesh.worknode.names import is_archived
from mesh.worknode.reading import Readable, look
from mesh.worknode.text import instant_value

KIND: Final = "process"
#: The fields beside the title; each as `values` has it.
_FIELDS: Final = (
    *("type", "status", "command", "environment", "process", "restart"),
    *("started_at", "ended_at", "exit_code", "reason", "restarts"),
)


@frozen
class Told:
    """What a node has said of one of its processes."""

    worknode: WorknodeId
    node: NodeKey
    name: str
    fields: dict[str, Value]

    @property
    def process(self) -> Process | None:
        found = self.fields["process"]
        return read_process(found) if isinstance(found, str) else None

    @property
    def is_there(self) -> bool:
        """Whether there was a process when its node last said something."""
        return self.fields["status"] in THERE


def folder(replica: Readable) -> WorknodeId:
    """The folder of processes, whether it exists or not."""
    return folder_named(replica.store, PROCESSES)


def worknode_of(replica: Replica, name: str, author: NodeKey) -> WorknodeId:
    """The Worknode of a process of the node *author*."""
    key = own_key(author, session_id(name))
    return worknode_id(folder(replica), CLASS_OWN, key)


def values(plan: Plan, state: State) -> dict[str, Value]:
    """What is told; nil where there is nothing to say."""
    return {
        "type": plan.type,
        "status": state.status,
        "command": redacted(plan.command),
        "environment": " ".join(sorted(plan.environment)) or None,
        "process": None if state.process is None else state.process.text(),
        "restart": plan.restart if plan.is_ours else None,
        "started_at": instant_value(state.started_ms) if state.started_ms else None,
        "ended_at": instant_value(state.ended_ms) if state.ended_ms else None,
        "exit_code": state.code,
        "reason": state.reason or None,
        "restarts": state.restarts or None,
    }


def writes(replica: Replica, plan: Plan, state: State) -> list[Write]:
    """What has to be written so that the mesh knows this; nothing if it does."""
    node, place = worknode_of(replica, plan.name, replica.author), folder(replica)
    found = folder_writes(replica.store, PROCESSES)
    if not replica.store.exists(node):
        found += [
            Create(place, KIND, nonce=session_id(plan.name)),
            SetRegister(node, NS_PLAIN, "title", plan.name),
        ]
    sight = look(replica, node)
    return found + [
        SetRegister(node, NS_SELF, name, value)
        for name, value in values(plan, state).items()
        if sight.register(NS_SELF, name) != value
    ]


def told(node: Node) -> Iterator[Told]:
    """What all nodes have said. Cost: O(processes that there ever were)."""
    replica = node.replica
    for found in replica.store.tree.family(folder(replica)):
        birth = replica.store.births.get(found)
        if birth is None or is_archived(replica.store, found):
            continue
        sight = look(replica, found)
        title = sight.register(NS_PLAIN, "title")
        fields = {name: sight.register(NS_SELF, name) for name in _FIELDS}
        if birth.key_class == CLASS_OWN:
            # Whom the key names, and who alone may write there.
            yield Told(
                found, NodeKey(birth.key[:32]), title if isinstance(title, str) else "", fields
            )


def milliseconds_of(value: Value) -> int | None:
    """An instant as it is written above."""
    match value:
        case (tag, int(ms)) if tag == TAG_INSTANT:
            return ms
    return None
