"""One node in this process, called through the operation registry."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from tests.mesh.node.nodes import LOOPBACK, founded


class SingleNode:
    """One node, with helpers that perform operations as its agents."""

    def __init__(self, context: Context) -> None:
        self.context = context

    async def do(self, name: str, session: str = "a", /, **args: Any) -> Any:
        return await perform(self.context, OPERATIONS[name], {"session": session, **args})

    async def new(self, title: str = "x", **args: Any) -> str:
        return str((await self.do("create", title=title, **args))["id"])

    async def ready(self, **args: Any) -> list[str]:
        return [task["title"] for task in await self.do("ready", **args)]


@asynccontextmanager
async def single_node(path: Path) -> AsyncIterator[SingleNode]:
    async with open_node(founded(path / "a"), listen=LOOPBACK, mdns=False) as node:
        yield SingleNode(Context(node, is_running=True))
