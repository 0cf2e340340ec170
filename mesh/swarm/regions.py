"""
Regions: their nodes, their workload, and which of them need help.

Every full reader has every task, so helping a region just means claiming its tasks. A
region needs help while it has more ready tasks than idle agents, according to its nodes' latest
heartbeats.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from heapq import nsmallest
from itertools import islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.bounded import drop_oldest
from mesh.core.inputs import Now
from mesh.core.ports import MayRead
from mesh.swarm.heartbeats import MISSED_MIN, Beat, Beats
from mesh.swarm.selection import competitors
from mesh.swarm.shares import weight
from mesh.worknode.backlog.backlog import Backlog

#: Helpers choose among this many of the least urgent tasks, because a region's own agents start
#: with the most urgent. An estimate.
CANDIDATES_MAX: Final = 64
#: A helper counts the rivals ahead of it only for this many of its best-ranked tasks. An estimate:
#: with a hundred helpers, this misses the best task once in a thousand times.
COUNTED_MAX: Final = 8
#: Delay before a helper takes another node's share, in seconds, repeated for each doubling of the
#: nodes ahead of it. An estimate: one intercontinental hop.
_PAUSE_S: Final = 0.1
#: An agent that has not asked for this long is no longer waiting, in ms: three `mesh work` pauses.
IDLE_TIMEOUT_MS: Final = 15_000
#: Sessions tracked. Beyond this, the one that asked least recently is evicted. An estimate.
WAITING_MAX: Final = 4_096


@frozen
class Region:
    """
    The numbers of nodes, busy agents, their tasks and idle agents in one region.

    `heard_s` is the seconds since any of its nodes was last known to be alive, or None.
    """

    nodes: int = 0
    busy: int = 0
    #: A Python loop is one agent, and runs many tasks.
    running: int = 0
    idle: int = 0
    heard_s: float | None = None


def survey(beats: Beats, backlog: Backlog, now: Now) -> dict[str, Region]:
    """
    Return the counts of nodes and of busy and idle agents for each region.

    A node that missed heartbeats is omitted if others in its region are still responsive. A region
    that is cut off entirely keeps its last known counts. Cost: O(nodes + tasks claimed since their
    heartbeats).
    """
    backlog.refresh()
    revoked = {it for it in beats.heard if not beats.is_member(it, now)}
    found = {}
    for name, ages in _ages(beats, now).items():
        if members := {it: age_s for it, age_s in ages.items() if it not in revoked}:
            found[name] = _region(beats, members, backlog)
    return found


def _ages(beats: Beats, now: Now) -> Mapping[str, dict[NodeKey, float]]:
    """Return the seconds since each node was last known to be alive, grouped by its location."""
    ages: defaultdict[str, dict[NodeKey, float]] = defaultdict(dict)
    ages[beats.region][beats.signer.public] = 0.0
    for author in beats.heard:
        beat = beats.last_beat(author)
        age_s = beats.last_heard_s(author, now)
        if beat is not None and age_s is not None:
            ages[beat.region][author] = age_s
    return ages


def _region(beats: Beats, ages: Mapping[NodeKey, float], backlog: Backlog) -> Region:
    heard_s = min(ages.values())
    nodes = 0
    busy = 0
    running = 0
    idle = beats.idle if beats.signer.public in ages else 0
    for author, age_s in ages.items():
        beat = beats.last_beat(author)
        claimed = backlog.claims.sessions(author)
        beat_ms = beats.beat_ms if beat is None else beat.beat_ms
        if age_s - heard_s > MISSED_MIN * beat_ms / 1000:
            continue
        nodes += 1
        busy += len(claimed)
        running += backlog.claims.count(author)
        if beat is not None and beat.idle and author != beats.signer.public:
            idle += still_idle(beat, backlog)
    return Region(nodes, busy, running, idle, heard_s)


def still_idle(beat: Beat, backlog: Backlog) -> int:
    """Return a heartbeat's idle agents, less those that hold a task which they claimed later."""
    claimed = backlog.claims.sessions(beat.author)
    return max(0, beat.idle - sum(claimed_ms > beat.wall_ms for claimed_ms in claimed.values()))


