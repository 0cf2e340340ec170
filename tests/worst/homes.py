"""Helpers for tests that damage the homes of a mesh's members and check that they recover."""

from __future__ import annotations

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from capability.ids import root_worknode
from crdt.cells import LOG, SET, DotCell
from mesh.core.writes import AddToSet, Append, Create, RemoveFromSet, SetRegister
from mesh.node.node import Node, open_node
from mesh.replica.write.writer import Submitted
from mesh.storage import Home, SqliteStore
from tests.crash.homes import LOOPBACK, converge, found_mesh, invite, wait_until_member

HEAL_S_MAX = 30.0


@asynccontextmanager
async def up(home: Path, *peers: Node) -> AsyncIterator[Node]:
    """Run a node that knows where *peers* listen."""
    addresses = [address for peer in peers for address in peer.listen_addresses]
    async with open_node(home, listen=LOOPBACK, mdns=False, peers=addresses) as node:
        yield node


async def write(node: Node, token: str, *, session: str = "") -> Submitted:
    """Create one Worknode with *token* in fields of several types, and wait for the reply."""
    root = root_worknode(node.mesh_id)
    submitted = await node.submit([Create(root, "task", nonce=os.urandom(16))], session=session)
    assert isinstance(submitted, Submitted)
    (created,) = submitted.created
    await node.submit(
        [
            SetRegister(created, 0, "title", token),
            AddToSet(created, 0, "labels", "gone"),
            AddToSet(created, 0, "labels", token),
        ],
        session=session,
    )
    await node.submit([RemoveFromSet(created, 0, "labels", "gone")], session=session)
    last = await node.submit([Append(root, 0, "notes", token)], session=session)
    assert isinstance(last, Submitted)
    return last


def tokens(node: Node) -> list[str]:
    """Return the tokens that `write` has appended to the root's log field, sorted."""
    cell = node.replica.store.cell(root_worknode(node.mesh_id), (0, "notes", LOG))
    return sorted(str(v) for _, v in cell.dots.values()) if isinstance(cell, DotCell) else []


def labelled(node: Node) -> set[str]:
    """Return the labels of all Worknodes: each token once, and nothing that was removed."""
    labels: set[str] = set()
    for item, record in node.replica.store.worknodes.items():
        if record.creates:
            cell = node.replica.store.cell(item, (0, "labels", SET))
            labels |= (
                {str(v) for _, v in cell.dots.values()} if isinstance(cell, DotCell) else set()
            )
    return labels


async def pair(tmp_path: Path, *names: str, count: int = 3) -> tuple[Path, ...]:
    """Return the homes of converged members, each of which has written *count* tokens."""
    homes = [found_mesh(tmp_path / "a")]
    async with up(homes[0]) as alpha:
        homes += [await invite(alpha, tmp_path / name) for name in names or ("b",)]
        for home in homes[1:]:
            async with up(home, alpha) as node:
                await wait_until_member(node)
                for number in range(count):
                    await write(node, f"{home.name}{number}", session="s")
                await converge(alpha, node)
        for number in range(count):
            await write(alpha, f"a{number}")
        for home in homes[1:]:
            async with up(home, alpha) as node:
                await converge(alpha, node)
    return tuple(homes)


def copy_home(home: Path, to: Path) -> None:
    """Copy the home of a stopped node, as a file backup does."""
    shutil.rmtree(to, ignore_errors=True)
    shutil.copytree(home, to, ignore=shutil.ignore_patterns("*.sock"))


def checkpoint(home: Path) -> Path:
    """Checkpoint the database into one file, leaving the write-ahead log empty."""
    path = Home(home).database_path
    SqliteStore(path).close()
    return path
