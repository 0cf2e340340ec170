"""
`mesh hook`, which a coding agent calls throughout its session, hundreds of times an hour.

It must never hold the agent up: it reports no errors, exits with 0, and waits only briefly.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from select import select
from typing import TYPE_CHECKING, Any, Final

from cli.client import session_records
from cli.client.session import find_session
from cli.coding_agents.hook_activity import has_timed_out, record_call, record_timeout
from mesh.api.socket import client
from mesh.core import sessions
from mesh.core.errors import MeshError, Unknown
from mesh.features.coding_agents.hook_formats import (
    COMPACT,
    END,
    START,
    STOP,
    USE,
    USED,
    HookResponse,
    files_of,
    moment_of,
    output,
)

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation

#: The longest that an agent waits for the node during a session.
RESPONSE_TIMEOUT_S: Final = 2.0
#: The same for the briefing, for which a node that has just started must load its services and
#: update its index. Agents end a hook after 5 s, which include the start of this process.
BRIEFING_TIMEOUT_S: Final = 3.5
#: After this much silence the event is complete, even if the agent leaves the pipe open.
PAUSE_S: Final = 0.5
#: The size limit of an event. A tool's input may contain a whole file.
EVENT_BYTES_MAX: Final = 64 * 1024 * 1024
#: How much of the end of a tool's output is examined.
_OUTPUT_CHARACTERS: Final = 16 * 1024
#: Agents whose commands get the session id in their environment, and the session's program name.
_PROGRAMS: Final = {"claude": "claude-code", "codex": "codex"}
#: Agents whose sessions are recorded, and whether one process runs only one session at a time.
_RECORDED: Final = {"claude": True, "codex": False, "gemini": True}
_NOT_RUNNING: Final = HookResponse(
    "The mesh node is not running on this machine; `mesh up` starts it."
)
_NO_BRIEFING: Final = HookResponse(
    "The mesh node has not sent this session's briefing. Run `mesh prime` to see your claims, "
    "your messages and the ready tasks."
)


def run(app: App, _: Operation, args: dict[str, Any]) -> int:
    """Handle one hook event of a coding agent and print the response. Always returns 0."""
    tool = str(args["tool"])
    event = str(args["event"])
    payload = _read_event()
    response = HookResponse()
    with suppress(MeshError, OSError, ValueError):
        home = app.home.open(app.home.path)
        record_call(home.path, tool, event)
        moment = moment_of(event)
        _record_session(app, tool, moment, payload)
        # Under `mesh work`, the worker finishes or releases the task itself.
        is_by_worker = "MESH_TASK_ID" in os.environ and moment in {STOP, END}
        if not is_by_worker and (moment in {START, END} or not has_timed_out(home.path)):
            try:
                response = _call_node(app, tool, event, payload)
            except Unknown:
                # Skip the node for a while: otherwise every tool call would wait for it.
                record_timeout(home.path)
    if text := output(tool, event, response):
        app.raw(f"{text}\n")
    return 0


def _record_session(app: App, tool: str, moment: str, payload: Mapping[str, Any]) -> None:
    """
    Store a coding agent's session id with its OS process, for its later `mesh` commands.

    Those commands and the agent's MCP server often know only one of the two.
    """
    session_id = payload.get("session_id")
    if app.session or tool not in _RECORDED or not isinstance(session_id, str) or not session_id:
        return
    home = app.home.path
    process = find_session(is_by_process=True)[1]
    if moment == START:
        session_records.delete_ended(home)
    if process:
        session = sessions.of_program(_PROGRAMS.get(tool, tool), session_id)
        session_records.record_session(home, session, process, is_only_session=_RECORDED[tool])


def _read_event() -> Mapping[str, Any]:
    """
    Read a coding agent's JSON hook event from standard input; empty if there is none.

    The agent may leave the pipe open, so reading also ends after a pause.
    """
    chunks = []
    size = 0
    try:
        while not os.isatty(0) and size < EVENT_BYTES_MAX and select([0], [], [], PAUSE_S)[0]:
            if not (data := os.read(0, 1024 * 1024)):
                break
            chunks.append(data)
            size += len(data)
        found = json.loads(b"".join(chunks))
    except OSError, ValueError, RecursionError:
        return {}
    return found if isinstance(found, dict) else {}


def _call_node(app: App, tool: str, event: str, payload: Mapping[str, Any]) -> HookResponse:
    moment = moment_of(event)
    socket_path = app.home.find_socket()
    names = _session_names(app, tool, payload)
    # Claude Code drops hook output when forking a session, so prime at the next step instead.
    is_dropped = moment == START and tool == "claude" and payload.get("source") == "fork"
    arguments = {
        "event": COMPACT if is_dropped else event,
        "tool": tool,
        "session": names[0],
        "others": names[1:],
        "text": _tool_output(payload) if moment == USED else None,
        "again": _must_not_continue(payload),
        "paths": files_of(payload) if moment == USE else [],
        "folder": _folder(payload),
    }
    if isinstance(subagent := payload.get("agent_id"), str) and subagent:
        arguments["subagent"] = subagent[:64]
    if moment == COMPACT and tool == "gemini" and payload.get("trigger") == "auto":
        # Gemini sends this before every model request, whether or not it compresses.
        arguments["unsure"] = True
    fallback = _NOT_RUNNING if moment == START else HookResponse()
    if socket_path is None:
        return fallback
    timeout_s = BRIEFING_TIMEOUT_S if moment == START else RESPONSE_TIMEOUT_S
    try:
        found = client.call(
            socket_path, "hook", arguments, timeout_s=timeout_s, warn=lambda _: None
        )
    except client.NotRunning:
        return fallback
    except MeshError:
        if moment == START:
            return _NO_BRIEFING
        raise
    return HookResponse(found["text"], found["halts"])


def _folder(payload: Mapping[str, Any]) -> str:
    """
    Return the coding agent's working directory from its hook event, or the current one.

    For Cursor, this is the first folder of its window.
    """
    roots = payload.get("workspace_roots")
    found = payload.get("cwd") or (roots[0] if isinstance(roots, list) and roots else None)
    return found if isinstance(found, str) else os.getcwd()  # noqa: PTH109 - the import costs more


def _must_not_continue(payload: Mapping[str, Any]) -> bool:
    """
    Whether a coding agent that is about to stop must not be prompted to continue.

    That is so if a hook has just made it continue, if it waits for a background task, or if its
    user stopped it: Cursor would send our text as the user's next message.
    """
    is_waiting = (
        payload.get("stop_hook_active")
        or payload.get("loop_count")
        or payload.get("background_tasks")
    )
    return bool(is_waiting) or payload.get("status") in {"aborted", "error"}


def _session_names(app: App, tool: str, payload: Mapping[str, Any]) -> list[str]:
    """
    Return the session names under which a coding agent may have claimed tasks.

    The most likely one comes first.
    """
    if app.session:
        return [app.session]
    names = [find_session(app.home.path)[0], find_session(is_by_process=True)[0]]
    session_id = payload.get("session_id") or payload.get("conversation_id")
    if isinstance(session_id, str) and session_id:
        at = 0 if tool in _PROGRAMS else 2
        names.insert(at, sessions.of_program(_PROGRAMS.get(tool, tool), session_id))
    return list(dict.fromkeys(names))


def _tool_output(payload: Mapping[str, Any]) -> str | None:
    """Return the end of a tool call's error or output from a coding agent's hook event."""
    found = payload.get("error") or payload.get("tool_response") or payload.get("tool_output")
    if isinstance(found, dict):
        found = "\n".join(str(part) for part in found.values() if isinstance(part, str))
    return found[-_OUTPUT_CHARACTERS:] if isinstance(found, str) and found else None
