"""Helpers that create homes of one mesh on this machine and run nodes on them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from capability.bodies import CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, JOIN
from capability.ids import root_worknode
from capability.keys import SeedSigner
from capability.permissions import DELEGATE, MEMBER
from capability.ticket import Ticket
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.node.setup import init_mesh, prepare_join
from mesh.storage import Home, SqliteStore
from tests.waiting import until

LOOPBACK = (("127.0.0.1", 0),)
#: Nodes on one machine converge in milliseconds, but a test machine may be busy.
AGREE_S_MAX = 30.0


def found_mesh(path: Path) -> Path:
    """Create a home that founds a new mesh."""
    init_mesh(path, "acme", wall_ms(), node_name=path.name)
    return path


async def grant_join(node: Node, join_key: bytes, *, expires_ms: int) -> bytes:
    """Issue the grant behind a ticket for one new member."""
    granted = await node.issue_grant(
        join_key,
        akind=JOIN,
        scopes=[root_worknode(node.mesh_id)],
        perms=MEMBER | DELEGATE,
        max_depth=8,
        exp_ms=expires_ms,
        caveats=[(CAVEAT_CHILD_PERMS, MEMBER), (CAVEAT_GRANTS, 1)],
    )
    assert isinstance(granted, bytes)
    return granted


async def ticket_of(node: Node) -> str:
    """Return a ticket issued by a founder."""
    # The membership ends with this grant, so it must outlast the longest campaign.
    seed, expires_ms = os.urandom(32), wall_ms() + 86_400_000
    granted = await grant_join(node, SeedSigner(seed).public, expires_ms=expires_ms)
    with SqliteStore(node.home.database_path) as store:
        entries = [stored.entry for stored in store.entries()]
    (join,) = [entry for entry in entries if entry.id == granted]
    ticket = Ticket(
        mesh=node.mesh_id,
        inviter=node.node_key,
        grant=join.id,
        seed=seed,
        exp_ms=expires_ms,
        addresses=node.listen_addresses,
        name=node.name,
        chain=(entries[0].encode(), join.encode()),
    )
    return ticket.encode()


async def invite(node: Node, path: Path) -> Path:
    """Create a home that is ready to join; nothing has been sent yet."""
    prepare_join(path, await ticket_of(node), path.name, wall_ms())
    return path


def signer_of(home: Path) -> SeedSigner:
    return SeedSigner(Home(home).seed())


async def wait_until_member(node: Node) -> None:
    """Return once the node may write."""
    await until(node.replica.own_chain, within_s=AGREE_S_MAX, pause_s=0.005)


async def converge(*nodes: Node) -> bytes:
    """Return once all nodes have the same entries and the same state hash."""
    with trio.move_on_after(AGREE_S_MAX):
        while True:
            frontiers = {node.replica.frontier_hash() for node in nodes}
            hashes = {node.replica.state_hash() for node in nodes}
            if len(frontiers) == len(hashes) == 1:
                return hashes.pop()
            await trio.sleep(0.01)
    states = "\n".join(map(_describe, nodes))
    raise AssertionError(f"not equal within {AGREE_S_MAX} s:\n{states}")


def _describe(node: Node) -> str:
    """Describe a node's state, for a failure message."""
    replica = node.replica
    hashes = (replica.frontier_hash().hex()[:8], replica.state_hash().hex()[:8])
    rows = [
        (key[0].hex()[:8], key[1], replica.port.row(*key).seq)
        for key in replica.entry_store.ledger.lanes()
    ]
    status = node.status()
    names = ("writing", "blocked", "peers", "dials", "goodbyes", "refusals", "inputs_waiting")
    summary = {name: status[name] for name in names}
    return f"{node.name} {hashes} {replica.counts()} {sorted(rows)} {summary}"


@contextmanager
def disk_full(node: Node) -> Iterator[None]:
    """Prevent SQLite from using any more pages, as on a full disk."""
    writer = node._parts.driver._store._writer
    writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    (pages,) = writer.execute("PRAGMA page_count").fetchone()
    writer.execute(f"PRAGMA max_page_count = {pages}")
    yield
    writer.execute(f"PRAGMA max_page_count = {2**32 - 2}")
