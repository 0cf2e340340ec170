"""
When a worker leaves a ready task alone for now, because starting it would waste money.

A costly task waits for the cheaper work that is under way below its budget. Tasks that wait for
that work need no rule: once they are ready, workers select them before any costly task. A Python
task is costly only for minutes (`hard_budgets.RECENT_MS`), so endless work does not starve it.

An interrupted task waits for the machine that has its agent's conversation.

The task stays ready in both cases. So it keeps `--until-empty` workers running, and can be claimed
by id.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.bounded import drop_oldest
from mesh.features.agents.usage import reports_of
from mesh.features.budgets.budget_shares import is_near
from mesh.features.budgets.running_totals import RunningTotals
from mesh.features.tasks.claiming.eligibility import REPAIR, over_budget
from mesh.features.tasks.claiming.hard_budgets import costly_for, is_costly
from mesh.features.tasks.claiming.reserves import QUIET_MS
from mesh.features.tasks.steering.instructions import is_persons
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.token_scope import is_within
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.made_tasks import mapped_tasks
from mesh.worknode.state.store import Store

#: A reviewer, a lander or the machine with the conversation gets this long to take a task.
HANDOVER_MS: Final = 60_000
_OFFERED_MAX: Final = 4_096


def work_ahead(node: Node, task: WorknodeId) -> WorknodeId | None:
    """Return a cheaper task under way for which *task* waits; None if *task* is not costly."""
    store = node.replica.store
    budgets = costly_for(node, task)
    # A repair never waits, since no other work can land before it.
    if not budgets or read_fields(node.replica, task).register(NS_PLAIN, REPAIR):
        return None
    for other in chain(sorted(node.tasks.promised), _running(node), _delivered(node)):
        if not any(is_within(store, other, subtree) for subtree in budgets):
            continue
        needs_it = is_within(store, task, other) or node.tasks.links.dependency_path(other, task)
        if not (needs_it or is_costly(node, other) or _has_mapped(store, other, task)):
            return other
    return None


def _has_mapped(store: Store, maker: WorknodeId, task: WorknodeId) -> bool:
    """Whether *task* is a child of a `task.map` of *maker*, or of one of those children."""
    found = {maker}
    unread = [maker]
    while unread and task not in found:
        if (record := store.worknodes.get(unread.pop())) is not None:
            children = set(mapped_tasks(record)) - found
            found |= children
            unread += children
    return task in found


def _running(node: Node) -> Iterator[WorknodeId]:
    """Yield the tasks and reviews on which an agent within reach is working."""
    totals = node.services.get(RunningTotals)
    for author in sorted(node.tasks.holders()):
        if not _is_present(node, author):
            continue
        for task, claim in node.tasks.claims_of(author).items():
            row = node.tasks.row(task)
            if row is None or row.parked or is_persons(node.replica, claim):
                continue
            reported_ms = totals.logged(node, task, author, claim.attempt).at_ms
            if node.now().wall_ms < max(reported_ms, milliseconds(claim.hlc)) + QUIET_MS:
                yield task


def _delivered(node: Node) -> Iterator[WorknodeId]:
    """Yield the deliveries that a lander has, or that a reviewer or lander is about to take."""
    for task in node.tasks.parked(Stage.REVIEW, Stage.LANDING):
        history = history_of(node.replica.store, task)
        if (delivery := history.current) is None or node.tasks.barrier(task, stops.LANDING):
            continue
        if not delivery.is_approved and ATTESTED not in delivery.missing:
            continue  # It waits for a person.
        claim = node.tasks.current_claim(task)
        is_taken = claim is not None and _is_present(node, node.replica.author_of(claim.at))
        waited_ms = node.now().wall_ms - milliseconds(history.facts[-1].hlc)
        if waited_ms < (QUIET_MS if is_taken else HANDOVER_MS):
            yield task


def _is_present(node: Node, member: NodeKey) -> bool:
    return member == node.node_key or is_near(node, member)


@define
class _Offered:
    """When this node could first have taken each task interrupted elsewhere, in monotonic ms."""

    since_ms: dict[tuple[WorknodeId, int], int] = field(factory=dict)


def awaits_its_machine(context: Context, task: WorknodeId) -> bool:
    """Whether a task was interrupted on another machine, which has an idle job to continue it."""
    node = context.node
    if not node.beats.links or not (claims := node.replica.store.task_state(task).claims):
        return False
    runs = {run: it for run, it in reports_of(node.replica, task).items() if run in claims}
    last = max(attempt for _, attempt in claims)
    stopped = [run for run, reported in runs.items() if run[1] == last and reported.stopped]
    if not stopped or (node.node_key, last) in stopped:
        return False
    author, _ = run = min(stopped)
    beat = node.beats.last_beat(author)
    if beat is None or not is_near(node, author):
        return False
    # The interruption has freed a job, so only a later heartbeat can show that the machine is busy.
    is_busy = not beat.idle and beat.wall_ms > runs[run].at_ms
    if is_busy or over_budget(context, task):
        return False
    offered = context.services.get(_Offered).since_ms
    now_ms = node.now().mono_ms
    drop_oldest(offered, _OFFERED_MAX)
    return now_ms < offered.setdefault((task, last), now_ms) + HANDOVER_MS
