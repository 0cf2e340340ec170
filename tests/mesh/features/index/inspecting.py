"""What an index stores and finds."""

from __future__ import annotations

from pathlib import Path

from mesh.storage.index_file import NAME
from tests.mesh.features.members import Member

SECRET = "zq7xkj9wv3secret"


async def titles(member: Member, query: str) -> set[str]:
    return {task["title"] for task in await member.do("search", text=query)}


def contents(home: Path) -> bytes:
    return b"".join(path.read_bytes() for path in home.glob(f"{NAME}*"))
