"""A mesh with finished work, and the passing of the days until it is pruned."""

from __future__ import annotations

import pytest
import trio
from attrs import evolve

from mesh.features.pruning import keeper_file, service
from mesh.node.clock import wall_ms
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of


def pass_days(member, days):
    noted = keeper_file.load(member.node)
    keeper_file.save(member.node, evolve(noted, ran_ms=noted.ran_ms - days * service.DAY_MS))


@pytest.fixture
async def mesh(tmp_path):
    async with mesh_of(tmp_path) as members:
        yield members


async def finish(member, task, **outcome):
    await member.do("claim", node=task)
    await member.do("done", node=task, **outcome)
    return task


async def finished(member, title="finished", **args):
    return await finish(member, await member.new(title, **args))


async def prune(member, **args):
    return await member.do("prune", yes=True, **(args or {"older_than": "0s"}))


def kept(member, *items):
    return [item for item in items if member.node.replica.store.exists(id_bytes(item))]


async def moment():
    """Return a time after all writes so far, and before all later ones."""
    await trio.sleep(0.002)
    return wall_ms()
