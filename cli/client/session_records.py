"""
Records that tie a coding agent's session id to its process.

Only a hook knows both. Gemini CLI gives its commands no id, an MCP server keeps the id with which
it was started, and a sandboxed command cannot see the agent's process. So each hook stores the pair
in the home, and commands look up the half that they lack.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mesh.core.sessions import read_process
from mesh.observe.processes import is_running
from mesh.storage.replacing import replacing


class _Record(NamedTuple):
    process: str
    pid_namespace: str
    session: str


def record_session(home: Path, session: str, process: str, *, is_only_session: bool) -> None:
    """
    Record on disk that the OS *process* runs the coding agent session *session*.

    If *is_only_session*, the session can also be looked up by the process. Raises OSError.
    """
    record = _Record(process, _pid_namespace(), session)
    for key in (session, process) if is_only_session else (session,):
        path = _path(home, key)
        if _read(path) != record:
            path.parent.mkdir(parents=True, exist_ok=True)
            # `delete_ended` skips hidden names.
            with replacing(path, draft_name=f".{os.getpid()}") as file:
                file.write("\n".join(record).encode(errors="replace"))


def delete_ended(home: Path) -> None:
    """Delete the stored session records of coding agents whose processes have exited."""
    for path in (home / "hooks" / "sessions").glob("[!.]*"):
        record = _read(path)
        process = None if record is None else read_process(record.process)
        if process is None or not is_running(process):
            path.unlink(missing_ok=True)


def session_in(home: Path, process: str) -> str | None:
    """Return the coding agent session that the OS *process* runs, if a hook has recorded it."""
    record = _read(_path(home, process))
    return None if record is None else record.session


def process_outside_sandbox(home: Path, session: str) -> str | None:
    """
    Return the recorded OS process of a coding agent *session*, for a sandboxed command.

    Returns None unless this command is in another PID namespace than that process, and so cannot
    see it.
    """
    record = _read(_path(home, session))
    return None if record is None or record.pid_namespace == _pid_namespace() else record.process


def _path(home: Path, key: str) -> Path:
    return home / "hooks" / "sessions" / key.encode(errors="replace").hex()[-200:]


def _read(path: Path) -> _Record | None:
    with suppress(OSError, ValueError, TypeError):
        return _Record(*path.read_text(encoding="utf-8").split("\n", 2))
    return None


def _pid_namespace() -> str:
    with suppress(OSError):
        return str(Path("/proc/self/ns/pid").readlink())
    return ""
