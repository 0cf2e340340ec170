"""Attaching bytes, and running the replicator on in-process members."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.core.inputs import Now
from mesh.features.files import replication
from mesh.features.files.replication import Replicator, replicate
from mesh.features.files.storage import FileStorage
from mesh.node.node import Node
from mesh.replica.state.eviction import prepare_snapshot
from mesh.storage.attempt_logs import LogWriter, log_path
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import WAIT_S_MAX, Member

#: For fetches that must succeed, however slow the machine is.
WAIT_S = 60


DAY_MS = 86_400_000


async def attach(
    member: Member, task: str, data: bytes, name: str = "report.txt", **args: Any
) -> Any:
    path = member.node.home.path.parent / name
    path.write_bytes(data)
    (file,) = await member.do("attach", node=task, files=[str(path)], **args)
    path.unlink()
    return file


async def read(member: Member, file: Any, **args: Any) -> bytes:
    target = member.node.home.path.parent / "saved"
    await member.do("file_get", file=file["id"], to=str(target), force=True, **args)
    return target.read_bytes()


def blob(member: Member, file: Any) -> Path:
    path: Path = member.node.home.path / "blobs" / file["sha256"]
    return path


async def wait_for_copies(member: Member, file: Any, count: int) -> list[str]:
    """Wait until *member* knows of exactly *count* copies, and return the holders' names."""
    with trio.fail_after(WAIT_S_MAX):
        while True:
            for listed in await member.do("file_list", node=file["task"]):
                if listed["id"] == file["id"] and len(listed["copies"]) == count:
                    return [holder.partition(" ")[0] for holder in listed["copies"]]
            await trio.sleep(0.02)


def advance(monkeypatch: pytest.MonkeyPatch, node: Node, days: float) -> None:
    """Move the wall clock that features read; the engine keeps the real one."""
    now = node.now()
    later = Now(now.mono_ms, now.wall_ms + int(days * DAY_MS))
    monkeypatch.setattr(Node, "now", lambda _: later)


async def evict(member, *files):
    """Evict the records, and forget that they have changed, as a restart does."""
    await member.node.settled()
    for _ in prepare_snapshot(member.node.replica.entry_store):
        pass
    (await FileStorage.of(member.node).index()).changed.clear()
    finished = member.node.replica.store.worknodes.finished
    assert all(id_bytes(file["id"]) in finished for file in files)


def sweeper(member, monkeypatch):
    """Return a replicator whose every review is a sweep."""
    monkeypatch.setattr(replication, "SWEEP_S", 0)
    return Replicator(member.node, FileStorage.of(member.node))


async def start_attempt(member: Member, task: str) -> closing[LogWriter]:
    attempt = (await member.do("claim", node=task, session="worker"))["claim"]["attempt"]
    return closing(LogWriter(log_path(member.node.home.path, task, attempt)))


@asynccontextmanager
async def replicating(*members: Member) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(replicate, member.node, FileStorage.of(member.node).quota)
        yield
        nursery.cancel_scope.cancel()
