"""
The node's side of a swarm's majority, whose rule is in `mesh.engine.majority`.

A claim or a step counts once most of the hosts store it. Timers alone would let the minority run
several steps before it notices a cut, and would miss a machine that was paused.

The functions here need a backlog that is up to date. In a mesh without hosts, they cost nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from capability.entry import LANE_DATA
from capability.ids import NodeKey, WorknodeId
from mesh.core.errors import MeshError
from mesh.core.inputs import Confirm, KeepLinks, Quorum
from mesh.core.limits import ALL_PAIRS_MAX
from mesh.engine.majority import Standing
from mesh.features.splits import host_lists
from mesh.features.splits.when_apart import absences, minority_text
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.token_scope import is_within
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.system.node_profile import published_workers

#: The longest wait for hosts that are linked but slow. It must end before the caller's request
#: times out.
_STORED_S_MAX: Final = 20.0
_POLL_S: Final = 0.1
#: A silent link may stay open after the majority is lost, so the standing is read this often.
_ASKING_S_MAX: Final = 1.0


def standing_for(node: Node, task: WorknodeId) -> Standing | None:
    """Return None unless a majority decides where *task* runs."""
    return (
        absences(node).standing_for(node.tasks, task) if node.tasks.settings.names_hosts else None
    )


def why_run_stops(context: Context, task: WorknodeId) -> str | None:
    standing = standing_for(context.node, task)
    if standing is None or not standing.must_stop:
        return None
    return minority_text(standing.hosts, standing.linked)


def sole_spender(node: Node, subtree: WorknodeId) -> Standing | None:
    """
    If only one majority can spend the hard budget on *subtree*, return this node's standing in it.

    The minority starts nothing, so such a budget sets no share aside for it.
    """
    backlog = node.tasks
    store = node.replica.store
    hosts = (
        backlog.settings.hosts_of(lineage(store, subtree)) if backlog.settings.names_hosts else None
    )
    if hosts is None:
        return None
    away = absences(node)
    swarms_below = (it for it in backlog.settings.named_hosts() if is_within(store, it, subtree))
    has_other_majority = any(
        backlog.settings.hosts_of([it]) not in {hosts, None} for it in swarms_below
    )
    if has_other_majority or away.older:
        return None
    return away.standings.get(hosts)


def works_in(node: Node, member: NodeKey, item: WorknodeId) -> bool:
    """Whether *member* has published a worker that may take tasks at or below *item*."""
    store = node.replica.store
    return any(
        is_within(store, item, subtree) or is_within(store, subtree, item)
        for subtree in published_workers(store, member).values()
    )


async def keep_links_to_hosts(node: Node, *, has_workers: bool) -> None:
    """Keep the links to hosts, which a large mesh might replace. Call this once a second."""
    if not node.tasks.settings.names_hosts:
        return
    known = [peer.node for peer in node.known_peers()]
    if len(known) < ALL_PAIRS_MAX:
        return
    for hosts in set(node.tasks.settings.named_hosts().values()):
        if has_workers or hosts.among([node.node_key]):
            await node.notify(KeepLinks(tuple(sorted(hosts.among(known)))))


# -- waiting for the hosts ----------------------------------------------------------------------


async def is_claim_stored(node: Node, task: WorknodeId) -> bool:
    """
    Wait until a majority of the hosts stores this node's claim, if *task* needs that.

    A claim does not outlast a loss of the majority, however short. The other side may have started
    another task for the same lock or slot, which this earlier claim would beat.
    """
    return not await _unstored(node, [task], lambda standing: not standing.has_majority)


async def with_unstored_steps(node: Node, tasks: Collection[WorknodeId]) -> set[WorknodeId]:
    """Wait until a majority of each task's hosts stores its steps. Return the tasks that fail."""
    return await _unstored(node, tasks, lambda standing: standing.must_stop)


async def without_barrier(node: Node, tasks: Collection[WorknodeId]) -> set[WorknodeId]:
    """
    Pass a barrier with a majority of each task's hosts. Return the tasks that fail.

    A confirmation would not do. It needs no round trip if the run has written nothing since the
    last one, and it does not bring the takeover of a worker that is no host.
    """
    failed = set(tasks)
    with trio.move_on_after(_STORED_S_MAX):
        while failed:
            # Each round asks all lists again, so that no answer is old when the ends are written.
            standings = {task: it for task in tasks if (it := standing_for(node, task))}
            lists = dict.fromkeys(it.hosts for it in standings.values())
            passed = {it for it in lists if await host_lists.passes(node, [it])}
            failed = {task for task, it in standings.items() if it.hosts not in passed}
            if all(standings[task].must_stop for task in failed):
                break
            await trio.sleep(_POLL_S)
    await node.settled()
    return failed


async def _unstored(
    node: Node, tasks: Collection[WorknodeId], gives_up: Callable[[Standing], bool]
) -> set[WorknodeId]:
    unstored = {task for task in tasks if standing_for(node, task)}
    if not unstored:
        return unstored
    await node.durable()
    seq = node.replica.port.row(node.node_key, LANE_DATA).seq
    with trio.move_on_after(_STORED_S_MAX):
        for task in sorted(unstored):
            if await _is_stored(node, task, seq, gives_up):
                unstored.remove(task)
    await node.settled()
    return unstored


async def _is_stored(
    node: Node, task: WorknodeId, seq: int, gives_up: Callable[[Standing], bool]
) -> bool:
    """
    Wait until a majority of the hosts stores this node's data lane up to *seq*, or *gives_up*.

    After a success, this node also has all that those hosts had written by then.
    """
    has_asked = False
    while (standing := standing_for(node, task)) is not None:
        stored = standing.linked & {node.node_key, *node.peers_that_confirmed(seq)}
        # A host that has just connected may have a takeover of the task that this node has not
        # received yet. So that host counts only once this node has caught up with it.
        awaited = node.catch_ups.awaited(node.now().mono_ms)
        if len(stored.difference(awaited)) >= standing.hosts.majority:
            return True
        if gives_up(standing):
            return False
        if has_asked:
            await trio.sleep(_POLL_S)
        has_asked = True
        if standing.has_majority:
            await _ask_hosts(node, standing)
    return True


async def _ask_hosts(node: Node, standing: Standing) -> None:
    is_host = node.node_key in standing.linked
    peers = tuple(sorted(standing.linked - {node.node_key}))
    enough = Quorum(standing.hosts.majority - is_host, peers)
    with suppress(MeshError), trio.move_on_after(_ASKING_S_MAX):
        await node.request(partial(Confirm, enough=enough))
