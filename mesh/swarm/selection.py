"""
Task selection: which of the offered tasks a node claims, so that nodes rarely pick the same.

A node without competitors takes the tasks strictly in order. Otherwise the first few tasks of the
best priority are divided among the nodes with idle workers by rendezvous hashing, which needs no
messages, and each node starts with its own share. A node that has none gives the owner a head
start. While machines are out of reach, `mesh.swarm.shares` first narrows the tasks down.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from mesh.core.inputs import Now
from mesh.swarm.heartbeats import Beats
from mesh.swarm.shares import weight
from mesh.worknode.backlog import Backlog

#: Time for a claim to reach linked nodes, in seconds. An estimate: ten times a LAN's worst case.
PROPAGATION_S: Final = 0.1
#: Above this many nodes not every pair is linked, and a claim takes several hops. An estimate: five
#: intercontinental hops, or two and a graft.
PAIRS_NODES_MAX: Final = 16
MULTI_HOP_PROPAGATION_S: Final = 0.5
#: Missed heartbeats after which a node is away.
AWAY_BEATS: Final = 2
#: Equally urgent tasks searched for this node's share. An estimate: an hour's work for one node.
_SHARED_MAX: Final = 256
#: Tasks per competing node among which a connected node looks for its own; it finds one 99.97 % of
#: the time.
_WINDOW_PER_NODE: Final = 8
#: Idle workers wake within this time of hearing of a new task.
_WAKE_S: Final = 0.1
#: A node that has claimed a task within this time is expected to claim again. A guess.
_ACTIVE_MS: Final = 60_000


def propagation_s(beats: Beats) -> float:
    """
    Return the estimated seconds that a new claim on a task needs to reach all nodes.

    The claimant waits this long if it cannot ask every node for an acknowledgement, because some
    are connected only through other nodes or run an older version.
    """
    return PROPAGATION_S if len(beats.heard) < PAIRS_NODES_MAX else MULTI_HOP_PROPAGATION_S


def choose(
    beats: Beats, backlog: Backlog, equal: Iterator[WorknodeId], now: Now
) -> WorknodeId | None:
    """Choose one of the *equal* tasks that other nodes are unlikely to pick; None without any."""
    best = next(equal, None)
    if best is None:
        return None
    rivals = competitors(beats, backlog, now)
    if not rivals:
        return best
    # The window also bounds how far a task falls behind if its node never takes it.
    window = min(_WINDOW_PER_NODE * (len(rivals) + 1) + 2 * sum(rivals.values()), _SHARED_MAX)
    return _own_share(beats.signer.public, rivals, chain((best,), islice(equal, window)))


def competitors(beats: Beats, backlog: Backlog, now: Now) -> dict[NodeKey, int]:
    """Return the live peers that may be claiming tasks now, with their numbers of idle agents."""
    idle_by_node = {}
    for key in beats.alive(now):
        beat, claimed_ms = beats.last_beat(key), backlog.claims.claimed_ms.get(key, -math.inf)
        if beat is not None and (beat.idle or now.wall_ms - claimed_ms < _ACTIVE_MS):
            idle_by_node[key] = beat.idle
    return idle_by_node


def _own_share(
    own: NodeKey, rivals: Collection[NodeKey], tasks: Iterable[WorknodeId]
) -> WorknodeId:
    """Return the first task that hashes to this node, or else the one it ranks best for."""
    skipped = []
    for task in tasks:
        mine = weight(own, task)
        if all(mine < weight(rival, task) for rival in rivals):
            return task
        skipped.append((mine, task))
    return min(skipped)[1]


def head_start_s(beats: Beats, backlog: Backlog, task: WorknodeId, now: Now) -> float:
    """
    Return how long to leave *task* to the idle nodes that rank ahead of this one.

    They may all be unable to take it, so the time grows only with the logarithm of their number.
    """
    region, own = backlog.region(task), weight(beats.signer.public, task)
    idle = [
        key
        for key, place in beats.alive(now).items()
        if (beat := beats.last_beat(key)) and beat.idle and (not region or place in {"", region})
    ]
    # Between two nodes, a lost claim costs less than the wait.
    ahead = sum(weight(key, task) < own for key in idle) if idle[1:] else 0
    return (_WAKE_S + propagation_s(beats)) * math.log2(1 + ahead)


def missing(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """
    Return the peers that have missed several heartbeats.

    Peers that have claimed tasks but were not heard from since start-up are included.
    """
    gone = beats.not_heard_for(AWAY_BEATS * beats.beat_ms, now)
    return (gone | (backlog.holders() - beats.heard.keys())) - {beats.signer.public}
