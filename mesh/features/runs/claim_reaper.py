"""
The claim reaper: it ends the claims of this machine's sessions whose process has died.

Peers assume that a node's agents are alive while the node sends heartbeats, so the node has to
check. If a worker has died, the reaper submits the results that the worker had saved to disk (the
*spool*) and kills what is left of its commands, before it ends the claims. A session that is not
tied to a process keeps its claims until `mesh release`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

import trio
import trio.lowlevel

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.permissions import ARCHIVE
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.effects import Log
from mesh.core.errors import Conflict, Denied, MeshError, Precondition, StorageError
from mesh.core.workers import FREE_RELEASES_MAX, is_job_session
from mesh.core.writes import Move, SetRegister
from mesh.features.agents.agent_sessions import prune_sessions
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import current_delivery
from mesh.features.agents.record_scopes import move_profile
from mesh.features.agents.registry import agent_of, has_loop, local_agent, process_of
from mesh.features.files.retention import is_present
from mesh.features.runs import outliving_runs, takers
from mesh.features.runs.own_claims import ClaimWatch
from mesh.features.tasks.claiming.refusals import RefusalIndex
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.node.sleeps import Sleeps
from mesh.observe import process_locks
from mesh.observe.processes import is_running
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.replica.transient import is_ephemeral
from mesh.storage import attempt_logs, local_agents, spool, worker_registry
from mesh.storage.loop_registry import loop_registrations
from mesh.worknode.items.resolve import resolve
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.node_profile import agent_records, has_left
lazy from mesh.features.runs.running_tasks import RunningTasks
lazy from mesh.features.tasks.outcomes.claim_outcomes import (
    claim_state,
    deadline_ms,
    end_unfinished,
    max_duration_s,
    release_count,
)
lazy from mesh.features.tasks.outcomes.reruns import CRASHED, rerun_writes
lazy from mesh.observe.process_tree import ProcessTree

#: The reaper's period. A killed worker's task is offered again within twice this time.
REAP_S: Final = 1.0
#: How long an agent stays listed after its process has ended: a week. A guess.
ENDED_S: Final = 604_800
#: How often ended agents are archived and old attempt logs are deleted.
TIDY_S: Final = 3_600
#: Agents archived in one write.
TIDY_MAX: Final = 200
#: A delivery is held for review once this many landers of one machine have died on it. A guess.
LANDER_DEATHS_MAX: Final = 5


@define
class _LanderDeaths:
    """How often a lander has died on each delivery, by task and attempt."""

    counts: Counter[tuple[WorknodeId, int]] = field(factory=Counter)


@define
class _Reaping:
    """Keeps two passes from ending the same claim: a program's first call also starts a pass."""

    lock: trio.Lock = field(factory=trio.Lock)


async def run_reaper(node: Node) -> None:
    """Periodically end the claims of dead local agents and archive them, until cancelled."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_repeat, node, _reap, REAP_S)
        nursery.start_soon(_repeat, node, archive_ended_agents, TIDY_S)


async def prune_local_files(node: Node) -> None:
    """Periodically delete old attempt logs, sessions and dead workers' registrations."""

    async def step() -> None:
        await trio.to_thread.run_sync(_clean_up_files, node.home.path, node.now().wall_ms / 1_000)
        await prune_sessions(node)
        await refresh_backlog(node, TimeSlices(node, is_background=True))
        if not node.replica.reissue.is_active:  # Otherwise more claims are to come.
            claiming = {claim.session for claim in node.tasks.claims_of(node.node_key).values()}
            local_agents.prune(node.home.path, claiming, node.now().wall_ms / 1_000)

    await poll(node, "old logs", step, TIDY_S, starts_now=True)


async def _repeat(node: Node, work: Callable[[Node], Awaitable[object]], period_s: float) -> None:
    async def step() -> float:
        await node.settled()
        await refresh_backlog(node, TimeSlices(node, is_background=True))
        await work(node)
        return period_s

    # After an error, the next pass comes after `REAP_S` instead of *period_s*.
    report = partial(_log_not_released, node)
    await poll(node, "sessions", step, REAP_S, starts_now=True, report=report)


async def _reap(node: Node) -> None:
    node.services.get(RefusalIndex).refresh(node.replica.store, node.now().mono_ms)
    await release_dead_claims(node)
    await outliving_runs.report(node)
    await _forget_departed_peers(node)
    await node.idle(node.waiting.count(node.now().mono_ms))
    await takers.announce_changes(node)
    await move_profile(node)


