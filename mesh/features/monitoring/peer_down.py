"""
Members that are down: every node finds them, and only one raises the alert.

The reporter is chosen without communication. Live nodes are ranked by whether they have an alert
channel, and then by their keys and that of the unresponsive node. The first reports at once, and
each later one after a delay, unless it has seen a report by then. In a partition, each side reports
once.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import trio

from capability.ids import CLASS_OWN, NodeKey, WorknodeId, digest, own_key, worknode_id
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from crdt.hlc import milliseconds
from mesh.core.errors import MeshError
from mesh.core.status_texts import DOWNLOAD_ENDED, NODE_STOPS
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.monitoring.alerts import Problem
from mesh.gossip.targets import PeerView
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.node.route_problems import route_problems
from mesh.node.stalls import Stalls
from mesh.replica.replica import Replica
from mesh.replica.rights import reads_all
from mesh.replica.transient import forgotten, is_ephemeral, lasting_members, permanent_members
from mesh.swarm.heartbeats import MISSED_MIN
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.system.folders import ALERTS, folder_named, folder_writes
from mesh.worknode.system.node_profile import is_restricted
lazy from mesh.features.monitoring.senders import has_any_channel

#: A node that is unresponsive for this long is considered down.
DOWN_S: Final = 60.0
#: The delay per rank, long enough for an entry to reach every node.
RANK_DELAY_S: Final = 15.0
KIND: Final = "alert"
#: The goodbye reason of a clean shutdown, which raises no alert.
_SHUTDOWN_REASON: Final = NODE_STOPS
#: The field of a node's profile with the wall time of its last announced stop.
_STOPPED: Final = "_stopped_ms"
#: How long a stopping node waits for its announcement to be written, and how long it may then take
#: to stop. Estimates.
_ANNOUNCE_S_MAX: Final = 2.0
_STOPPING_MS: Final = 2_000
_ORDER: Final = b"worknode-mesh alert order"
#: The interval between passes over the peer list.
PRUNE_S: Final = 1.0


def down_peers(node: Node) -> Iterator[Problem]:
    """
    Yield a problem for each permanent member that has stopped responding.

    Only members heard since startup that have neither left nor been forgotten are considered.
    A stall of this process restarts the timer of each member that was not down before it.
    """
    now = node.now()
    beats = node.beats
    members = set(filter(beats.is_expected, lasting_members(node.replica.entry_store)))
    silent_s = {key: beats.last_heard_s(key, now) or 0 for key in members}
    stalls = node.services.get(Stalls)
    silent = [it for it in sorted(members) if stalls.has_witnessed(DOWN_S, within_s=silent_s[it])]
    if not silent:
        return
    gone = departed(node)
    marks = forgotten(node.replica)
    views = node.known_peers()
    view_of = {view.node: view for view in views}
    names = node.peer_names()
    for key in silent:
        heard_ms = now.wall_ms - round(1_000 * silent_s[key])
        if key in gone or marks.get(key, -1) > heard_ms or _has_announced_stop(node, key):
            continue
        view = view_of.get(key)
        if view is not None and _is_expected(view, views, heard_ms, now.wall_ms):
            continue
        # While a hub is away, the silence of the members behind it says nothing about them.
        if beats.heard[key].is_cut_off or beats.is_lease_expired(key, lease_ms=1):
            yield _silence_of(node, key, node.replica.label(key) or names.get(key, ""))


def _is_expected(view: PeerView, views: Sequence[PeerView], heard_ms: int, now_ms: int) -> bool:
    """Whether this node's own links explain a peer's silence since the wall time *heard_ms*."""
    # A goodbye counts only if the peer was not heard long after it. The peer may have restarted,
    # and been heard only through other peers.
    is_last_word = view.last_seen_ms > heard_ms - 1_000 * DOWN_S
    has_said_goodbye = view.parting.endswith(_SHUTDOWN_REASON) and is_last_word
    # A new member sends no heartbeat while it downloads the state, and then starts its node.
    is_recent = now_ms - view.last_seen_ms < 1_000 * DOWN_S
    is_starting = view.parting.endswith(DOWNLOAD_ENDED) and is_recent
    return view.state == "connected" or has_said_goodbye or is_starting or has_new_key(view, views)


def has_stopped(node: Node, member: NodeKey, view: PeerView | None) -> bool:
    """Whether the last news of a member, with the link *view*, is that it has stopped cleanly."""
    if view is not None and view.state == "connected":
        return False
    now = node.now()
    heard_ms = now.wall_ms - 1_000 * (node.beats.last_heard_s(member, now) or 0)
    if view is not None and view.parting.endswith(_SHUTDOWN_REASON):
        return heard_ms <= view.last_seen_ms + _STOPPING_MS
    return _has_announced_stop(node, member)


def _has_announced_stop(node: Node, member: NodeKey) -> bool:
    stopped_ms = profile_field(node.replica, member, _STOPPED)
    # A node may send another heartbeat while it stops.
    last_ms = node.beats.last_beat_ms(member) - _STOPPING_MS
    return isinstance(stopped_ms, int) and stopped_ms >= last_ms


async def announce_stop(node: Node) -> None:
    """Record a clean stop for the members without a link to this node. Its peers get a goodbye."""
    now = node.now()
    if not node.beats.links or is_ephemeral(node.replica, node.node_key):
        return
    if node.beats.heard_only_through_others(now):
        with trio.move_on_after(_ANNOUNCE_S_MAX, shield=True), suppress(MeshError):
            await node.settled()
            await node.submit(
                profile_writes(node.replica, _STOPPED, now.wall_ms, node_name=node.name)
            )


def is_reporter(node: Node, problem: Problem) -> bool:
    """Whether this node is the one to raise the alert for a *problem* of `down_peers`."""
    replica = node.replica
    now = node.now()
    permanent = permanent_members(replica.entry_store)
    members = [key for key in permanent if reads_all(replica, key, now.wall_ms)]
    if node.node_key not in members:
        return False
    about = NodeKey(bytes.fromhex(problem.subject))
    silent_s = node.beats.last_heard_s(about, now) or 0
    if reporter := reporter_of(replica, about, now.wall_ms - round(1_000 * silent_s)):
        return reporter == node.node_key
    heard = {key: node.beats.last_heard_s(key, now) for key in members}
    live = [key for key, ago_s in heard.items() if ago_s is not None and ago_s < DOWN_S]
    live.sort(key=lambda key: (not has_any_channel(node, key), digest(_ORDER, about + key)))
    # A member with only a subtree cannot store the alert, so the others would raise it again.
    live.sort(key=lambda key: is_restricted(replica.store, key))
    return silent_s >= DOWN_S + live.index(node.node_key) * RANK_DELAY_S


def _silence_of(node: Node, member: NodeKey, name: str) -> Problem:
    short = member.hex()[:8]
    label = f"{name} ({short})" if name else short
    if broken := route_problems(node):
        found = f"the node {label} is out of reach, and may be working: {broken[0].cause}"
        return Problem(member.hex(), found, broken[0].remedy)
    if not node.beats.links:
        # Other machines will read this alert too, so it names this one.
        own = node.name or node.node_key.hex()[:8]
        found = f"the node {label} is down, or {own} is offline: it reaches no other machine"
        return Problem(member.hex(), found, f"check the network of {own}; then see: mesh peers")
    if region := _silent_region(node, member):
        found = f"the node {label} is down or cut off: its whole region {region} is silent"
        return Problem(member.hex(), found, f"check the network to {region}; then see: mesh peers")
    remedy = f"check that machine; if it is gone: mesh forget {short} [--everywhere]"
    return Problem(member.hex(), f"the node {label} is down: its heartbeats have stopped", remedy)


def _silent_region(node: Node, member: NodeKey) -> str:
    """Return the region of *member*, if that has several machines and none of them is heard."""
    beats = node.beats
    beat = beats.last_beat(member)
    if beat is None or beat.region in {"", beats.region, *beats.alive(node.now()).values()}:
        return ""
    others = (key for key in beats.heard if key != member and beats.is_expected(key))
    regions = (it.region for it in map(beats.last_beat, others) if it is not None)
    return beat.region if beat.region in regions else ""


def has_new_key(view: PeerView, views: Sequence[PeerView]) -> bool:
    """
    Whether a peer with a different key is connected at the address of the peer *view*.

    The machine is then up, under a new identity, and must not be reported as down.
    """
    return any(
        other.state == "connected" and not set(other.addresses).isdisjoint(view.addresses)
        for other in views
        if other.node != view.node
    )


def reporter_of(replica: Replica, about: NodeKey, since_ms: int) -> NodeKey | None:
    """
    Return the node that has reported the peer *about* as down since *since_ms*, if any.

    Cost: O(all alerts).
    """
    for alert in _alerts(replica, about.hex()):
        creation = replica.store.creation(alert)
        origin = replica.store.origins.get(alert)
        if creation and origin and milliseconds(creation[1].hlc) >= since_ms:
            return NodeKey(origin.key[:32])
    return None


def _alerts(replica: Replica, about: str) -> Iterator[WorknodeId]:
    for alert in replica.store.tree.family(folder_named(replica.store, ALERTS)):
        if read_fields(replica, alert).register(NS_SELF, "about") == about:
            yield alert


def resolve_writes(replica: Replica, about: str) -> list[Write]:
    """Return the writes that resolve the alerts about a node that is back or permanently gone."""
    alerts = () if is_restricted(replica.store, replica.author) else _alerts(replica, about)
    open_ = (
        alert
        for alert in alerts
        if read_fields(replica, alert).register(NS_WORK, "status") != "over"
    )
    return [SetRegister(alert, NS_WORK, "status", "over") for alert in open_]


def is_unheard(node: Node, about: str) -> bool:
    """Whether a member has an open alert, and has not been heard since this node's start."""
    member = _member_named(node.replica, about)
    is_heard = member is None or node.beats.last_heard_s(member, node.now()) is not None
    return not is_heard and bool(resolve_writes(node.replica, about))


