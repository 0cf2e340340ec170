"""
The node's side of `when_apart=share`, whose rule is in `mesh.engine.absences`.

In a swarm that names hosts, their majority replaces the shares; `majority` has the rest of that.

The notes on other members are kept in a file, since after a restart nothing else tells what they
knew at the last contact.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, assert_never

import trio
from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from capability.permissions import ADMIN, WRITE
from crdt.classes import define, field
from mesh.core.limits import KEEPALIVE_TIMEOUT_MS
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
    best_suited,
)
from mesh.engine.majority import Standing, Standings
from mesh.features.agents.authority import permission_filter
from mesh.node.node import Node
from mesh.node.route_problems import route_problems
from mesh.operations.context import Context
from mesh.replica.transient import current_members
from mesh.storage.replacing import replace_file
from mesh.worknode.backlog.task import BY_REGION, SHARE_BY
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.names import short_id
from mesh.worknode.swarms.hosts import Hosts
from mesh.worknode.syntax.text import iso
from mesh.worknode.system.node_profile import ignores_majority

_FILE: Final = "contacts.json"
#: A burst of searches looks at the members once in this time.
_FRESH_MS: Final = 100


@define(eq=False)
class _Notes:
    path: Path
    contacts: Contacts
    absences: Absences = NOBODY_ABSENT
    observed_at: object = None
    saved_ms: int | None = None
    standings: Standings = field(factory=Standings)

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
                sorted(map(_encoded_share, it.known), key=str),
                *(it.heard_ms, it.reachable_ms, it.absent_ms),
            ]
            for member, it in contacts.by_member.items()
        }
    )


def _encoded_share(share: Share) -> tuple[str | None, ...]:
    post = (share.region, share.skills) if share.is_post else ()
    return share.member.hex(), share.subtree.hex(), *post


def _load(node: Node) -> _Notes:
    """Read the notes. Those that are lost or damaged are estimated from the log again."""
    notes = _Notes(node.home.path / _FILE, Contacts())
    with suppress(OSError, ValueError, TypeError, AttributeError):
        notes.contacts.by_member = {
            NodeKey(bytes.fromhex(member)): Contact(
                frozenset(
                    Share(NodeKey(bytes.fromhex(key)), WorknodeId(bytes.fromhex(subtree)), *post)
                    for key, subtree, *post in known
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
    if not node.tasks.settings.has_shared_swarms():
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
        unlisted = node.catch_ups.unlisted(now.mono_ms)
        away = notes.contacts.observe(node.replica, node.beats, now, stops, unlisted)
        notes.absences = _with_majorities(node, away, notes.standings)
        notes.save_if_due(now.mono_ms)
    return notes.absences


def _with_majorities(node: Node, away: Absences, history: Standings) -> Absences:
    linked = {node.node_key, *away.linked}
    standings = history.observe(node.tasks.settings.host_lists(), linked, node.now())
    if not standings:
        return away
    older = frozenset(key for key in away.absent if ignores_majority(node.replica.store, key))
    return evolve(away, standings=standings, older=older, beats=node.beats)


def _follows_regions(node: Node, task: WorknodeId) -> bool:
    backlog = node.tasks
    return (
        backlog.settings.is_shared_by_region(task)
        and not backlog.store.worknodes[task].is_exclusive
    )


def _may_have_rival(node: Node, task: WorknodeId, standing: Standing) -> bool:
    """Whether a host, or a member with a worker for *task*, is out of touch."""
    away = absences(node)
    above = lineage(node.replica.store, task)
    near = {it.member for it in away.shares if it.subtree in above} | standing.linked
    return (
        len(standing.linked) < len(standing.hosts.all)
        or any(it.has_share_in(above) for it in away.absent.values())
        or any(map(node.is_out_of_touch, near - {node.node_key}))
    )


def must_skip_attempt(node: Node, task: WorknodeId) -> bool:
    """
    Whether a claim must skip an attempt number, which a partition's other side may have used.

    The higher number wins, so the run goes on when the sides meet. Ignoring released claims in the
    replay instead would change the holders in stored logs.
    """
    if (standing := absences(node).standing_for(node.tasks, task)) is not None:
        return _may_have_rival(node, task, standing)
    return _follows_regions(node, task) and absences(node).may_have_unseen_claim(
        node.tasks, task, node.is_out_of_touch
    )


async def is_cut_off_from_owner(node: Node, task: WorknodeId) -> bool:
    """
    Whether a task that was just claimed under `share_by=region` belongs to an absent member.

    A partition ends the wait for the claim's confirmation, so that member may never hear of it.
    """
    if not _follows_regions(node, task):
        return False
    # A member whose link has closed counts as present until it has been silent for this long.
    with trio.move_on_after((KEEPALIVE_TIMEOUT_MS + 2 * _FRESH_MS) / 1_000):
        while _is_owner_in_doubt(node, task):  # noqa: ASYNC110 - silence causes no event
            await trio.sleep(_FRESH_MS / 1_000)
    await node.settled()
    return absences(node).reserved_if_free(node.tasks, task) is not None


def _is_owner_in_doubt(node: Node, task: WorknodeId) -> bool:
    """Whether a task's owner still counts as present, but was not heard since its link closed."""
    away = absences(node)
    if away.reserved_if_free(node.tasks, task) is not None:
        return False
    owner = best_suited(node.tasks, task, away.shares)
    return owner is not None and owner != node.node_key and node.beats.is_silent(owner, node.now())


