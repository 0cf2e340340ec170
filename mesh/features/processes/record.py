"""
Replicated process records: one item per node and process name, in one folder.

Only a process's own node can write its record, so records cannot be forged. Secrets in the command
are masked, and only the names of environment variables are published.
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
from mesh.features.processes.spec import ACTIVE, ProcessSpec, State
from mesh.node.node import Node
from mesh.observe.redaction import redacted
from mesh.replica.replica import Replica
from mesh.triggers.effects import PROCESSES
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.syntax.text import instant_value
from mesh.worknode.system.folders import folder_named, folder_writes, items_in
from mesh.worknode.system.node_profile import own_scope

KIND: Final = "process"
#: The fields besides the title, as `values` returns them.
_FIELDS: Final = (
    *("type", "status", "command", "environment", "process", "restart"),
    *("started_at", "ended_at", "exit_code", "reason", "restarts"),
)


@frozen
class ProcessRecord:
    """The replicated state of one supervised process, as its node last published it."""

    worknode: WorknodeId
    node: NodeKey
    name: str
    fields: dict[str, Value]

    @property
    def process(self) -> Process | None:
        text = self.fields["process"]
        return read_process(text) if isinstance(text, str) else None

    @property
    def is_active(self) -> bool:
        """Whether the process was active when its node last published its state."""
        return self.fields["status"] in ACTIVE


def folder(replica: Readable, author: NodeKey) -> WorknodeId:
    """Return the id of the folder with a node's process records, even if not yet created."""
    return folder_named(replica.store, PROCESSES, own_scope(replica.store, author))


def worknode_of(replica: Replica, name: str, author: NodeKey) -> WorknodeId:
    """
    Return the id of the item that stores a supervised process's replicated state.

    The process is the one called *name* on the node whose public key is *author*.
    """
    key = own_key(author, session_id(name))
    return worknode_id(folder(replica, author), CLASS_OWN, key)


def values(spec: ProcessSpec, state: State) -> dict[str, Value]:
    """Return the fields of a supervised process's replicated record; unused ones are None."""
    return {
        "type": spec.type,
        "status": state.status,
        "command": redacted(spec.command),
        "environment": " ".join(sorted(spec.environment)) or None,
        "process": None if state.process is None else state.process.text(),
        "restart": spec.restart if spec.is_ours else None,
        "started_at": instant_value(state.started_ms) if state.started_ms else None,
        "ended_at": instant_value(state.ended_ms) if state.ended_ms else None,
        "exit_code": state.code,
        "reason": state.reason or None,
        "restarts": state.restarts or None,
    }


def writes(replica: Replica, spec: ProcessSpec, state: State) -> list[Write]:
    """Return the writes, if any, that update a supervised process's replicated record."""
    node = worknode_of(replica, spec.name, replica.author)
    parent = folder(replica, replica.author)
    creation = folder_writes(replica.store, PROCESSES, own_scope(replica.store, replica.author))
    if not replica.store.exists(node):
        creation += [
            Create(parent, KIND, nonce=session_id(spec.name)),
            SetRegister(node, NS_PLAIN, "title", spec.name),
        ]
    reader = read_fields(replica, node)
    return creation + [
        SetRegister(node, NS_SELF, name, value)
        for name, value in values(spec, state).items()
        if reader.register(NS_SELF, name) != value
    ]


def process_records(node: Node) -> Iterator[ProcessRecord]:
    """Yield the process records of all nodes. Cost: O(all processes ever recorded)."""
    replica = node.replica
    for record_id in items_in(replica.store, PROCESSES):
        origin = replica.store.origins.get(record_id)
        if origin is None or is_archived(replica.store, record_id):
            continue
        reader = read_fields(replica, record_id)
        title = reader.register(NS_PLAIN, "title")
        fields = {name: reader.register(NS_SELF, name) for name in _FIELDS}
        if origin.key_class == CLASS_OWN:
            # The creation key names the node, which is the only one that may write the record.
            yield ProcessRecord(
                record_id, NodeKey(origin.key[:32]), title if isinstance(title, str) else "", fields
            )


def milliseconds_of(value: Value) -> int | None:
    """Return a process record's timestamp field as Unix milliseconds; None if it is not one."""
    match value:
        case (tag, int(ms)) if tag == TAG_INSTANT:
            return ms
    return None