def stale_alert_writes(node: Node) -> list[Write]:
    """
    Return writes that resolve this node's peer-down alerts for peers now back or removed.

    This catches alerts raised before a restart, which the in-memory alert state has forgotten.
    An alert about this node itself, or about a former member, is resolved whichever node has
    raised it, since its reporter may be gone.
    """
    replica = node.replica
    if is_restricted(replica.store, node.node_key):
        return []
    now = node.now()
    views = node.known_peers()
    lasting = lasting_members(replica.entry_store)
    gone = set(lasting).difference(view.node for view in views)
    gone = {key for key in gone if not node.beats.is_expected(key)}
    gone |= {view.node for view in views if has_new_key(view, views)}
    resolutions: list[Write] = []
    for alert in replica.store.tree.family(folder_named(replica.store, ALERTS)):
        reader = read_fields(replica, alert)
        is_open = reader.register(NS_WORK, "status") != "over"
        member = _member_named(replica, reader.register(NS_SELF, "about")) if is_open else None
        if member is None:
            continue
        origin = replica.store.origins.get(alert)
        is_own = origin is not None and origin.key[:32] == node.node_key
        silent_s = node.beats.last_heard_s(member, now)
        is_over = member in gone or (silent_s is not None and silent_s < DOWN_S)
        if member not in lasting or (is_over and (is_own or member == node.node_key)):
            resolutions.append(SetRegister(alert, NS_WORK, "status", "over"))
    return resolutions


