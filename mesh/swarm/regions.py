"""
Regions: who is where, what they have to do, and which of them needs help.

Everybody holds every task, so to help is to claim. A region needs help while more of its tasks are
ready than its own agents are idle, by what its nodes have last said. Nobody has to agree to it.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from heapq import nsmallest
from itertools import islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.inputs import Now
from mesh.swarm.heartbeats import MISSED_MIN, Beats
from mesh.swarm.selection import competitors, weight
from mesh.worknode.backlog import Backlog

#: Helpers choose among so many of the least urgent tasks, since a region's own agents begin with
#: the most urgent. A guess.
HELPED_MAX: Final = 64
#: Of these a helper looks at so many, its own least shares, for who comes before it. A guess: with
#: a hundred helpers the best one is behind these once in a thousand times.
COUNTED_MAX: Final = 8
#: A helper waits for so long, in seconds, before it takes what is another's share, and again for
#: each doubling of those who come before it. A guess: once over an ocean.
_PAUSE_S: Final = 0.1


@frozen
class Region:
    """What is known of one region; `heard_s` is the age of its latest news, None without any."""

    nodes: int = 0
    running: int = 0
    idle: int = 0
    heard_s: float | None = None


def survey(beats: Beats, backlog: Backlog, now: Now) -> dict[str, Region]:
    """
    All regions that a node is in. Cost: O(nodes, and of those that have claimed since their tasks).

    A node that has missed beats while others of its region were heard is not counted; of a region
    that is cut off all stand as they were last heard.
    """
    backlog.refresh()
    return {name: _region(beats, there, backlog) for name, there in _ages(beats, now).items()}


def _ages(beats: Beats, now: Now) -> Mapping[str, dict[NodeKey, float]]:
    """Region → node → how long ago it was heard, in seconds."""
    ages: defaultdict[str, dict[NodeKey, float]] = defaultdict(dict)
    ages[beats.region][beats.signer.public] = 0.0
    for author in beats.heard:
        beat, age_s = beats.last_beat(author), beats.last_heard_s(author, now)
        if beat is not None and age_s is not None:
            ages[beat.region][author] = age_s
    return ages


def _region(beats: Beats, ages: Mapping[NodeKey, float], backlog: Backlog) -> Region:
    heard_s, nodes, running = min(ages.values()), 0, 0
    idle = beats.idle if beats.signer.public in ages else 0
    for author, age_s in ages.items():
        beat, claimed = beats.last_beat(author), backlog.held.sessions(author)
        beat_ms = beats.beat_ms if beat is None else beat.beat_ms
        if age_s - heard_s > MISSED_MIN * beat_ms / 1000:
            continue
        nodes += 1
        running += len(claimed)
        if beat is not None and beat.idle and author != beats.signer.public:
            # Who has taken something since that beat is idle no more.
            taken = sum(1 for claimed_ms in claimed.values() if claimed_ms > beat.wall_ms)
            idle += max(0, beat.idle - taken)
    return Region(nodes, running, idle, heard_s)


def whom_to_help(
    beats: Beats, backlog: Backlog, now: Now, *, far: Mapping[str, float], waited_ms: int = 0
) -> list[str]:
    """
    Other regions in which more tasks are ready than agents are idle, the nearest first.

    Args:
        beats: What the nodes have said of themselves.
        backlog: What there is to do.
        now: Both clocks.
        far: How far other regions are; who is not named is farther.
        waited_ms: How long the helper has had nothing to do. After some beats it takes whatever is
            ready: the idle agents of that region do not, or are gone.
    """
    others = [name for name in backlog.regions() if name not in {"", beats.region}]
    if not others:
        return []
    others.sort(key=lambda name: (far.get(name, math.inf), name))
    ages = {} if is_patient(beats, waited_ms) else _ages(beats, now)
    backlog.refresh()
    return [
        name
        for name in others
        if _has_more(
            backlog, name, _region(beats, ages[name], backlog).idle if name in ages else 0, now
        )
    ]


def is_patient(beats: Beats, waited_ms: int) -> bool:
    """Whether the agents of other regions had time enough to take what is theirs."""
    return waited_ms >= MISSED_MIN * beats.beat_ms


def _has_more(backlog: Backlog, region: str, idle: int, now: Now) -> bool:
    return next(islice(backlog.ready(now.wall_ms, (region,)), idle, None), None) is not None


def task_to_help_with(
    beats: Beats, backlog: Backlog, region: str, now: Now, wanted: Callable[[WorknodeId], bool]
) -> tuple[WorknodeId, float] | None:
    """
    One of the least urgent tasks that are ready in *region*, and how long to wait before a claim.

    Every competing node, including the region's own, has its share of them by rendezvous hashing.
    It takes that at once, and leaves the others time to take theirs. Cost: O(nodes).
    """
    last = filter(wanted, backlog.ready(now.wall_ms, (region,), from_last=True))
    own, others = beats.signer.public, competitors(beats, backlog, now)
    # Where the own share is small few come before it, and the others need not be counted.
    shares = nsmallest(
        COUNTED_MAX, ((weight(own, task), task) for task in islice(last, HELPED_MAX))
    )
    best: tuple[int, WorknodeId] | None = None
    for share, task in shares:
        before = _before(others, task, share, len(others) + 1 if best is None else best[0])
        if best is None or before < best[0]:
            best = before, task
        if not before:
            break
    return None if best is None else (best[1], _PAUSE_S * math.log2(1 + best[0]))


def _before(others: Iterable[NodeKey], task: WorknodeId, share: bytes, most: int) -> int:
    """How many of *others* come before a *share* of *task*; no more than *most* are counted."""
    count = 0
    for other in others:
        if weight(other, task) < share:
            count += 1
            if count >= most:
                break
    return count
