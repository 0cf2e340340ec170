"""Damage to files and disks."""

from __future__ import annotations

import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from mesh.core.errors import Precondition
from mesh.node.node import Node
from tests.waiting import until
from tests.worst.homes import up, write


async def blocked(home: Path, *peers: Node) -> str:
    """Connect to the peers until writing is blocked, and return the reason."""
    async with up(home, *peers) as node:
        await until(lambda: bool(node.replica.writer.blocked), "the pen is stopped", within_s=30)
        with pytest.raises(Precondition) as caught:
            await write(node, "refused")
        assert caught.value.hint == "run `mesh doctor`"
        return caught.value.message


def flip(path: Path, at: int, length: int = 1) -> None:
    data = bytearray(path.read_bytes())
    for offset in range(at, min(at + length, len(data))):
        data[offset] ^= 0x55
    path.write_bytes(data)


def offset_of(path: Path, token: bytes) -> int:
    """Return the file offset of the first entry that contains *token*."""
    with closing(sqlite3.connect(path)) as connection:
        query = "SELECT body FROM log WHERE instr(body, ?) ORDER BY n LIMIT 1"
        ((body,),) = connection.execute(query, (b"\xa2" + token,)).fetchall()
    return path.read_bytes().index(body) + body.index(token)


def mount(*arguments: str) -> None:
    done = subprocess.run(["mount", *arguments], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"nothing can be mounted here: {done.stderr.strip()}")
