"""Attaching bytes, and running the replicator on in-process members."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.core.inputs import Now
from mesh.node.node import Node
from tests.mesh.features.members import WAIT_S_MAX, Member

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
