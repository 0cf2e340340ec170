"""
Each `on_failure` that a worker declares, but whose trigger its machine may not store.

The worker's node notes it in its profile. The trigger that is stored later covers the failures
since that note.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_SELF
from crdt.cells import RegisterCell, dot_entry
from crdt.hlc import milliseconds
from mesh.core.waits import new_wait
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field
from mesh.features.reporting.problems.setup_needed import SETUP_NEEDED
from mesh.features.reporting.waiting.waits import Found
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.rights import may_read
from mesh.worknode.items import declared
from mesh.worknode.lookup.names import title_of
from mesh.worknode.syntax.text import Json, id_bytes, id_text, to_json
from mesh.worknode.system.node_profile import has_left, profile_id

#: In a profile: whether it has ever had such a note, and the prefix of each note's register.
_HAS_NOTES: Final = "_has_hooks"
_NOTE: Final = "_hook "
#: In a deployment, the worker that stores the trigger may start this much later. A guess.
_PATIENCE_MS: Final = 60_000
WHO_MUST: Final = "start a worker with this code on a machine that has rights on the whole app"


class Note(NamedTuple):
    """Since when a worker of *machine* has declared an `on_failure` for a handler of *app*."""

    machine: NodeKey
    app: WorknodeId
    handler: str
    since_ms: int


def note_fields(
    node: Node, app: WorknodeId, *, noted: Sequence[str], dropped: Sequence[str]
) -> dict[str, Json]:
    """Return the fields of this node's profile that must change for these handlers' notes."""
    wanted: dict[str, Json] = {_HAS_NOTES: True} if noted else {}
    for name in (*noted, *dropped):
        field = _NOTE + id_text(declared.trigger_id(app, name))
        wanted[field] = [id_text(app), name] if name in noted else None
    return {
        field: value
        for field, value in wanted.items()
        if value != profile_field(node.replica, node.node_key, field)
    }


def notes(node: Node) -> Iterator[Note]:
    """Yield the members' notes of triggers that do not exist."""
    replica = node.replica
    store = replica.store
    for machine in publishers(node, _HAS_NOTES):
        profile = store.worknodes.get(profile_id(store, machine))
        for (ns, name, _), cell in profile.cells.items() if profile else ():
            if ns != NS_SELF or not name.startswith(_NOTE) or not isinstance(cell, RegisterCell):
                continue
            match to_json(cell.value):
                case [str(text), str(handler)] if (app := id_bytes(text)) and store.exists(app):
                    if not store.exists(declared.trigger_id(app, handler)):
                        # Unlike a register's time, that of its entry cannot be set back.
                        hlc = replica.table.hlcs[dot_entry(cell.dot)]
                        yield Note(machine, app, handler, milliseconds(hlc))


def sees_triggers(node: Node, app: WorknodeId) -> bool:
    return may_read(node.replica, node.node_key, app, node.now().wall_ms)


def unstored_hooks(context: Context) -> Iterator[Found]:
    node = context.node
    # A restricted member cannot tell whether a trigger above its subtree exists.
    for note in [it for it in notes(node) if sees_triggers(node, it.app)]:
        is_due = node.now().wall_ms >= note.since_ms + _PATIENCE_MS
        if is_due and context.can_see(note.app) and not has_left(node.replica.store, note.machine):
            machine = context.labels()(note.machine) or note.machine.hex()[:8]
            app = title_of(node.replica, note.app)
            message = (
                f"on {machine}, the handler {note.handler:.60} of {app} has an on_failure, "
                "which that machine may neither set up nor run"
            )
            wait = new_wait(SETUP_NEEDED, message, WHO_MUST)
            yield Found({**wait, "by": machine}, f"{id_text(note.app)} {note.handler}")
