"""
Task selection: which of the offered tasks a node claims, so that nodes rarely pick the same.

A node without competitors takes the tasks strictly in order. Otherwise the first few tasks of the
best priority are divided among the nodes with idle workers by rendezvous hashing, which needs no
messages, and each node starts with its own share. An idle node that has none gives the owners a
head start (`mesh.swarm.head_starts`). While machines are out of reach, `mesh.swarm.shares` first
narrows the tasks down.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from mesh.core.inputs import Now
from mesh.core.ports import MayRead
from mesh.swarm.heartbeats import Beats
from mesh.swarm.shares import weight
from mesh.worknode.backlog.backlog import Backlog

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
#: Further tasks searched for a batch. An estimate: twenty jobs on each of twenty nodes, twice over.
_BATCH_WINDOW_MAX: Final = 768
#: A claim may take this many times the longest delay that was last measured. A guess.
_DELAY_MARGIN: Final = 1.5
#: A node that has claimed a task within this time is expected to claim again. A guess.
ACTIVE_MS: Final = 60_000


def assumed_propagation_s(beats: Beats) -> float:
    """Return the seconds that a claim is assumed to need to reach all nodes, if not measured."""
    return PROPAGATION_S if len(beats.heard) < PAIRS_NODES_MAX else MULTI_HOP_PROPAGATION_S


def measured_propagation_s(beats: Beats, authors: Collection[NodeKey], now: Now) -> float:
    """
    Return the seconds within which a claim by one of *authors* should arrive here.

    The measured delays include the difference between the clocks, as does the order of claims. So
    the caller limits what a wrong clock may cost.
    """
    # A distant node that only watches must not slow down those that work.
    active = [key for key in authors if beats.is_active(key, ACTIVE_MS, now)]
    delay_ms = max(map(beats.delay_ms, active or authors), default=0)
    return _DELAY_MARGIN * delay_ms / 1000


def candidates(
    beats: Beats, backlog: Backlog, equal: Iterator[WorknodeId], now: Now
) -> list[WorknodeId]:
    """Return those of the *equal* tasks that other nodes are least likely to pick, best first."""
    best = next(equal, None)
    if best is None:
        return []
    rivals = competitors(beats, backlog, now)
    if not rivals:
        return [best]
    nodes = len(rivals) + 1
    # The window also bounds how far a task falls behind if its node never takes it.
    window = min(_WINDOW_PER_NODE * nodes + 2 * sum(rivals.values()), _SHARED_MAX)
    # Each task of a batch lies beyond the others' shares that the previous one has passed over.
    window += min(2 * nodes * len(backlog.promised), _BATCH_WINDOW_MAX)
    tasks = chain((best,), islice(equal, window))
    with_room = backlog.slots.with_room(tasks)
    return _own_share(beats.signer.public, rivals, with_room, beats.reading(now.wall_ms)) or [best]


def competitors(beats: Beats, backlog: Backlog, now: Now) -> dict[NodeKey, int]:
    """Return the live peers that may be claiming tasks now, with their numbers of idle agents."""
    idle_by_node = {}
    for key in beats.alive(now):
        beat = beats.last_beat(key)
        claimed_ms = backlog.claims.claimed_ms.get(key, -math.inf)
        if beat is not None and (beat.idle or now.wall_ms - claimed_ms < ACTIVE_MS):
            idle_by_node[key] = beat.idle
    return idle_by_node


def _own_share(
    own: NodeKey, rivals: Collection[NodeKey], tasks: Iterable[WorknodeId], may_read: MayRead | None
) -> list[WorknodeId]:
    """Return the first task that hashes to this node, or else all, by how it ranks for them."""
    skipped = []
    for task in tasks:
        mine = weight(own, task)
        readers = [it for it in rivals if may_read(it, task)] if may_read else rivals
        if all(mine < weight(rival, task) for rival in readers):
            return [task]
        skipped.append((mine, task))
    return [task for _, task in sorted(skipped)]


def missing(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """
    Return the peers that have missed several heartbeats.

    Peers that have claimed tasks but were not heard from since start-up are included.
    """
    gone = beats.not_heard_for(AWAY_BEATS * beats.beat_ms, now)
    return (gone | (backlog.holders() - beats.heard.keys())) - {beats.signer.public}
