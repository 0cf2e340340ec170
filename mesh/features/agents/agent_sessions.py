"""The sessions that this machine keeps for a task: how to take one over, and when they go."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TypedDict

import trio

from mesh.node.node import Node
from mesh.storage import agent_sessions
from mesh.storage.agent_sessions import FILES, TAKEN_OVER, SessionRecord
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.syntax.text import id_bytes
lazy from mesh.features.agents.attempts import Attempt


class SessionView(TypedDict):
    """
    A coding agent's session on this machine.

    Attributes:
        command: The shell command with which a person takes it over; None while a run uses it, and
            for a `custom` agent.
        folder: The folder that a `custom` agent keeps.
    """

    role: str
    agent: str
    id: str | None
    confined: bool
    command: str | None
    folder: str | None


def session_views(home: Path, task: str, attempts: list[Attempt]) -> list[SessionView]:
    running = {attempt["attempt"] for attempt in attempts if attempt["outcome"] == "running"}
    views: list[SessionView] = []
    for place, record in agent_sessions.sessions_of(home, task):
        has_folder = record.agent == "custom" and any((place / FILES).glob("*"))
        is_free = record.take_over and record.attempt not in running
        if record.id or has_folder:
            views.append(
                {
                    "role": record.role,
                    "agent": record.agent,
                    "id": record.id,
                    "confined": record.is_confined,
                    "command": _command(home, record) if is_free else None,
                    "folder": str(place / FILES) if has_folder else None,
                }
            )
    return views


def _command(home: Path, record: SessionRecord) -> str:
    agent = shlex.join(record.take_over)
    folder = shlex.quote(record.folder)
    enter = f"cd {shlex.quote(record.origin)}"
    if record.is_confined:
        # That command finds the session by its id, and checks its folder out under confinement.
        sandbox = ("mesh", "--home", str(home), "sandbox", "--agent", record.agent, "--")
        return f"({enter} && {shlex.join(sandbox)} {agent})"
    is_there = Path(record.folder).is_dir()
    if record.head is None:
        return f"({'' if is_there else f'mkdir -p {folder} && '}cd {folder} && {agent})"
    # The lock keeps workers from using or removing the worktree.
    lock = f"--reason {TAKEN_OVER} {folder}"
    head = shlex.quote(record.head)
    # The branch of a task that has landed is gone.
    start = f'"$(git rev-parse -q --verify {head} >/dev/null && echo {head} || git rev-parse HEAD)"'
    step = f"lock {lock}" if is_there else f"add -q --lock {lock} {start}"
    # The shell outlives a signal that ends the agent. A closed terminal may send SIGHUP twice.
    session = f"trap : HUP INT TERM; {agent}; trap '' HUP; git worktree unlock ."
    return f"({enter} && git worktree {step} && cd {folder} && {{ {session}; }})"


async def prune_sessions(node: Node) -> None:
    home = node.home.path
    tasks = await trio.to_thread.run_sync(agent_sessions.tasks_with_sessions, home)
    has_ended = {task: _has_ended(node, task) for task in tasks}
    await trio.to_thread.run_sync(agent_sessions.prune, home, has_ended, node.now().wall_ms / 1_000)


def _has_ended(node: Node, name: str) -> bool:
    store = node.replica.store
    task = id_bytes(name)
    if task is None or not store.exists(task):
        return True
    return store.task_state(task).is_ended or is_archived(store, task)