def _log_not_released(node: Node, error: Exception) -> None:
    node.log(Log("warning", "session.not_released", (("error", str(error)),)))


async def _forget_departed_peers(node: Node) -> None:
    for peer in node.peers_gone():
        if has_left(node.replica.store, peer):
            await node.forget(peer)


async def archive_ended_agents(node: Node) -> None:
    """
    Archive the agents of departed ephemeral members, and this node's ended agents over a week old.

    Every runner, and every shell that claims a task, gets such a record, so a month leaves
    thousands. Task results still show the archived agents' names.
    """
    may_archive = permission_filter(Context(node, is_running=True), ARCHIVE)
    agents = list(filter(may_archive, agent_records(node.replica.store)))
    slices = TimeSlices(node)
    for at in range(0, len(agents), TIDY_MAX):
        if ended := [agent for agent in agents[at : at + TIDY_MAX] if _has_ended(node, agent)]:
            await node.submit([Move(agent, TRASH) for agent in ended])
        await slices.next()


def _has_ended(node: Node, agent: WorknodeId) -> bool:
    replica = node.replica
    origin = replica.store.origins.get(agent)
    creation = replica.store.creation(agent)
    if origin is None or creation is None:
        return False
    if (author := NodeKey(origin.key[:32])) != node.node_key:
        return is_ephemeral(replica, author) and not is_present(node, author)
    if milliseconds(creation[1].hlc) > node.now().wall_ms - 1_000 * ENDED_S:
        return False
    process = process_of(replica, agent)
    return process is not None and not is_running(process)


def _clean_up_files(home: Path, now_s: float) -> None:
    attempt_logs.prune(home, now_s)
    process_locks.remove_stale(home)
    for listed in (worker_registry.registrations(home), loop_registrations(home)):
        for registration in listed:
            if not is_running(registration.process):
                registration.remove()


async def release_dead_claims(node: Node) -> None:
    """
    End this node's task claims that exceed `max_duration` or whose OS process has died.

    It runs every second, so it reads only the claims that `ClaimWatch` suspects.
    """
    node.services.get(Sleeps).observe(node.now())
    async with node.services.get(_Reaping).lock:
        await _end_suspects(node)


async def release_claims_of(node: Node, pid: int, *, only: Collection[str] | None = None) -> None:
    """
    End the claims of the live process *pid* as if it had died, for a test that kills a node.

    *only* limits that to the sessions with those names.
    """
    await refresh_backlog(node, TimeSlices(node))
    for task, claim in node.tasks.claims_of(node.node_key).items():
        name, process = local_agent(node, claim.session)
        if process is not None and process.pid == pid and (only is None or name in only):
            with suppress(Conflict, Precondition):  # A restored node may not write yet.
                await _end_orphaned(node, task, claim)


async def _end_suspects(node: Node) -> None:
    if node.replica.reissue.done:
        return  # The next step of the reissue may bring a claim's result.
    claims = await node.services.get(ClaimWatch).suspects(node)
    # Find the dead sessions before reading the spool. In the other order, a worker could save its
    # result and die in between, and its claim would end without the result.
    dead = await _dead_sessions(node, {claim.session for claim in claims.values()})
    await _deliver_spool(node)
    for task, claim in claims.items():
        # One task that cannot be written must not hold up the others.
        try:
            if claim.session in dead:
                await _end_orphaned(node, task, claim)
            elif _has_time_limit(node, task) and current_delivery(node.replica, task) is None:
                await _end_overdue(node, task, claim)
        except Conflict:
            continue  # A peer's takeover or result has arrived meanwhile.
        except Denied as error:
            _log_not_released(node, error)


async def _dead_sessions(node: Node, sessions: set[bytes]) -> set[bytes]:
    """Return those of this node's agent sessions whose OS process has exited."""
    slices = TimeSlices(node)
    dead = set()
    is_alive = cache(is_running)  # One process may run thousands of agents.
    for session in sessions:
        process = local_agent(node, session).process
        if process is not None and not is_alive(process):
            dead.add(session)
        await slices.next()
    return dead


def _has_time_limit(node: Node, task: WorknodeId) -> bool:
    row = node.tasks.row(task)
    return row is not None and row.has_time_limit


