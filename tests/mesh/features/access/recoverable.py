"""A mesh whose recovery code is known, and whose members can act while they are offline."""

from contextlib import asynccontextmanager

import trio

from mesh.core.inputs import USER
from mesh.engine.hello import is_member
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from mesh.operations.context import Context
from tests.mesh.features.members import Member, Members


@asynccontextmanager
async def recoverable_mesh(folder):
    """Yield a mesh that anna has founded, and its recovery code."""
    async with trio.open_nursery() as nursery:
        members = Members(folder, nursery)
        code = init_mesh(folder / "anna", "acme", wall_ms(), node_name="anna").recovery_code
        members.anna = await members.open("anna")
        yield members, code
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def offline(mesh, name):
    """Yield a stopped member, opened without a network."""
    async with open_node(mesh.folder / name, listen=(), mdns=False, is_offline=True) as node:
        yield Member(Context(node, is_running=False))


async def reconnect(mesh, name, peer):
    """Start a stopped member, and wait until it agrees with *peer*."""
    member = await mesh.open(name)
    await member.node.find(peer.node.listen_addresses[0], USER)
    await mesh.agree(member, peer)
    return member


def has_access(key, *, at):
    return is_member(at.node.replica, key, at.node.now())


def names(members):
    return sorted(member["name"] for member in members)


async def still_members(member):
    """Return the messages and hints of the alerts about members that a revocation has missed."""
    causes = await member.do("causes")
    found = (it for it in causes if it["code"] == "still_member" and it["is_alert"])
    return [f"{it['message']}; {it['hint']}" for it in found]