def overloaded_regions(
    beats: Beats, backlog: Backlog, now: Now, *, distances: Mapping[str, float], waited_ms: int = 0
) -> list[str]:
    """
    Return the other regions with more ready tasks than idle agents, nearest first.

    Args:
        beats: The nodes' heartbeats.
        backlog: The open tasks.
        now: Both clocks.
        distances: The distance to other regions. Unlisted ones are the farthest.
        waited_ms: How long the asking agent has been idle. After a few heartbeat intervals, any
            region with a ready task is returned, assuming that its own idle agents will not take
            it.
    """
    others = [name for name in backlog.order.regions() if name not in {"", beats.region}]
    if not others:
        return []
    others.sort(key=lambda name: (distances.get(name, math.inf), name))
    ages = {} if has_waited_enough(beats, waited_ms) else _ages(beats, now)
    backlog.refresh()
    if may_read := beats.reading(now.wall_ms):
        ages = {name: _readers(backlog, name, ages.get(name, {}), may_read, now) for name in others}
    return [
        name
        for name in others
        if _has_more(backlog, name, _idle_agents(beats, ages.get(name, {}), backlog), now)
    ]


def _readers(
    backlog: Backlog, region: str, ages: Mapping[NodeKey, float], may_read: MayRead, now: Now
) -> dict[NodeKey, float]:
    """Keep those of a region's nodes that may read all its most urgent tasks."""
    tasks = list(islice(backlog.search.ready(now.wall_ms, (region,)), CANDIDATES_MAX))
    return {key: age_s for key, age_s in ages.items() if all(may_read(key, it) for it in tasks)}


def _idle_agents(beats: Beats, ages: Mapping[NodeKey, float], backlog: Backlog) -> int:
    """Count the agents to which a region's tasks are left; none once all its nodes are lost."""
    if all(beats.is_lease_expired(author, lease_ms=1) for author in ages):
        return 0
    return _region(beats, ages, backlog).idle


def has_waited_enough(beats: Beats, waited_ms: int) -> bool:
    """Whether an agent has idled long enough that other regions' agents have had their chance."""
    return waited_ms >= MISSED_MIN * beats.beat_ms


def _has_more(backlog: Backlog, region: str, idle: int, now: Now) -> bool:
    return next(islice(backlog.search.ready(now.wall_ms, (region,)), idle, None), None) is not None


def task_to_help_with(
    beats: Beats, backlog: Backlog, last: Iterable[WorknodeId], now: Now
) -> tuple[WorknodeId, float] | None:
    """
    Choose a ready task labelled for another location, and the seconds to wait to claim it.

    The task is one of the first in *last*, which has the least urgent ones there. Rendezvous
    hashing gives each competing node, including those in that location, a share of the tasks. A
    node takes its own share at once, and leaves the others time to take theirs. Cost: O(nodes).
    """
    own = beats.signer.public
    others = competitors(beats, backlog, now)
    # Few nodes rank ahead where this node's hash is low, so only those tasks need counting.
    shares = nsmallest(
        COUNTED_MAX, ((weight(own, task), task) for task in islice(last, CANDIDATES_MAX))
    )
    may_read = beats.reading(now.wall_ms)
    best: tuple[int, WorknodeId] | None = None
    for share, task in shares:
        rivals = [it for it in others if may_read(it, task)] if may_read else others
        ahead = _count_ahead(rivals, task, share, len(others) + 1 if best is None else best[0])
        if best is None or ahead < best[0]:
            best = ahead, task
        if not ahead:
            break
    return None if best is None else (best[1], _PAUSE_S * math.log2(1 + best[0]))


def _count_ahead(others: Iterable[NodeKey], task: WorknodeId, share: bytes, limit: int) -> int:
    """
    Count the nodes that get to claim *task* before this node does, up to *limit*.

    Nodes are ranked by their rendezvous hash for the task, lowest first. *share* is this node's
    hash.
    """
    count = 0
    for other in others:
        if weight(other, task) < share:
            count += 1
            if count >= limit:
                break
    return count


@define
class IdleAgents:
    """The agents waiting for a task, with when each started and last asked, in monotonic ms."""

    _sessions: dict[str, tuple[int, int]] = field(factory=dict)

    def found_none(self, session: str, now_ms: int) -> None:
        """Record that the agent *session* asked for a task and found none."""
        since_ms, _ = self._sessions.pop(session, (now_ms, now_ms))
        self._sessions[session] = since_ms, now_ms
        drop_oldest(self._sessions, WAITING_MAX)

    def found(self, session: str) -> None:
        """Record that the agent *session* has got a task and is no longer waiting."""
        self._sessions.pop(session, None)

    def count(self, now_ms: int) -> int:
        """Return the number of agents waiting for a task. Cost: O(expired agents)."""
        while self._sessions:
            session = next(iter(self._sessions))
            if self._sessions[session][1] + IDLE_TIMEOUT_MS > now_ms:
                break
            del self._sessions[session]
        return len(self._sessions)

    def waited_ms(self, session: str, now_ms: int) -> int:
        """Return how long the agent *session* has been waiting for a task."""
        self.count(now_ms)
        return now_ms - self._sessions.get(session, (now_ms, now_ms))[0]