def _holds(node: Node, task: WorknodeId, claim: Step) -> bool:
    return node.replica.store.task_state(task).holder == claim


def _context_of(node: Node, claim: Step) -> Context:
    return Context(node, is_running=True, session=local_agent(node, claim.session).session)


async def _end_orphaned(node: Node, task: WorknodeId, claim: Step) -> None:
    context = _context_of(node, claim)
    failure = None
    rerun = None
    if is_job_session(context.session):
        tree = ProcessTree.of_worker(context.session)
        if not await trio.to_thread.run_sync(tree.terminate, 0):
            return
    node.services.get(RunningTasks).finish((task, claim.attempt))
    if is_job_session(context.session) or has_loop(node.replica, node.node_key, claim.session):
        # The task may have killed the worker, for example by exhausting the machine's memory, so it
        # fails after too many crashes. If this member may not write the count of crashes, the
        # number of all the task's releases is used instead.
        rerun = rerun_writes(context, task, CRASHED, claim.attempt)
        if rerun is None or (not rerun and release_count(node.replica, task) >= FREE_RELEASES_MAX):
            failure = "the worker died while running this task"
    if _holds(node, task, claim):
        await end_unfinished(context, task, *rerun or (), failure=failure)
        fields = (("session", context.session), ("task", task.hex()))
        node.log(Log("info", "session.ended", fields))
        agent = agent_of(node.replica, node.node_key, claim.session)
        if node.replica.store.exists(agent):
            await node.submit([SetRegister(agent, *STATUS, "disconnected")])
        await _hold_if_deadly(context, task, claim)


async def _hold_if_deadly(context: Context, task: WorknodeId, claim: Step) -> None:
    """
    Count a lander's death on a delivery, and hold the delivery after `LANDER_DEATHS_MAX` deaths.

    The delivery's check may be what kills each restarted lander.
    """
    if (delivery := current_delivery(context.node.replica, task)) is None:
        return
    counts = context.services.get(_LanderDeaths).counts
    key = (task, delivery.attempt)
    counts[key] += 1
    if counts[key] >= LANDER_DEATHS_MAX:
        reason = (
            f"a lander on {context.node.name} has died {counts.pop(key)} times while landing it"
        )
        # Name the patch after this claim, so that no earlier approval covers the hold.
        hold = {"node": id_text(task), "reason": reason, "patch": f"claim {claim.attempt}"}
        with suppress(Conflict):
            await perform(context, OPERATIONS["landing_hold"], hold)


async def _end_overdue(node: Node, task: WorknodeId, claim: Step) -> None:
    # Read the clock before the deadline. If the machine is suspended between the two readings, that
    # time then does not count against the task.
    now_ms = node.now().wall_ms
    limit_ms = deadline_ms(node, task, claim)
    if limit_ms is None or now_ms <= limit_ms or not _holds(node, task, claim):
        return
    # The command may have finished in time, while the node was down.
    if not spool.contains(node.home.path, id_text(task), claim.attempt):
        duration_s = max_duration_s(node.replica, task)
        reason = f"it took longer than its max_duration, {duration_s} s (`timeout` in Python)"
        async with node.one_entry():
            await end_unfinished(_context_of(node, claim), task, failure=reason)
            await outliving_runs.note_overdue(node, task, claim)


async def _deliver_spool(node: Node) -> None:
    """
    Submit the task results that dead workers had saved to disk but not yet reported.

    Raises on a temporary error, and leaves the file for the next try.
    """
    for worker, path in spool.files(node.home.path):
        if is_running(worker):
            continue
        if (entry := await trio.to_thread.run_sync(spool.load, path)) is not None:
            await _deliver(node, entry)
        path.unlink(missing_ok=True)


async def _deliver(node: Node, entry: spool.SpoolEntry) -> None:
    context = Context(node, is_running=True, session=entry.session)
    for call in filter(None, (*entry.records, entry.final)):
        name, arguments = call
        try:
            if call is entry.final:
                state = claim_state(context, resolve(node.replica, entry.task), entry.attempt)
                if not state.accepts(name):
                    return
            if name in OPERATIONS:
                await perform(context, OPERATIONS[name], {**arguments, "session": entry.session})
        except MeshError as error:
            if error.retryable or isinstance(error, StorageError):
                raise
            fields = (("task", entry.task), ("operation", name), ("error", error.message))
            node.log(Log("warning", "worker.spool_refused", fields))