def member_name(context: Context, member: NodeKey) -> str:
    return context.labels()(member) or member.hex()[:8]


def remedy(context: Context, reserved: Reserved, parent: WorknodeId) -> str:
    """Return how the caller can free the tasks in *parent* that are left to an absent member."""
    assert reserved.absent_ms is not None
    if broken := route_problems(context.node):
        return f"{broken[0].cause}; {broken[0].remedy}"
    replica = context.node.replica
    backlog = context.node.tasks
    if (standing := reserved.standing) is not None:
        swarm = next(it for it in lineage(replica.store, parent) if backlog.settings.hosts_of([it]))
        return minority_remedy(context, swarm, standing.hosts, standing.linked)
    name = member_name(context, reserved.member)
    namesakes = [key for key in current_members(replica, ()) if member_name(context, key) == name]
    word = reserved.member.hex()[:8] if len(namesakes) > 1 else shlex.quote(name)
    forget = f"mesh forget {word} --everywhere"
    swarms = [it for it in lineage(replica.store, parent) if backlog.settings.shared_since_ms([it])]
    if permission_filter(context, ADMIN)(replica.store.root):
        step = f"free its share: {forget}"
    elif reserved.older is None and all(map(permission_filter(context, WRITE), swarms)):
        updates = (
            f"mesh update {short_id(replica, it)} --set when_apart=continue" for it in swarms
        )
        step = f"stop waiting: {' && '.join(updates)}, or have an admin run: {forget}"
    else:
        step = f"have an admin free its share: {forget}"
    freed = iso(reserved.absent_ms + FREED_MS)
    return f"reconnect {name}; or, if it is gone, {step}; otherwise its share is freed at {freed}"


def minority_text(hosts: Hosts, linked: Collection[NodeKey], swarm: str = "its swarm") -> str:
    """Say that this node lacks the majority of *hosts*, of which it reaches only *linked*."""
    missing = ", ".join(host.name for host in hosts.besides(linked))
    return (
        f"this machine lacks the majority of {swarm}: it reaches {len(linked)} of "
        f"{len(hosts.all)} hosts and needs {hosts.majority}, but has no link to {missing}"
    )


def heard_hosts(node: Node, hosts: Hosts) -> frozenset[NodeKey]:
    """Return the hosts that are alive on this node's side, also those without a link to it."""
    now = node.now()
    heard = (key for key in hosts.among(node.beats.heard) if not node.beats.is_silent(key, now))
    return hosts.among([node.node_key, *heard])


def minority_remedy(
    context: Context, swarm: WorknodeId, hosts: Hosts, linked: Collection[NodeKey]
) -> str:
    node = context.node
    missing = hosts.besides(linked)
    names = " or ".join(host.name for host in missing)
    if len(heard_hosts(node, hosts)) >= hosts.majority:
        return (
            f"hosts count only over a direct link; open one to {names}: mesh up --peer ADDRESS; "
            "or name hosts that this machine can dial"
        )
    left = sorted(member_name(context, key) for key in linked) or [node.name]
    steps = [
        *(f"mesh forget {host.key_start.hex()[:8]} --everywhere" for host in missing),
        f"mesh update {short_id(node.replica, swarm)} --majority-of {shlex.quote(','.join(left))}",
    ]
    commands = " && ".join(steps)
    remedy = f"reconnect {names}; only if they will never return, an admin runs: {commands}"
    if permission_filter(context, ADMIN)(node.replica.store.root):
        return remedy
    return f"{remedy}; if no admin is left, first run: mesh recover"


def apart_obstacle(context: Context, reserved: Reserved) -> Obstacle:
    why = _why_reserved(context, reserved)
    if reserved.older is not None:
        older = member_name(context, reserved.older)
        why += f"; the majority keeps to the shares, since the workers of {older} may ignore it"
    return Obstacle(WaitReason.APART, why)


def _why_reserved(context: Context, reserved: Reserved) -> str:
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
            return f"{why} (when_apart=share)"
        case Why.QUIET:
            why = f"is in the share of {name}, and is left to it until its next heartbeat"
            return f"{why} (when_apart=share)"
        case Why.MINORITY:
            assert reserved.standing is not None
            text = minority_text(reserved.standing.hosts, reserved.standing.linked)
            return f"waits, since {text}"
        case Why.STOPPING:
            return f"is claimed by {name}, which the majority gives time to stop its run"
        case _:
            assert_never(reserved.why)
    return f"{why}, which is out of reach (when_apart=share)"


def warn_of_share_settings(context: Context, item: WorknodeId, writes: Sequence[Write]) -> None:
    """If *writes* set `share_by=region` on *item*, say what defeats that."""
    node = context.node
    written = [(it.name, it.value) for it in writes if isinstance(it, SetRegister)]
    if (SHARE_BY, BY_REGION) in written:
        node.tasks.refresh()
        is_swarm = kind_of(node.replica.store, item) == "swarm"
        if (
            is_swarm
            and node.tasks.settings.shared_since_ms(lineage(node.replica.store, item)) is None
        ):
            context.warn(
                "share_by has no effect without when_apart=share; set that too: "
                f"mesh update {short_id(node.replica, item)} --set when_apart=share"
            )
