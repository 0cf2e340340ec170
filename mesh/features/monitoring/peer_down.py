"""
Detection of members that are down, so that only one of their peers raises the alert.

The reporter is chosen without communication. Live nodes are ranked by their keys and that of the
unresponsive node. The first reports at once, and each later one after a delay, unless it has seen a
report by then. In a partition, each side reports once.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from capability.ids import CLASS_OWN, NodeKey, WorknodeId, digest, own_key, worknode_id
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from crdt.hlc import milliseconds
from mesh.core.status_texts import DOWNLOAD_ENDED, NODE_STOPS
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.monitoring.alerts import Problem
from mesh.gossip.targets import PeerView
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.node.route_problems import route_problems
from mesh.replica.replica import Replica
from mesh.replica.transient import forgotten, is_ephemeral, permanent_members
from mesh.swarm.heartbeats import MISSED_MIN
from mesh.worknode.folders import ALERTS, folder_named, folder_writes
from mesh.worknode.reading import read_fields

#: A node that is unresponsive for this long is considered down.
DOWN_S: Final = 60.0
#: The delay per rank, long enough for an entry to reach every node.
RANK_DELAY_S: Final = 15.0
KIND: Final = "alert"
#: The goodbye reason of a clean shutdown, which raises no alert.
_SHUTDOWN_REASON: Final = NODE_STOPS
_ORDER: Final = b"worknode-mesh alert order"
#: The interval between passes over the peer list.
PRUNE_S: Final = 1.0


def down_peers(node: Node) -> Iterator[Problem]:
    """
    Yield a problem for each peer that has stopped responding and that this node must report.

    Only peers seen since startup are considered. Live nodes take turns in a fixed order, so that
    normally only one of them reports each failure.
    """
    now = node.now()
    beats = node.beats
    replica = node.replica
    # Ephemeral machines neither raise these alerts nor are their subject.
    members = set(permanent_members(replica.entry_store))
    if node.node_key not in members:
        return
    members -= departed(node)
    unresponsive: dict[NodeKey, float] = {}
    views = node.known_peers()
    for view in views:
        silent_s = beats.last_heard_s(view.node, now) if view.node in members else None
        # It may have come back since, and been heard only through other peers.
        is_last_word = 1_000 * ((silent_s or 0) + DOWN_S) > now.wall_ms - view.last_seen_ms
        has_stopped = view.parting.endswith(_SHUTDOWN_REASON) and is_last_word
        is_unexpected = view.state != "connected" and not has_stopped
        # A new member sends no heartbeat while it downloads the state, and then starts its node.
        is_recent = now.wall_ms - view.last_seen_ms < 1_000 * DOWN_S
        is_starting = view.parting.endswith(DOWNLOAD_ENDED) and is_recent
        is_unexpected = is_unexpected and not is_starting and not has_new_key(view, views)
        if silent_s is not None and silent_s >= DOWN_S and is_unexpected:
            unresponsive[view.node] = silent_s
    if not unresponsive:
        return
    heard = {key: beats.last_heard_s(key, now) for key in members}
    live = [key for key, ago_s in heard.items() if ago_s is not None and ago_s < DOWN_S]
    names = node.peer_names()
    for key, silent_s in sorted(unresponsive.items()):
        rank = sorted(live, key=lambda member: digest(_ORDER, key + member)).index(node.node_key)
        reporter = reporter_of(node.replica, key, now.wall_ms - round(1000 * silent_s))
        if reporter == node.node_key or (
            reporter is None and silent_s >= DOWN_S + rank * RANK_DELAY_S
        ):
            yield _silence_of(node, key, names.get(key, ""))


def _silence_of(node: Node, member: NodeKey, name: str) -> Problem:
    short = member.hex()[:8]
    label = f"{name} ({short})".strip()
    if broken := route_problems(node):
        found = f"the node {label} is out of reach, and may be working: {broken[0].cause}"
        return Problem(member.hex(), found, broken[0].remedy)
    remedy = f"check that machine; if it is gone: mesh forget {short} [--everywhere]"
    return Problem(member.hex(), f"the node {label} is down: no heartbeat for a minute", remedy)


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
    alerts = _alerts(replica, about)
    open_ = (
        alert
        for alert in alerts
        if read_fields(replica, alert).register(NS_WORK, "status") != "over"
    )
    return [SetRegister(alert, NS_WORK, "status", "over") for alert in open_]


def stale_alert_writes(node: Node) -> list[Write]:
    """
    Return writes that resolve this node's peer-down alerts for peers now back or removed.

    This catches alerts raised before a restart, which the in-memory alert state has forgotten.
    """
    replica = node.replica
    now = node.now()
    views = node.known_peers()
    permanent = permanent_members(replica.entry_store)
    gone = set(permanent).difference(view.node for view in views)
    gone |= {view.node for view in views if has_new_key(view, views)}
    # Alerts can have other subjects, such as plans.
    members = {key.hex(): key for key in permanent}
    resolutions: list[Write] = []
    for alert in replica.store.tree.family(folder_named(replica.store, ALERTS)):
        origin = replica.store.origins.get(alert)
        reader = read_fields(replica, alert)
        is_own = origin is not None and origin.key[:32] == node.node_key
        about = reader.register(NS_SELF, "about")
        member = members.get(about) if is_own and isinstance(about, str) else None
        if member is not None and reader.register(NS_WORK, "status") != "over":
            silent_s = node.beats.last_heard_s(member, now)
            if member in gone or (silent_s is not None and silent_s < DOWN_S):
                resolutions.append(SetRegister(alert, NS_WORK, "status", "over"))
    return resolutions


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
