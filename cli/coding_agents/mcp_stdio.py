"""
`mesh mcp`: carries the messages of an agent's MCP client to the node, and its answers back.

One runs for as long as each agent does, so it loads next to nothing: the server is in the node.
"""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING, Any, Final

from cli.client import socket as client
from cli.client.branch import current_branch
from cli.client.session import find_session
from mesh.core.errors import MeshError

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation

_ASLEEP: Final = "the node of the mesh does not run on this machine; `mesh up` in a shell starts it"


def run(app: App, _: Operation, __: dict[str, Any]) -> int:
    """Answer one message after the other until standard input ends."""
    session, process = find_session()
    who = {"session": app.session or session, "process": process}
    for line in sys.stdin.buffer:
        if line.strip():
            message = line.decode(errors="replace")
            reply = _ask(app, {**who, "branch": current_branch(), "message": message})
            if reply is not None:
                app.raw(json.dumps(reply, ensure_ascii=False) + "\n")
    return 0


def _ask(app: App, given: dict[str, Any]) -> dict[str, Any] | None:
    """The answer to a message, None if it wants none."""
    arguments = {name: value for name, value in given.items() if value is not None}
    try:
        socket_path = app.home.open(app.home.path).find_socket()
        if socket_path is None:
            return _without_node(given["message"], _ASLEEP)
        found = client.call(socket_path, "mcp", arguments, warn=lambda _: None)
    except client.NotRunning:
        return _without_node(given["message"], _ASLEEP)
    except MeshError as error:
        return _without_node(given["message"], f"{error.message}; {error.hint}")
    reply: dict[str, Any] | None = found["reply"]
    return reply


def _without_node(message: str, why: str) -> dict[str, Any] | None:
    """What needs no node: an agent whose server fails at the start never asks again."""
    from mesh.api.mcp.protocol import Call, answer, read  # noqa: PLC0415 - rarely needed

    try:
        found = read(json.loads(message))
    except (ValueError, RecursionError):
        found = read(None)
    return answer(found, why, is_error=True) if isinstance(found, Call) else found