def _member_named(replica: Replica, about: object) -> NodeKey | None:
    """Return the present or former member that an alert is about; None for any other subject."""
    with suppress(ValueError):
        key = NodeKey(bytes.fromhex(str(about)))
        ledger = replica.entry_store.ledger
        if ledger.is_member(key) or ledger.grants_held(key):
            return key
    return None


def alert_writes(replica: Replica, problem: Problem, *, severity: str, nonce: bytes) -> list[Write]:
    """Return the writes that store an alert as a replicated item, so that peers can see it."""
    folder = folder_named(replica.store, ALERTS)
    alert = worknode_id(folder, CLASS_OWN, own_key(replica.author, nonce))
    fields = {"about": problem.subject, "severity": severity, "remedy": problem.remedy}
    return [
        *folder_writes(replica.store, ALERTS),
        Create(folder, KIND, nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", problem.found),
        *(SetRegister(alert, NS_SELF, name, value) for name, value in fields.items()),
    ]


def departed(node: Node) -> set[NodeKey]:
    """
    Return the disconnected peers that are not expected to come back.

    These are unresponsive short-lived machines (such as CI runners), and peers that were removed
    everywhere with `mesh forget --everywhere`.
    """
    replica = node.replica
    beats = node.beats
    now = node.now()
    absent = [view for view in node.known_peers() if view.node and view.state != "connected"]
    forgotten_ms = forgotten(replica) if absent else {}
    peers = set()
    for view in absent:
        beat = beats.last_beat(view.node)
        heard_s = beats.last_heard_s(view.node, now)
        # A peer whose heartbeats still arrive through other nodes merely has no direct link.
        timeout_s = MISSED_MIN * (beat.beat_ms if beat else beats.beat_ms) / 1000
        is_unresponsive = view.state == "waiting" and (heard_s is None or heard_s > timeout_s)
        seen_ms = view.last_seen_ms if heard_s is None else now.wall_ms - 1000 * heard_s
        if (is_unresponsive and is_ephemeral(replica, view.node)) or forgotten_ms.get(
            view.node, -1
        ) > seen_ms:
            peers.add(view.node)
    return peers


async def prune_peers(node: Node) -> None:
    """Keep removing peers that will not come back from the peer list, until cancelled."""

    async def step() -> None:
        await node.settled()
        for peer in sorted(departed(node)):
            await node.forget(peer)

    await poll(node, "peers", step, PRUNE_S, starts_now=True)
