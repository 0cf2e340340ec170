"""The sample written by each release: a home, backups, a task file, service files and hooks."""

import json
import shlex
import sys
import time
from pathlib import Path

from tests.released.home import HERE, extract

#: The folder that paths inside the sample refer to.
RECORDED_IN = Path("/srv/sample")
AGENTS = ("claude", "codex", "cursor", "gemini", "opencode")


def write_launchers(folder: Path) -> None:
    """Create the `python` and `mesh` programs that service files and hooks call."""
    folder.mkdir()
    python = shlex.quote(sys.executable)
    for name, command in (("python", python), ("mesh", f"{python} -P -m cli")):
        (folder / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (folder / name).chmod(0o755)


def unpack(folder: Path, release: str, name: str = "sample") -> dict:
    """Install the sample in *folder*, adjust the paths in its text files, and return its facts."""
    extract(HERE / release / f"{name}.tar.xz", folder)
    for path in folder.rglob("*"):
        content = path.read_bytes() if path.is_file() else b""
        # Other files keep their time, which is data for some.
        if bytes(RECORDED_IN) in content and b"\0" not in content:
            path.write_bytes(content.replace(bytes(RECORDED_IN), bytes(folder)))
    write_launchers(folder / "bin")
    return json.loads((folder / "facts.json").read_text())


def stop_clock(monkeypatch, facts: dict) -> dict:
    """Stop the wall clock at the time when the sample's results were recorded; return *facts*."""
    monkeypatch.setattr(time, "time_ns", lambda: facts["now_ms"] * 1_000_000)
    monkeypatch.setattr(time, "time", lambda: facts["now_ms"] / 1_000)
    return facts
