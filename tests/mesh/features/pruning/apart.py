"""A member that works offline while the keeper prunes."""

from __future__ import annotations

from contextlib import asynccontextmanager

from crdt.hlc import milliseconds
from mesh.features.pruning.plan import plan
from mesh.operations.context import Context
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.node.pruned import agree, offline


async def prune(keeper):
    """Prune all that has ended, without waiting for a peer's confirmation."""
    node = keeper.node
    await node.seal()
    last_ms = milliseconds(node.replica.entry_store.clock.last)
    async with node.pruner.lock:
        planned = await node.pruner.work(plan(node, last_ms + 1, None))
        await node.pruner.issue(planned.composed)


@asynccontextmanager
async def away(mesh, member):
    await mesh.agree(mesh.anna, member)
    await mesh.close(member.node.name)
    async with offline(member.node.home.path) as node:
        yield Member(Context(node, is_running=False))


async def back(mesh, name="ben"):
    member = await mesh.open(name)
    await agree(mesh.anna.node, member.node)
    return member


async def late_results(folder, results):
    """Leave a mesh in *folder* that has a pruned task for each of these late results."""
    async with mesh_of(folder) as mesh:
        tasks = [await mesh.anna.new("Round to cents") for _ in results]
        async with away(mesh, await mesh.join("ben")) as ben:
            for task, result in zip(tasks, results, strict=True):
                await ben.do("done", node=task, result=result)
        for task in tasks:
            await mesh.anna.do("cancel", node=task)
        await prune(mesh.anna)
        await back(mesh)
    return tasks


async def finished(member, title="Old", **args):
    task = await member.new(title, **args)
    await member.do("done", node=task, result="42")
    return task
