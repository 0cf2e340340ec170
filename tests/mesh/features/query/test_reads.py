"""A long read shows only persisted state when a commit fails during it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from crdt.tree import Move
from mesh.core.errors import StorageError
from mesh.features.access.history import _skipped
from mesh.node.node import Node, open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.worknode.state.store import Origin, Store
from tests.mesh.node.disks import FailingDisk
from tests.mesh.node.nodes import LOOPBACK, founded


@asynccontextmanager
async def failing_during_read(
    path: Path, monkeypatch: pytest.MonkeyPatch, write: tuple[str, dict[str, Any]]
) -> AsyncIterator[Context]:
    """Yield a node whose disk fails *write* at the first checkpoint of the next read."""
    home = founded(path)
    disk = FailingDisk(home, monkeypatch)
    async with open_node(home, listen=LOOPBACK, mdns=False) as node:
        context = Context(node, is_running=True)
        calls = 0

        async def settled(settling: Node) -> None:
            nonlocal calls
            calls += 1
            await settling._parts.driver.readers.settled()
            if calls == 2:
                disk.on = True
                with pytest.raises(StorageError):
                    await perform(context, OPERATIONS[write[0]], write[1])
                disk.on = False
                await settling._parts.driver.readers.settled()

        await perform(context, OPERATIONS["create"], {"title": "first", "key": "k"})
        for number in range(60):
            await perform(context, OPERATIONS["create"], {"title": f"{number}"})
        monkeypatch.setattr(Node, "settled", settled)
        with trio.fail_after(30):
            yield context
        assert disk.tries


async def test_list_omits_a_failed_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = "update", {"node": "/acme/59", "set": [["title", "never"]]}
    async with failing_during_read(tmp_path / "a", monkeypatch, write) as context:
        rows = await perform(context, OPERATIONS["list"], {})
        assert len(rows) == 61
        assert "never" not in {worknode["title"] for worknode in rows}


async def test_history_omits_a_failed_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = "update", {"node": "/acme/first", "set": [["progress", 5]], "local": True}
    async with failing_during_read(tmp_path / "a", monkeypatch, write) as context:
        rows = await perform(context, OPERATIONS["history"], {"node": "/acme/first"})
        assert rows
        assert "progress" not in {row["field"].rpartition(":")[2] for row in rows}


def test_move_that_would_create_a_cycle_is_distinguished() -> None:
    root, first, other = b"r" * 16, b"1" * 16, b"2" * 16
    store = Store(root, order=lambda n: (b"", n, b""), dot_id=lambda at: at.to_bytes(8, "big"))
    for node in (first, other):
        store.add_origin(node, Origin(root, 0, b""))
    for hlc, node, to in ((1, first, other), (2, other, first)):
        entry = bytes((hlc,)) * 32
        store.move([(Move((hlc, b"", hlc, entry, 0), node, to, b""), hlc, hlc << 16)])
    assert _skipped(store, first) == frozenset()
    assert _skipped(store, other) == {(bytes((2,)) * 32, 0)}
