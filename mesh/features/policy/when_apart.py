"""
The node's side of `when_apart=share`, whose rule is in `mesh.engine.absences`.

The notes on other members are kept in a file, since after a restart nothing else tells what they
knew at the last contact.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, assert_never

from capability.ids import NodeKey, WorknodeId
from capability.permissions import ADMIN, WRITE
from crdt.classes import define
from mesh.core.status_texts import CLOSED_BY_PEER, NODE_STOPS
from mesh.core.writes import SetRegister, Write
from mesh.engine.absences import (
    FREED_MS,
    NOBODY_ABSENT,
    SAVE_MS,
    Absences,
    Contact,
    Contacts,
    Reserved,
    Share,
    Why,
)
from mesh.features.agents.authority import permission_filter
from mesh.node.node import Node
from mesh.node.route_problems import route_problems
from mesh.operations.context import Context
from mesh.replica.transient import current_members
from mesh.storage.replacing import replace_file
from mesh.worknode.gates import lineage
from mesh.worknode.names import short_id
from mesh.worknode.obstacles import Obstacle, WaitReason
from mesh.worknode.task import SHARE, WHEN_APART
from mesh.worknode.text import iso

_FILE: Final = "contacts.json"
#: A burst of searches looks at the members once in this time.
_FRESH_MS: Final = 100
_FIRST_VERSION: Final = (0, 7)
_NAMES_MAX: Final = 10


@define(eq=False)
class _Notes:
    path: Path
    contacts: Contacts
    absences: Absences = NOBODY_ABSENT
    observed_at: object = None
    saved_ms: int | None = None

    def save_if_due(self, now_ms: int) -> None:
        is_anyone_near = any(it.absent_ms is None for it in self.contacts.by_member.values())
        is_old = self.saved_ms is None or now_ms >= self.saved_ms + SAVE_MS
        if self.contacts.has_changed or (is_anyone_near and is_old):
            self.contacts.has_changed = False
            self.saved_ms = now_ms
            with suppress(OSError):
                replace_file(self.path, _encode(self.contacts))


def _encode(contacts: Contacts) -> str:
    return json.dumps(
        {
            member.hex(): [
                sorted((key.hex(), subtree.hex()) for key, subtree in it.known),
                *(it.heard_ms, it.reachable_ms, it.absent_ms),
            ]
            for member, it in contacts.by_member.items()
        }
    )


def _load(node: Node) -> _Notes:
    """Read the notes. Those that are lost or damaged are estimated from the log again."""
    notes = _Notes(node.home.path / _FILE, Contacts())
    with suppress(OSError, ValueError, TypeError, AttributeError):
        notes.contacts.by_member = {
            NodeKey(bytes.fromhex(member)): Contact(
                frozenset(
                    Share(NodeKey(bytes.fromhex(key)), WorknodeId(bytes.fromhex(subtree)))
                    for key, subtree in known
                ),
                int(heard_ms),
                int(reachable_ms),
                None if absent_ms is None else int(absent_ms),
            )
            for member, (known, heard_ms, reachable_ms, absent_ms) in json.loads(
                notes.path.read_bytes()
            ).items()
        }
    return notes


def absences(node: Node) -> Absences:
    """Note which members can be reached, and return the others. Free without such a swarm."""
    if not node.tasks.has_shared_swarms():
        return NOBODY_ABSENT
    notes = node.services.get(_Notes, lambda: _load(node))
    now = node.now()
    moment = node.replica.log_version, now.mono_ms // _FRESH_MS, len(node.beats.links)
    if notes.observed_at != moment:
        notes.observed_at = moment
        stops = {
            view.node: view.last_seen_ms
            for view in node.known_peers()
            if view.parting == CLOSED_BY_PEER + NODE_STOPS
        }
        notes.absences = notes.contacts.observe(node.replica, node.beats, now, stops)
        notes.save_if_due(now.mono_ms)
    return notes.absences


def member_name(context: Context, member: NodeKey) -> str:
    return context.labels()(member) or member.hex()[:8]


def remedy(context: Context, reserved: Reserved, parent: WorknodeId) -> str:
    """Return how the caller can free the tasks in *parent* that are left to an absent member."""
    assert reserved.absent_ms is not None
    if broken := route_problems(context.node):
        return f"{broken[0].cause}; {broken[0].remedy}"
    replica = context.node.replica
    name = member_name(context, reserved.member)
    namesakes = [key for key in current_members(replica, ()) if member_name(context, key) == name]
    word = reserved.member.hex()[:8] if len(namesakes) > 1 else shlex.quote(name)
    forget = f"mesh forget {word} --everywhere"
    backlog = context.node.tasks
    swarms = [it for it in lineage(replica.store, parent) if backlog.shared_since_ms([it])]
    if permission_filter(context, ADMIN)(replica.store.root):
        step = f"free its share: {forget}"
    elif all(map(permission_filter(context, WRITE), swarms)):
        updates = (
            f"mesh update {short_id(replica, it)} --set when_apart=continue" for it in swarms
        )
        step = f"stop waiting: {' && '.join(updates)}, or have an admin run: {forget}"
    else:
        step = f"have an admin free its share: {forget}"
    freed = iso(reserved.absent_ms + FREED_MS)
    return f"reconnect {name}; or, if it is gone, {step}; otherwise its share is freed at {freed}"


def apart_obstacle(context: Context, reserved: Reserved) -> Obstacle:
    name = member_name(context, reserved.member)
    match reserved.why:
        case Why.SHARE:
            why = f"is in the share of {name}"
        case Why.CLAIM:
            why = f"is claimed by {name}"
        case Why.CREATED_THERE:
            why = f"was created on the side of {name}"
        case Why.UNCLEAR:
            why = f"waits, since the workers have joined too late to tell if it is known to {name}"
        case Why.CUT_OFF:
            why = f"waits, since this machine has no share and is cut off from {name}"
            return Obstacle(WaitReason.APART, f"{why} (when_apart=share)")
        case Why.QUIET:
            why = f"is in the share of {name}, and is left to it until its next heartbeat"
            return Obstacle(WaitReason.APART, f"{why} (when_apart=share)")
        case _:
            assert_never(reserved.why)
    return Obstacle(WaitReason.APART, f"{why}, which is out of reach (when_apart=share)")


def warn_of_older_members(context: Context, writes: Sequence[Write]) -> None:
    """If *writes* set `when_apart=share`, name the members that ignore it, or may do so."""
    if not any(
        isinstance(it, SetRegister) and (it.name, it.value) == (WHEN_APART, SHARE) for it in writes
    ):
        return
    node = context.node
    hellos = context.node.hellos()
    others = set(current_members(node.replica, hellos)) - {node.node_key}
    if older := [key for key, hello in hellos.items() if hello.is_older_than(*_FIRST_VERSION)]:
        context.warn(
            f"these members run a version before 0.7.0, and ignore when_apart: "
            f"{_names(context, older)}; upgrade them, or their workers may repeat tasks"
        )
    if unknown := [key for key in others if key not in hellos]:
        context.warn(
            f"these members are not connected, so their version is unknown: "
            f"{_names(context, unknown)}; one before 0.7.0 ignores when_apart"
        )


def _names(context: Context, members: Sequence[NodeKey]) -> str:
    names = sorted(member_name(context, member) for member in members)
    more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
    return ", ".join(names[:_NAMES_MAX]) + more
