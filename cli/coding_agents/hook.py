"""
`mesh hook`: what a coding agent calls at each moment of its session, some hundred times an hour.

Whatever is wrong here, the agent goes on: there is no error and no exit code, and nobody waits.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from select import select
from typing import TYPE_CHECKING, Any, Final

from cli.client import session_records
from cli.client import socket as client
from cli.client.session import find_session
from cli.coding_agents.hook_activity import hear, is_late, note_late
from mesh.core import sessions
from mesh.core.errors import MeshError, Unknown
from mesh.features.coding_agents.hook_formats import (
    COMPACT,
    END,
    START,
    STOP,
    USE,
    USED,
    Said,
    files_of,
    moment_of,
    output,
)

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation

#: How long an agent waits for the node at most.
ANSWER_S: Final = 2.0
#: An agent that says nothing for so long has said all, also where it does not hang up.
PAUSE_S: Final = 0.5
#: What is read of an event; a tool may be given a whole file.
EVENT_BYTES_MAX: Final = 64 * 1024 * 1024
#: Of what a tool has printed its end is looked at.
_PRINTED_CHARACTERS: Final = 16 * 1024
#: Agents whose commands see the session's id in their environment, and as what.
_PROGRAMS: Final = {"claude": "claude-code", "codex": "codex"}
#: Agents whose sessions are recorded, and whether one process runs only one session at a time.
_RECORDED: Final = {"claude": True, "codex": False, "gemini": True}
_ASLEEP: Final = Said("The node of the mesh does not run on this machine; `mesh up` starts it.")


def run(app: App, _: Operation, given: dict[str, Any]) -> int:
    """Tell the agent what the mesh has to say. Always returns 0."""
    tool, event = str(given["tool"]), str(given["event"])
    told = _event()
    said = Said()
    with suppress(MeshError, OSError, ValueError):
        home = app.home.open(app.home.path)
        hear(home.path, tool, event)
        moment = moment_of(event)
        _record_session(app, tool, moment, told)
        # What `mesh work` has given to an agent it finishes or gives back itself.
        is_by_worker = "MESH_TASK_ID" in os.environ and moment in {STOP, END}
        if not is_by_worker and (moment in {START, END} or not is_late(home.path)):
            try:
                said = _ask(app, tool, event, told)
            except Unknown:
                # An agent uses some hundred tools an hour, and would wait as often.
                note_late(home.path)
    if text := output(tool, event, said):
        app.raw(f"{text}\n")
    return 0


def _record_session(app: App, tool: str, moment: str, told: Mapping[str, Any]) -> None:
    """Let the agent's commands and MCP server find its session id and its process."""
    session_id = told.get("session_id")
    if app.session or tool not in _RECORDED or not isinstance(session_id, str) or not session_id:
        return
    home, process = app.home.path, find_session(is_by_process=True)[1]
    if moment == START:
        session_records.forget_ended(home)
    if process:
        session = sessions.of_program(_PROGRAMS.get(tool, tool), session_id)
        session_records.remember(home, session, process, is_only_session=_RECORDED[tool])


def _event() -> Mapping[str, Any]:
    """What the agent says of the event; nothing of it has to be there, nor does its end."""
    printed, size = [], 0
    try:
        while not os.isatty(0) and size < EVENT_BYTES_MAX and select([0], [], [], PAUSE_S)[0]:
            if not (data := os.read(0, 1024 * 1024)):
                break
            printed.append(data)
            size += len(data)
        found = json.loads(b"".join(printed))
    except (OSError, ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _ask(app: App, tool: str, event: str, told: Mapping[str, Any]) -> Said:
    moment = moment_of(event)
    socket_path = app.home.find_socket()
    names = _names(app, tool, told)
    # What is said as a session is forked, Claude Code drops: it is told at its next step instead.
    is_dropped = moment == START and tool == "claude" and told.get("source") == "fork"
    arguments = {
        "event": COMPACT if is_dropped else event,
        "tool": tool,
        "session": names[0],
        "others": names[1:],
        "text": _printed(told) if moment == USED else None,
        "again": _goes_on(told),
        "paths": files_of(told) if moment == USE else [],
        "folder": _folder(told),
    }
    if isinstance(subagent := told.get("agent_id"), str) and subagent:
        arguments["subagent"] = subagent[:64]
    if moment == COMPACT and tool == "gemini" and told.get("trigger") == "auto":
        # It sends this before every request to the model, whether it compresses or not.
        arguments["unsure"] = True
    asleep = _ASLEEP if moment == START else Said()
    if socket_path is None:
        return asleep
    try:
        found = client.call(socket_path, "hook", arguments, timeout_s=ANSWER_S, warn=lambda _: None)
    except client.NotRunning:
        return asleep
    return Said(found["text"], found["halts"])


def _folder(told: Mapping[str, Any]) -> str:
    """Where the agent works; Cursor names the folders of its window."""
    roots = told.get("workspace_roots")
    found = told.get("cwd") or (roots[0] if isinstance(roots, list) and roots else None)
    return found if isinstance(found, str) else os.getcwd()  # noqa: PTH109 - the import costs more


def _goes_on(told: Mapping[str, Any]) -> bool:
    """
    Whether an agent that stops is not to be spoken to.

    A hook has just kept it going, it waits for something that it has started, or its user has
    stopped it: Cursor would send what we say as the user's next message.
    """
    waits = told.get("stop_hook_active") or told.get("loop_count") or told.get("background_tasks")
    return bool(waits) or told.get("status") in {"aborted", "error"}


def _names(app: App, tool: str, told: Mapping[str, Any]) -> list[str]:
    """What the session may be called by the commands that the agent types, the likeliest first."""
    if app.session:
        return [app.session]
    names = [find_session(app.home.path)[0], find_session(is_by_process=True)[0]]
    session_id = told.get("session_id") or told.get("conversation_id")
    if isinstance(session_id, str) and session_id:
        at = 0 if tool in _PROGRAMS else 2
        names.insert(at, sessions.of_program(_PROGRAMS.get(tool, tool), session_id))
    return list(dict.fromkeys(names))


def _printed(told: Mapping[str, Any]) -> str | None:
    """What went wrong, in whatever form the agent tells it."""
    found = told.get("error") or told.get("tool_response") or told.get("tool_output")
    if isinstance(found, dict):
        found = "\n".join(str(part) for part in found.values() if isinstance(part, str))
    return found[-_PRINTED_CHARACTERS:] if isinstance(found, str) and found else None
