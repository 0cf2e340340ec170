"""
Head starts: how new tasks are dealt to the idle agents of all nodes, without messages.

Rendezvous hashing ranks the idle nodes for each task. The first claims it at once, and the others
leave it to those ahead of them for a time. Hashing gives some nodes several tasks and a third of
them none, so a waiting node keeps looking: each claim that arrives shows that an agent is no longer
idle, and moves the nodes behind it forward.

Heartbeats do not say what an agent can do. The nodes ahead may all be unable to take a task, so
their head start grows only with the logarithm of their number.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.inputs import Now
from mesh.swarm.heartbeats import Beat, Beats
from mesh.swarm.regions import still_idle
from mesh.swarm.selection import PROPAGATION_S, assumed_propagation_s, measured_propagation_s
from mesh.swarm.shares import weight
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.state.task_state import Step

#: Idle workers wake within this time of hearing of a new task.
_WAKE_S: Final = 0.1
#: A task that is still unclaimed after this time is ranked again. Far above any head start.
_KEPT_MS: Final = 60_000


@frozen
class _HeadStart:
    began_ms: int
    #: The nodes that had reported idle agents then, and rank ahead of this one.
    ahead: frozenset[NodeKey]
    #: The claim of an unresponsive node, if the task is to be taken over.
    holder: Step | None


@define
class HeadStarts:
    """The tasks that this node is leaving to others, and since when."""

    _by_task: dict[WorknodeId, _HeadStart] = field(factory=dict)

    def forget_taken(self, backlog: Backlog, now: Now) -> None:
        """Drop the tasks that have been claimed, so that one which returns is dealt again."""
        for task, head_start in list(self._by_task.items()):
            row = backlog.indexed_row(task)
            is_taken = row is None or row.holder != head_start.holder or not row.is_open
            if is_taken or now.mono_ms - head_start.began_ms > _KEPT_MS:
                del self._by_task[task]

    def soonest(
        self, beats: Beats, backlog: Backlog, tasks: Iterable[WorknodeId], now: Now
    ) -> tuple[WorknodeId, float]:
        """
        Return which of *tasks* this node may claim first, and the seconds until then.

        There must be at least one task. Cost: O(tasks × idle nodes).
        """
        alive = beats.alive(now)
        reports = [beat for key in alive if (beat := beats.last_beat(key)) and beat.idle]
        idle = {beat.author for beat in reports if still_idle(beat, backlog)}
        delay_s = min(measured_propagation_s(beats, alive, now), assumed_propagation_s(beats))
        may_read = beats.reading(now.wall_ms) if reports else None
        ends_ms = {}
        for task in tasks:
            if task not in self._by_task:
                rivals = (
                    [it for it in reports if may_read(it.author, task)] if may_read else reports
                )
                ahead = _ahead(beats.signer.public, rivals, task, backlog.region(task))
                if not ahead:
                    return task, 0.0
                self._by_task[task] = _HeadStart(now.mono_ms, ahead, backlog.current_claim(task))
            head_start = self._by_task[task]
            length_s = _length_s(
                idle=len(head_start.ahead & idle),
                busy=len(head_start.ahead - idle),
                delay_s=delay_s,
            )
            ends_ms[task] = head_start.began_ms + round(1000 * length_s)
        task = min(ends_ms, key=ends_ms.__getitem__)
        return task, max(0, ends_ms[task] - now.mono_ms) / 1000


def _ahead(
    own: NodeKey, reports: Collection[Beat], task: WorknodeId, region: str
) -> frozenset[NodeKey]:
    rivals = [beat.author for beat in reports if not region or beat.region in {"", region}]
    if len(rivals) <= 1:
        # Between two nodes, a lost claim costs less than the wait.
        return frozenset()
    own_weight = weight(own, task)
    return frozenset(key for key in rivals if weight(key, task) < own_weight)


def _length_s(*, idle: int, busy: int, delay_s: float) -> float:
    """Return the head start of the nodes ahead: those still *idle*, and those *busy* by now."""
    length_s = (_WAKE_S + max(delay_s, PROPAGATION_S)) * math.log2(1 + idle)
    if busy:
        # They may have room all the same: a Python loop counts as one agent, whatever its jobs.
        length_s += _WAKE_S + delay_s * math.log2(1 + busy)
    return length_s
