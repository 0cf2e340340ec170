"""
The agents that have no record in the agents folder: a file each, in `HOME/agents/`.

Either their node may not write to that folder, or its key was replaced after they claimed a task.

A claim carries only a hash of its session. To end it later, the node needs the session's name and
its process, also after a restart.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from mesh.core.sessions import Process, read_process
from mesh.storage.spool import write_durably

FOLDER: Final = "agents"
#: A file is written before its claim, so a young one is kept even without a claim.
_KEPT_S: Final = 3_600


class LocalAgent(NamedTuple):
    """A session's name, and the process whose exit ends it."""

    session: str
    process: Process | None


def _path(home: Path, session_id: bytes) -> Path:
    return home / FOLDER / f"session-{session_id.hex()}.json"


def load(home: Path, session_id: bytes) -> LocalAgent | None:
    with suppress(OSError, ValueError):
        match json.loads(_path(home, session_id).read_bytes()):
            case [str(session), str(process)]:
                return LocalAgent(session, read_process(process))
    return None


def save(home: Path, session_id: bytes, agent: LocalAgent) -> None:
    """Record that an agent is in use. Raises OSError."""
    if load(home, session_id) == agent:
        _path(home, session_id).touch()
    else:
        process = agent.process.text() if agent.process else ""
        write_durably(_path(home, session_id), json.dumps([agent.session, process]))


def prune(home: Path, claiming: Collection[bytes], now_s: float) -> None:
    """Delete the files of the sessions that are not in use."""
    kept = {_path(home, session_id) for session_id in claiming}
    for path in (home / FOLDER).glob("session-*"):
        with suppress(OSError):
            if path not in kept and path.stat().st_mtime < now_s - _KEPT_S:
                path.unlink()
