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

#: So long after a claim by another node its asker is still thought to be choosing, in ms.
_CROWD_MS: Final = 1_000
#: A claim is heard in this time by whoever is linked, in seconds. A guess: ten times a LAN's worst.
HEARD_S: Final = 0.1
#: In a mesh of so many nodes not every pair is linked, and a claim takes several hops. A guess:
#: five over an ocean, or two and a graft.
PAIRS_NODES_MAX: Final = 16
FAR_HEARD_S: Final = 0.5
#: Who has not been heard for longer is not away, but gone.
_GONE_S: Final = 3_600.0
#: Beats that are missed before somebody is away.
_AWAY_BEATS: Final = 2
#: Equally urgent tasks among which a share is looked for. A guess: an hour's work of a node.
_SHARED_MAX: Final = 256
#: Tasks per competing node among which a connected node looks for its own; it finds one 99.97 % of
#: the time.
_WINDOW_PER_NODE: Final = 8
#: A node that has claimed a task within this time is expected to claim again. A guess.
_ACTIVE_MS: Final = 60_000


def heard_s(beats: Beats) -> float:
    """Return the time that a claim is given to reach nodes which cannot confirm it."""
    return HEARD_S if len(beats.heard) < PAIRS_NODES_MAX else FAR_HEARD_S


def choose(
    beats: Beats, backlog: Backlog, offered: Iterator[WorknodeId], now: Now, random: Random
) -> WorknodeId | None:
    """One of the tasks on offer, the most urgent first; None if there is none."""
    best = next(offered, None)
    if best is None:
        return None
    priority = backlog.priority(best)
    equal = takewhile(lambda task: backlog.priority(task) == priority, offered)
    away = _away(beats, backlog, now)
    if away:
        shared = [best, *islice(equal, _SHARED_MAX)]
        everybody = [beats.signer.public, *beats.heard]
        own = [task for task in shared if _whose(task, everybody) not in away]
        # What is left over is anybody's, and the other side begins somewhere, too.
        return random.choice(own[: 1 + _choosing(beats, backlog, now)] or shared)
    rivals = competitors(beats, backlog, now)
    if not rivals:
        return best
    # The window also bounds how far a task falls behind if its node never takes it.
    window = min(_WINDOW_PER_NODE * (len(rivals) + 1) + 2 * sum(rivals.values()), _SHARED_MAX)
    return _own_share(beats.signer.public, rivals, chain((best,), islice(equal, window)))


def competitors(beats: Beats, backlog: Backlog, now: Now) -> dict[NodeKey, int]:
    """Return the other nodes that may be picking tasks, with their idle agents."""
    alive = beats.alive(now)
    active = _recent_claimants(beats, backlog, now.wall_ms - _ACTIVE_MS) if alive else ()
    found = {}
    for key in alive:
        beat = beats.last_beat(key)
        if beat is not None and (beat.idle or key in active):
            found[key] = beat.idle
    return found


def _own_share(
    own: NodeKey, rivals: Collection[NodeKey], tasks: Iterable[WorknodeId]
) -> WorknodeId:
    """Return the first task of this node's share, or else the one that others want least."""
    passed = []
    for task in tasks:
        mine = weight(own, task)
        if all(mine < weight(rival, task) for rival in rivals):
            return task
        passed.append((mine, task))
    return min(passed)[1]


def _away(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """Nodes that are not heard now, and may be working on the same backlog."""
    lost = missing(beats, backlog, now)
    return {key for key in lost if (beats.last_heard_s(key, now) or _GONE_S) < _GONE_S}


def missing(beats: Beats, backlog: Backlog, now: Now) -> set[NodeKey]:
    """Nodes that have not been heard for more than some beats, or never since this one began."""
    gone = beats.unheard(_AWAY_BEATS * beats.beat_ms, now)
    return (gone | (backlog.holders() - beats.heard.keys())) - {beats.signer.public}


def _whose(task: WorknodeId, nodes: list[NodeKey]) -> NodeKey:
    return min(nodes, key=lambda key: weight(key, task))


def weight(node: NodeKey, item: bytes) -> bytes:
    """Return the rendezvous hash of a node and an item; the node with the least comes first."""
    return hashlib.blake2b(node + item, digest_size=8).digest()


def _choosing(beats: Beats, backlog: Backlog, now: Now) -> int:
    """How many claims of other nodes were made just now."""
    return len(_recent_claimants(beats, backlog, now.wall_ms - _CROWD_MS))


def _recent_claimants(beats: Beats, backlog: Backlog, since_ms: int) -> list[NodeKey]:
    """Return the author of each recent claim by another node."""
    recent = (claim for claim in backlog.held.lately if milliseconds(claim.hlc) > since_ms)
    authors = (backlog.store.order(dot_entry(claim.at))[0] for claim in recent)
    return [author for author in authors if author != beats.signer.public]
