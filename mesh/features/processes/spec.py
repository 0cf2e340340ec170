"""
Process specifications and their state, saved in the node's home across restarts.

The file contains the unmasked command and environment, so it is as private as the node's key.
`mesh.features.processes.record` defines what is published to the mesh.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

from attrs import asdict

from crdt.classes import define, field, frozen
from mesh.core.effects import Log
from mesh.core.sessions import Process, read_process
from mesh.node.node import Node
from mesh.storage.replacing import replace_file

FOLDER: Final = "processes"
Restart = Literal["always", "on-failure", "never"]
Status = Literal["starting", "running", "stopping", "stopped", "failed"]
#: Statuses in which a process exists or is about to.
ACTIVE: Final = frozenset({"starting", "running", "stopping"})


@frozen
class Health:
    """The settings of a process's health probe: local port, HTTP path and interval."""

    port: int
    #: The HTTP path to request; if empty, accepting the connection is enough.
    path: str = ""
    every_s: float = 30.0


@frozen
class ProcessSpec:
    """
    How to run a supervised process: command, environment, restart policy and limits.

    `is_ours` is false for a process that was started externally, which cannot be restarted.
    """

    name: str
    type: str
    command: tuple[str, ...]
    folder: str = "/"
    environment: dict[str, str] = field(factory=dict)
    restart: Restart = "on-failure"
    memory_bytes: int | None = None
    cpu_s: float | None = None
    time_s: float | None = None
    is_sandboxed: bool = False
    health: Health | None = None
    is_ours: bool = True
    #: Whether it is confined like a worker's command.
    is_strict: bool = False


@define
class State:
    """The current state of a supervised process."""

    status: Status = "starting"
    process: Process | None = None
    #: Whether to start it again when the node starts.
    is_wanted: bool = True
    started_ms: int = 0
    ended_ms: int = 0
    code: int | None = None
    reason: str = ""
    #: The number of starts after the first.
    restarts: int = 0


def write(folder: Path, spec: ProcessSpec, state: State) -> None:
    """
    Atomically save a supervised process's specification and state as JSON in *folder*.

    Raises:
        OSError: The file cannot be written.
    """
    process = None if state.process is None else state.process.text()
    # The key is stored only if it is set, so that a release without it refuses only such a file.
    plan = {key: value for key, value in asdict(spec).items() if value or key != "is_strict"}
    document = {"plan": plan, "state": {**asdict(state, recurse=False), "process": process}}
    replace_file(folder / f"{spec.name}.json", json.dumps(document), mode=0o600, is_durable=True)


def read_all(node: Node) -> list[tuple[ProcessSpec, State]]:
    """Load the supervised processes saved before the node restarted; log and skip bad files."""
    saved = []
    for path in sorted((node.home.path / FOLDER).glob("*.json")):
        try:
            saved.append(_read(json.loads(path.read_text(encoding="utf-8"))))
        except (OSError, ValueError, TypeError, KeyError) as error:
            fields = (("file", str(path)), ("error", str(error)))
            node.log(Log("error", "process.unreadable", fields))
    return saved


def _read(document: dict[str, Any]) -> tuple[ProcessSpec, State]:
    spec = document["plan"]
    state = document["state"]
    health = spec["health"]
    spec |= {
        "command": tuple(spec["command"]),
        "health": None if health is None else Health(**health),
    }
    return ProcessSpec(**spec), State(**state | {"process": read_process(state["process"] or "")})


def remove(folder: Path, name: str) -> None:
    """Delete a process's saved state and its log."""
    for suffix in (".json", ".log", ".log.1"):
        with suppress(OSError):
            (folder / f"{name}{suffix}").unlink(missing_ok=True)
