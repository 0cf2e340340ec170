"""Nodes that join from a snapshot."""

from __future__ import annotations

from pathlib import Path

from mesh.node.bootstrap import Bootstrap
from mesh.node.node import Node
from mesh.storage import Home, SqliteStore
from mesh.transport.routes import TCP_ONLY
from tests.crash.homes import invite
from tests.worst.homes import write


def meta(home: Path, key: str) -> bytes | None:
    with SqliteStore(Home(home).database_path) as store:
        return store.meta(key)


def in_sync(node: Node) -> bool:
    peers = node.status()["peers"]
    assert isinstance(peers, list)
    return [peer["in_sync"] for peer in peers] == [True]


async def bootstrap_home(path: Path, peers=(), on_progress=lambda _: None, routes=TCP_ONLY) -> int:
    """Download as `open_node` does, but do not start the node."""
    with SqliteStore(Home(path).database_path) as store:
        return await Bootstrap(on_progress).run(Home.open(path), store, peers, routes)


async def bootstrapped(alpha: Node, path: Path) -> Path:
    """Create the home of a new member that has bootstrapped from *alpha*."""
    for number in range(3):
        await write(alpha, f"a{number}")
    home = await invite(alpha, path)
    sizes: list[int] = []
    assert await bootstrap_home(home, (), sizes.append) == alpha.replica.table.last
    assert len(sizes) > 1 and sizes == sorted(sizes)
    return home


def is_verified(node: Node) -> bool:
    return node.replica.entry_store.unverified_n == 0


def in_log(node: Node, event: str) -> bool:
    return event in node.home.log_path.read_text()
