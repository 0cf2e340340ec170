"""Real nodes in one process, and a pruning of the items that a test names."""

from __future__ import annotations

import os

from mesh.core.writes import ClaimTask, Create, FinishTask, SetRegister
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from mesh.replica.enforcement import Enforcement
from mesh.replica.pruning.choice import Choice, Floors, prunable
from mesh.replica.pruning.compose import compose
from mesh.worknode.backlog.backlog import Backlog
from tests.mesh.node.nodes import LOOPBACK, ticket_from
from tests.mesh.worknode.queries import query_results
from tests.waiting import until


def running(home, *peers):
    addresses = [address for peer in peers for address in peer.listen_addresses]
    return open_node(home, listen=LOOPBACK, mdns=False, peers=addresses)


def offline(home):
    return open_node(home, listen=(), mdns=False, is_offline=True)


async def invited(keeper, home):
    prepare_join(home, (await ticket_from(keeper)).encode(), home.name, wall_ms())
    return home


async def add_tasks(node, count, *, parent=None, keys=None, done=False):
    """Create tasks in one entry, title them in another, and finish each in its own."""
    parent = parent or node.replica.store.root
    creates = [Create(parent, "task", key, os.urandom(16)) for key in keys or [None] * count]
    tasks = (await node.submit(creates)).created
    await node.submit([SetRegister(task, 0, "title", f"title {task.hex()}") for task in tasks])
    for task in tasks if done else ():
        await finish(node, task)
    return list(tasks)


async def finish(node, task):
    await node.submit([ClaimTask(task, 0)])
    await node.submit([FinishTask(task, True, "result")])


async def prune(keeper, items, *, horizon_ms=None, **choice):
    pruner = keeper.pruner
    async with pruner.lock:
        await keeper.settled()
        entries = keeper.replica.entry_store
        floors = Floors.of(entries)
        gone = await pruner.work(prunable(entries, floors, items))
        chosen = Choice(floors, horizon_ms or wall_ms(), gone, **choice)
        return await pruner.issue(await pruner.work(compose(entries, chosen)))


async def agree(*nodes):
    def mark(node):
        return node.prunings.own, node.replica.frontier_hash(), node.replica.state_hash()

    def is_swapping():
        # A blocking backup in the nodes' event loop would wait for the swap's lock forever.
        return any(node.pruner.rewrite for node in nodes)

    await until(lambda: len(set(map(mark, nodes))) == 1 and not is_swapping())


async def one_of_two_done(node):
    """Return an open task and a finished one, whose pruning blanks the entries that they share."""
    stays, done = await add_tasks(node, 2)
    await finish(node, done)
    return stays, done


def check_backlog(node) -> None:
    """Assert that a node's backlog answers as one that has read its store from the start."""
    kept = node.tasks
    fresh = Backlog(node.replica.store, kept.now_ms, Enforcement(node.replica))
    assert query_results(kept) == query_results(fresh)
    assert {it: kept.row(it) for it in kept.open()} == {it: fresh.row(it) for it in fresh.open()}
