"""Admitting runners with a reusable ticket, and pruning them."""

from __future__ import annotations

from mesh.engine.hello import is_member
from mesh.node.clock import wall_ms
from mesh.node.setup import prepare_join
from mesh.node.ticket_exchange import ticket_for
from tests.mesh.node import pruned
from tests.mesh.node.pruned import add_tasks, prune

YEAR_MS = 365 * 86_400_000


async def agree(*members):
    for member in members:
        await member.node.seal()
    await pruned.agree(*(member.node for member in members))


async def runner(mesh, name, ticket):
    home = mesh.folder / name
    prepare_join(home, await ticket_for(home, ticket), name, wall_ms())
    member = await mesh.open(name)
    await agree(mesh.anna, member)
    return member


async def drop_a_runner(mesh):
    """Leave a gap in anna's authority lane. Return a reusable ticket and the runner's key."""
    anna = mesh.anna
    ticket = (await anna.do("invite", reusable=True, ephemeral=True))["ticket"]
    gone = await runner(mesh, "gone", ticket)
    done = await add_tasks(gone.node, 1, done=True)
    await agree(anna, gone)
    await mesh.close("gone")
    await anna.do("invite")
    manifest = (await prune(anna.node, done, horizon_ms=wall_ms() + YEAR_MS)).manifest
    assert (gone.node.node_key, 1) in manifest.departed
    return ticket, gone.node.node_key


async def reusable(member, **options):
    options = {"role": "worker", "ephemeral": True, "no_address": True, **options}
    return (await member.do("invite", reusable=True, **options))["ticket"]


async def exchange(mesh, ticket, admitter, name="runner", **options):
    peers = admitter.node.listen_addresses
    return await ticket_for(mesh.folder / name, ticket, peers=peers, **options)


async def admit(mesh, ticket, admitter, name="runner"):
    prepare_join(mesh.folder / name, await exchange(mesh, ticket, admitter, name), name, wall_ms())
    runner = await mesh.open(name)
    await mesh.agree(runner, admitter)
    return runner


def belongs(member, *, at):
    return is_member(at.node.replica, member.node.node_key, at.node.now())
