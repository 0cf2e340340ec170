"""
Task selection: which of the offered tasks a node claims, so that nodes rarely pick the same.

A node without competitors takes the tasks strictly in order. Otherwise the first few tasks of the
best priority are divided among the nodes with idle workers by rendezvous hashing, which needs no
messages, and each node starts with its own share. During a partition both sides work on the same
backlog, so the shares of unreachable nodes are left until last.

Source: Thaler, Ravishankar, "Using name-based mappings to increase hit rates", 1998.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice, takewhile
from random import Random
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.cells import dot_entry
from crdt.hlc import milliseconds
from mesh.core.inputs import Now
from mesh.swarm.heartbeats import Beats
from mesh.worknode.backlog import Backlog

#: A node is assumed to be still choosing tasks for this long after a claim, in ms.
_CONTENTION_MS: Final = 1_000
#: Time for a claim to reach linked nodes, in seconds. An estimate: ten times a LAN's worst case.
PROPAGATION_S: Final = 0.1
#: Above this many nodes not every pair is linked, and a claim takes several hops. An estimate: five
#: intercontinental hops, or two and a graft.
PAIRS_NODES_MAX: Final = 16
MULTI_HOP_PROPAGATION_S: Final = 0.5
#: A node unheard for longer than this is considered gone rather than away.
_GONE_S: Final = 3_600.0
#: Missed heartbeats after which a node is away.
_PARTITIONED_BEATS: Final = 2
#: Equally urgent tasks searched for this node's share. An estimate: an hour's work for one node.
_SHARED_MAX: Final = 256
#: Tasks per competing node among which a connected node looks for its own; it finds one 99.97 % of
#: the time.
_WINDOW_PER_NODE: Final = 8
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
    beats: Beats, backlog: Backlog, offered: Iterator[WorknodeId], now: Now, random: Random
) -> WorknodeId | None:
    """
    Choose one of the top-priority tasks in *offered* that other nodes are unlikely to pick.

    *offered* is sorted by urgency. Returns None if it is empty.
    """
    best = next(offered, None)
    if best is None:
        return None
    priority = backlog.priority(best)
    equal = takewhile(lambda task: backlog.priority(task) == priority, offered)
    partitioned = _partitioned(beats, backlog, now)
    if partitioned:
        shared = [best, *islice(equal, _SHARED_MAX)]
        nodes = [beats.signer.public, *beats.heard]
        own = [task for task in shared if _owner(task, nodes) not in partitioned]
        # Any node may take the leftovers, so randomize to avoid the other side's choice.
        return random.choice(own[: 1 + _recent_claim_count(beats, backlog, now)] or shared)
    rivals = competitors(beats, backlog, now)
    if not rivals:
        return best
    # The window also bounds how far a task falls behind if its node never takes it.
    window = min(_WINDOW_PER_NODE * (len(rivals) + 1) + 2 * sum(rivals.values()), _SHARED_MAX)
    return _own_share(beats.signer.public, rivals, chain((best,), islice(equal, window)))


def competitors(beats: Beats, backlog: Backlog, now: Now) -> dict[NodeKey, int]:
    """Return the live peers that may be claiming tasks now, with their numbers of idle agents."""
    alive = beats.alive(now)
    active = _recent_claimants(beats, backlog, now.wall_ms - _ACTIVE_MS) if alive else ()
    idle_by_node = {}
    for key in alive:
        beat = beats.last_beat(key)
        if beat is not None and (beat.idle or key in active):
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


def _partitioned(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """Return the recently unreachable nodes, which may be claiming the same tasks as this one."""
    lost = missing(beats, backlog, now)
    return {key for key in lost if (beats.last_heard_s(key, now) or _GONE_S) < _GONE_S}


def missing(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """
    Return the peers that have missed several heartbeats.

    Peers that have claimed tasks but were not heard from since start-up are included.
    """
    gone = beats.not_heard_for(_PARTITIONED_BEATS * beats.beat_ms, now)
    return (gone | (backlog.holders() - beats.heard.keys())) - {beats.signer.public}


def _owner(task: WorknodeId, nodes: list[NodeKey]) -> NodeKey:
    return min(nodes, key=lambda key: weight(key, task))


def weight(node: NodeKey, item: bytes) -> bytes:
    """Return the rendezvous hash of a node and an item; the node with the lowest hash wins."""
    return hashlib.blake2b(node + item, digest_size=8).digest()


def _recent_claim_count(beats: Beats, backlog: Backlog, now: Now) -> int:
    """Count the task claims that other nodes have made within the last second."""
    return len(_recent_claimants(beats, backlog, now.wall_ms - _CONTENTION_MS))


def _recent_claimants(beats: Beats, backlog: Backlog, since_ms: int) -> list[NodeKey]:
    """Return the author of each recent task claim that another node made after *since_ms*."""
    recent = (claim for claim in backlog.claims.recent_claims if milliseconds(claim.hlc) > since_ms)
    authors = (backlog.store.order(dot_entry(claim.at))[0] for claim in recent)
    return [author for author in authors if author != beats.signer.public]
