"""What runs have used beyond the figures in the log. `mesh.swarm.meters` carries the peers'."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.core.inputs import RunTotal
from mesh.features.agents.usage import Reported, reports_of
from mesh.node.node import Node

#: A run's totals are logged this often below a hard budget, and gossiped this long after its end.
LOG_MS: Final = 60_000


@define
class Reading:
    """A worker's latest totals for one run, and when they were last logged, in monotonic ms."""

    usage: Reported
    logged_ms: int
    is_hard: bool
    has_ended: bool = False


class Unlogged(NamedTuple):
    """What one run of *task* has used since its totals were logged."""

    task: WorknodeId
    tokens: int
    cost_micros: int


@define(eq=False)
class RunningTotals:
    """This node's readings, by task and attempt."""

    readings: dict[tuple[WorknodeId, int], Reading] = field(factory=dict)
    _logged: dict[WorknodeId, dict[tuple[NodeKey, int], Reported]] = field(factory=dict)
    #: The version of the log when `_logged` was read.
    _read_at: tuple[bytes, int] | None = None

    @property
    def own(self) -> tuple[RunTotal, ...]:
        return tuple(
            (*run, it.usage.tokens, it.usage.charged_micros)
            for run, it in self.readings.items()
            if it.is_hard and it.usage.tokens
        )

    def logged(self, node: Node, task: WorknodeId, author: NodeKey, attempt: int) -> Reported:
        """Return what a run itself has logged. A correction must not revive its totals."""
        if self._read_at != node.replica.log_version:
            self._read_at = node.replica.log_version
            self._logged = {}
        if task not in self._logged:
            self._logged[task] = reports_of(node.replica, task, is_corrected=False)
        return self._logged[task].get((author, attempt)) or Reported()

    def forget(self, task: WorknodeId) -> None:
        """Note a write whose entry is still open, so that the log's length does not show it."""
        self._logged.pop(task, None)


def unlogged(node: Node, since_ms: int = -1) -> Iterator[Unlogged]:
    """Yield what each metered run has used beyond the log. Cost: O(metered runs in the mesh)."""
    totals = node.services.get(RunningTotals)
    store = node.replica.store
    heard = {key: it.runs for key, it in node.meters.heard.items() if it.number > since_ms}
    for author, runs in {**heard, node.node_key: totals.own}.items():
        for task, attempt, tokens, cost_micros in runs:
            if store.exists(task) and (author, attempt) in store.task_state(task).claims:
                logged = totals.logged(node, task, author, attempt)
                if (more := tokens - (logged.tokens or 0)) > 0:
                    yield Unlogged(task, more, max(0, cost_micros - logged.charged_micros))
