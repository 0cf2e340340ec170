"""A node that runs inside the test."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from mesh import Node, open_node
from tests.mesh.node.nodes import LOOPBACK, founded


@asynccontextmanager
async def running(path: Path) -> AsyncIterator[Node]:
    home = path / "a"
    if not home.exists():
        founded(home)
    async with open_node(home, listen=LOOPBACK, mdns=False) as node:
        yield node
