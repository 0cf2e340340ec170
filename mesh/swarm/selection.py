"""
Which of the tasks on offer one node takes, so that machines rarely take the same.

Claims need a moment to be heard. While others are choosing, too, one of the first few is taken at
random, and a claim is looked at again after that moment, before any work begins. While somebody is
away, both sides go on with the same backlog: then each begins with its own share of what is equally
urgent, which rendezvous hashing gives every node without a word.

Source: Thaler, Ravishankar, "Using name-based mappings to increase hit rates", 1998.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from itertools import islice, takewhile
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


def heard_s(beats: Beats) -> float:
    """In how many seconds a claim is heard by everybody who is linked."""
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
    return random.choice([best, *islice(equal, _choosing(beats, backlog, now))])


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
    order = backlog.store.order
    return sum(
        milliseconds(claim.hlc) > now.wall_ms - _CROWD_MS
        and order(dot_entry(claim.at))[0] != beats.signer.public
        for claim in backlog.held.lately
    )
