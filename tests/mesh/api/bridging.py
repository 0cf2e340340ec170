"""A bridge between a node and a Claude Flow store."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

from mesh import connect
from mesh.api.bridge.bridge import SESSION, Bridge
from mesh.api.bridge.rows import Source
from mesh.api.sdk.session import Session
from tests.cli.commands.hives import hive
from tests.mesh.api.sdk.serving import served


class BridgeSetup:
    """A Claude Flow project and a node. Each `step` runs one step of a new bridge between them."""

    def __init__(self, project: Path, home: Path, mesh: Session) -> None:
        self.project, self.home, self.mesh = project, home, mesh
        self.messages: list[str] = []

    async def step(self, share: int | None = None) -> dict[str, int]:
        counts = {"there": 0, "here": 0}
        async with connect(session=SESSION, home=self.home) as mesh:
            source = Source(self.project)
            await Bridge(mesh, source, None, self.messages.append, share, counts).step()
        return counts

    def rows(self) -> dict[str, tuple[Any, ...]]:
        with closing(sqlite3.connect(self.project / ".hive-mind/hive.db")) as database:
            rows = database.execute("SELECT id, status, agent_id, result FROM tasks").fetchall()
        return {row[0]: row[1:] for row in rows}

    def write(self, statement: str) -> None:
        with closing(sqlite3.connect(self.project / ".hive-mind/hive.db")) as database, database:
            database.execute(statement)

    async def tasks(self) -> dict[str, str | None]:
        return {task.title: task.status for task in await self.mesh.list(kind="task")}


@asynccontextmanager
async def bridge_setup(path: Path, count: int = 4) -> AsyncIterator[BridgeSetup]:
    hive(path / "lamp", count)
    async with served(path / "a") as home, connect(session="boss", home=home) as mesh:
        yield BridgeSetup(path / "lamp", home, mesh)
