"""The metrics of swarms and of this machine's workers, whose labels are bounded."""

from __future__ import annotations

from collections import Counter
from copy import deepcopy
from typing import get_args

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.timing import Timing
from mesh.features.reporting.progress.ready_times import ready_since_ms
from mesh.features.runs.own_workers import OwnWorker, own_workers
from mesh.features.runs.run_times import RunTimes
from mesh.features.runs.swarm_labels import OTHER, SwarmLabels
from mesh.features.tasks.claiming.eligibility import over_budget
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.operations.context import Context
from mesh.worknode.backlog.task import Row
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.obstacles import Column


@define
class SwarmMetrics:
    """
    One scrape's figures. Each key begins with the label of a swarm.

    Attributes:
        tasks: By state.
        workers: By state and version.
        jobs: By `busy` or `free`.
        runs: By outcome.
        steps: By the name of the function.
        handler_tasks: By declared handler and state.
        handler_runs: By declared handler and outcome.
    """

    tasks: Counter[tuple[str, str]] = field(factory=Counter)
    oldest_ready_s: dict[str, float] = field(factory=dict)
    workers: Counter[tuple[str, str, str]] = field(factory=Counter)
    jobs: Counter[tuple[str, str]] = field(factory=Counter)
    oldest_step_s: dict[str, float] = field(factory=dict)
    runs: dict[tuple[str, str], Timing] = field(factory=dict)
    steps: dict[tuple[str, str], Timing] = field(factory=dict)
    handler_tasks: Counter[tuple[str, str, str]] = field(factory=Counter)
    handler_runs: Counter[tuple[str, str, str]] = field(factory=Counter)


@define
class _Queue:
    """The time of the last scrape, and since when each of its ready tasks had been ready."""

    scraped_ms: int = 0
    ready_ms: dict[WorknodeId, int] = field(factory=dict)


def swarm_metrics(context: Context, columns: dict[WorknodeId, Column]) -> SwarmMetrics:
    """Return the figures for one scrape; *columns* has the state of each open task."""
    node = context.node
    workers = [(it, it.subtree(node)) for it in own_workers(node)]
    labels = node.services.get(SwarmLabels)
    labels.update(node, (subtree for _, subtree in workers if subtree is not None))
    swarms = sorted(set(labels.by_item.values()))
    times = node.services.get(RunTimes)
    times.keep_only(swarms)
    # The figures are rendered in a thread.
    metrics = SwarmMetrics(runs=deepcopy(dict(times.runs)), steps=deepcopy(dict(times.steps)))
    for swarm in swarms:
        metrics.tasks.update({(swarm, state): 0 for state in get_args(Column)})
        metrics.oldest_ready_s[swarm] = 0.0
    if swarms:
        _add_tasks(context, metrics, columns)
    for worker, subtree in workers:
        swarm = OTHER if subtree is None else labels.by_item[subtree]
        _add_worker(metrics, swarm, worker, node.now().wall_ms)
    metrics.handler_runs = times.handler_runs.copy()
    return metrics


@define
class _Budgets:
    """Says which ready tasks a budget holds back. More workers would not start those."""

    context: Context
    _is_over: dict[WorknodeId, bool] = field(factory=dict)
    _lacks_room: dict[tuple[WorknodeId, str], bool] = field(factory=dict)

    def hold_back(self, task: WorknodeId, row: Row) -> bool:
        store = self.context.node.replica.store
        # Thousands of tasks may share a parent. Only those that have run, or check another task,
        # or have a budget of their own can get another answer than that parent.
        is_special = store.worknodes[task].steps or row.has_budget or checked_task(store, task)
        subject = task if is_special or row.parent is None else row.parent
        if self.context.node.tasks.containers.is_tenant(subject):
            # A tenant at its own budget has no ready tasks, so only the budgets above it matter.
            subject = store.parent(subject) or subject
        if subject not in self._is_over:
            self._is_over[subject] = over_budget(self.context, subject) is not None
        if self._is_over[subject]:
            return True
        alike = task if is_special or row.parent is None else row.parent, row.handler
        if alike not in self._lacks_room:
            self._lacks_room[alike] = Reserves(self.context.node).lack(task) is not None
        return self._lacks_room[alike]


def _add_tasks(context: Context, metrics: SwarmMetrics, columns: dict[WorknodeId, Column]) -> None:
    node = context.node
    budgets = _Budgets(context) if node.tasks.settings.budgeted() else None
    labels = node.services.get(SwarmLabels)
    now_ms = node.now().wall_ms
    times = node.services.get(RunTimes)
    before = node.services.get(_Queue)
    queue = node.services.add(_Queue(now_ms))
    by_parent: dict[WorknodeId | None, list[str]] = {}
    for task, column in columns.items():
        if (row := node.tasks.row(task)) is None:
            continue
        if row.parent not in by_parent:
            by_parent[row.parent] = labels.above(node, task)
        swarms = by_parent[row.parent]
        for swarm in swarms:
            metrics.tasks[swarm, column] += 1
            if row.handler:
                metrics.handler_tasks[swarm, times.label_of(swarm, row.handler), column] += 1
        if swarms and column == "ready" and not (budgets and budgets.hold_back(task, row)):
            # Some events leave no time behind, such as the end of a pause above the task. But if
            # the last scrape did not find the task ready, the task has become ready since then.
            seen_ms = before.ready_ms.get(task, before.scraped_ms)
            since_ms = max(min(seen_ms, now_ms), ready_since_ms(node, task, now_ms))
            queue.ready_ms[task] = since_ms
            for swarm in swarms:
                oldest_s = max(metrics.oldest_ready_s[swarm], (now_ms - since_ms) / 1_000)
                metrics.oldest_ready_s[swarm] = oldest_s


def _add_worker(metrics: SwarmMetrics, swarm: str, worker: OwnWorker, now_ms: int) -> None:
    status = worker.status
    state = worker.state()
    metrics.workers[swarm, state, status.version or ""] += 1
    takes_tasks = state in {"idle", "busy"}
    metrics.jobs[swarm, "busy"] += status.busy
    metrics.jobs[swarm, "free"] += max(0, (status.jobs or 1) - status.busy) if takes_tasks else 0
    ages_s = [(now_ms - step.since_ms) / 1_000 for step in status.steps]
    metrics.oldest_step_s[swarm] = max([metrics.oldest_step_s.get(swarm, 0.0), *ages_s])
