"""Founding and joining real nodes in this process."""

from __future__ import annotations

import os
from pathlib import Path

from capability.bodies import CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, JOIN
from capability.ids import root_worknode
from capability.keys import SeedSigner
from capability.permissions import DELEGATE, MEMBER
from capability.ticket import Ticket
from mesh.core.writes import Create
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.node.setup import init_mesh
from mesh.storage import SqliteStore
from tests.waiting import until

LOOPBACK = (("127.0.0.1", 0),)


def founded(path: Path) -> Path:
    init_mesh(path, "acme", wall_ms(), node_name="alpha")
    return path


async def create(node: Node, title: str, *, level: str = "eventual") -> object:
    nonce = os.urandom(16)
    return await node.submit(
        [Create(root_worknode(node.mesh_id), "task", nonce=nonce)], level=level
    )


async def ticket_from(node: Node) -> Ticket:
    """Issue a ticket, as `mesh invite` does."""
    seed = os.urandom(32)
    expires = wall_ms() + 60_000
    grant = await node.issue_grant(
        SeedSigner(seed).public,
        akind=JOIN,
        scopes=[root_worknode(node.mesh_id)],
        perms=MEMBER | DELEGATE,
        max_depth=8,
        exp_ms=expires,
        caveats=[(CAVEAT_CHILD_PERMS, MEMBER), (CAVEAT_GRANTS, 1)],
    )
    with SqliteStore(node.home.database_path) as store:
        entries = [stored.entry for stored in store.entries()]
    genesis = entries[0]
    (join,) = [entry for entry in entries if entry.id == grant]
    return Ticket(
        mesh=node.mesh_id,
        inviter=node.node_key,
        grant=join.id,
        seed=seed,
        exp_ms=expires,
        addresses=node.listen_addresses,
        name=node.name,
        chain=(genesis.encode(), join.encode()),
    )


async def converge(first: Node, second: Node) -> None:
    await until(lambda: first.replica.state_hash() == second.replica.state_hash())
