"""An HTTP client for the socket of an older node, which speaks nothing else."""

from __future__ import annotations

import _socket
import contextlib
import http.client
import json
import socket
from collections.abc import Callable, Mapping
from typing import Any, Final

from mesh.operations.version import JSON_TYPE, LINES_TYPE, OPERATIONS_PATH, VERSION, VERSION_HEADER

#: The limit for one line of a stream; enough for an item with all its fields.
_LINE_BYTES_MAX: Final = 16 * 1024 * 1024


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, connected: _socket.socket) -> None:
        super().__init__("mesh")
        self.sock: socket.socket = socket.socket(fileno=connected.detach())
        self.sock.settimeout(connected.gettimeout())


def call(
    connected: _socket.socket,
    name: str,
    arguments: Mapping[str, Any],
    *,
    on_item: Callable[[Any], None] | None,
) -> dict[str, Any]:
    """
    Call an operation over HTTP on the Unix socket of a node that runs an older version.

    The response has the same keys as those of the current JSON lines protocol. Raises OSError or
    ValueError if it is incomplete.
    """
    connection = _UnixConnection(connected)
    headers = {
        "Content-Type": JSON_TYPE,
        "Accept": LINES_TYPE if on_item is not None else JSON_TYPE,
        VERSION_HEADER: VERSION,
    }
    try:
        # A node that rejects a request early stops reading, but its response can still be read.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            connection.request("POST", OPERATIONS_PATH + name, json.dumps(arguments), headers)
        with connection.getresponse() as response:
            if response.getheader("Content-Type", "").startswith(LINES_TYPE):
                document = _last_line(response, on_item)
            else:
                document = json.loads(response.read())
            version = response.getheader(VERSION_HEADER)
            return {"status": response.status, "version": version, **document}
    except http.client.HTTPException as error:
        raise ValueError(str(error)) from error
    finally:
        connection.close()


def _last_line(response: http.client.HTTPResponse, on_item: Callable[[Any], None] | None) -> Any:
    while line := response.readline(_LINE_BYTES_MAX):
        document = json.loads(line)
        if "told" not in document:
            return document
        if on_item is not None:
            on_item(document["told"])
    raise http.client.IncompleteRead(b"")
