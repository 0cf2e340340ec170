"""
The tasks that this node's workers are running, and the one watcher of their claims.

A run goes on for a moment after its claim has ended. Until its worker reports that it is over, the
node offers its task to none of its own jobs, so that no task runs beside itself on one machine.

A watch sleeps until a task or an ancestor has changed, or has a new message. So a running job
causes no work of its own.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Final, TypeAlias

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.policy.spending import is_hard
from mesh.features.tasks.claim_outcomes import claim_state
from mesh.features.tasks.item_watch import ItemWatch
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.gates import lineage

#: A run counts as going on for this long after its worker last asked about the claim. That is
#: longer than a stopped command or handler gets to clean up.
RUNNING_S: Final = 12.0
#: Spending changes without any change of the task, so it is read this often below a hard budget.
_SPENDING_S: Final = 1.0
_KEPT_MIN: Final = 1_024

#: A task, and the number of an attempt at it.
RunId: TypeAlias = tuple[WorknodeId, int]


@define(eq=False)
class _Run:
    session: str
    attempt: int
    until_s: float
    #: Whether its worker is known to report its end. A program need not enter a task's block.
    is_supervised: bool
    watches: set[RunWatch] = field(factory=set)

    @property
    def is_recent(self) -> bool:
        return bool(self.watches) or trio.current_time() < self.until_s


class RunWatch(ItemWatch):
    """Waits until the state of some runs may have changed."""

    def __init__(self, node: Node, tasks: Sequence[WorknodeId]) -> None:
        super().__init__(node)
        self._tasks = tasks
        self._follow_ancestors()

    def _follow_ancestors(self) -> None:
        store = self._node.replica.store
        self.add(item for task in self._tasks for item in lineage(store, task))

    async def wait(self, deadline_s: float = math.inf) -> None:
        if any(is_hard(self._node.replica.store, task) for task in self._tasks):
            deadline_s = min(deadline_s, trio.current_time() + _SPENDING_S)
        await self.changes(deadline_s)
        # Many runs that report progress would otherwise each have all the others read.
        await trio.sleep(len(self._tasks) / 1_000)
        await self._node.settled()
        self._follow_ancestors()


@define(eq=False)
class RunningTasks:
    """The latest run of each task on one node."""

    _by_task: dict[WorknodeId, _Run] = field(factory=dict)
    _prune_at: int = _KEPT_MIN

    def note(self, context: Context, run: RunId, *, is_supervised: bool = True) -> None:
        """Record that the caller's run is going on."""
        task, attempt = run
        until_s, known = trio.current_time() + RUNNING_S, self._by_task.get(task)
        if known is not None and known.attempt == attempt:
            known.until_s, known.is_supervised = until_s, is_supervised
        elif known is None or known.attempt < attempt or not known.is_recent:
            self._prune()
            self._by_task[task] = _Run(context.session, attempt, until_s, is_supervised)

    def _prune(self) -> None:
        if len(self._by_task) >= self._prune_at:
            self._by_task = {task: run for task, run in self._by_task.items() if run.is_recent}
            self._prune_at = max(_KEPT_MIN, 2 * len(self._by_task))

    def has(self, run: RunId) -> bool:
        task, attempt = run
        return task in self._by_task and self._by_task[task].attempt == attempt

    def finish(self, run: RunId) -> None:
        """Record that a run is over, and wake its watches."""
        task, _ = run
        if self.has(run):
            for watch in self._by_task.pop(task).watches:
                watch.note(task)

    def withholds(self, node: Node, task: WorknodeId) -> bool:
        """Whether a run of *task* may still be going on here."""
        run = self._by_task.get(task)
        if run is None or not run.is_recent:
            return False
        if run.is_supervised:
            return True
        # A program that has ended its claim by itself expects to be offered the task again.
        owner = Context(node, is_running=True, session=run.session)
        return claim_state(owner, task, run.attempt).is_lost

    @contextmanager
    def watching(
        self, context: Context, runs: Sequence[RunId], claims: Sequence[RunId] = ()
    ) -> Iterator[RunWatch]:
        """Watch the caller's *runs*, and its *claims* that belong to no loop or worker."""
        known = [self._by_task[run[0]] for run in runs if self.has(run)]
        with closing(RunWatch(context.node, [task for task, _ in (*runs, *claims)])) as watch:
            for it in known:
                it.watches.add(watch)
            try:
                yield watch
            finally:
                for it in known:
                    it.watches.discard(watch)
        # The worker has not hung up, so these go on until it watches them again.
        for run in filter(self.has, runs):
            self.note(context, run)
