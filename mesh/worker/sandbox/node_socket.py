"""The socket of one attempt: a relay to the node that confines each connection first."""

from __future__ import annotations

import json
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.api.socket.client import RESPONSE_TIMEOUT_S
from mesh.core.errors import MeshError, Unavailable
from mesh.operations.envelope import failure, status_of
from mesh.operations.version import CONFINE, VERSION
from mesh.storage.home import Home
from mesh.worker.confinement import Seat
from mesh.worker.sandbox.relay import Relay, read_until, splice

_RESPONSE_BYTES_MAX: Final = 64 * 1024


def serve(relay: Relay, folder: Path, home: Home, seat: Seat) -> None:
    """Make the empty *folder* look like a node's home, whose socket acts as *seat*."""

    def handle(client: socket.socket) -> None:
        node = socket.socket(socket.AF_UNIX)
        with relay.owning(node):
            if _confine(node, home, seat):
                splice(client, node)
                return
        error = Unavailable("the node is not available", hint="try again in a moment")
        response = {**failure(error), "status": status_of(error), "version": VERSION}
        client.sendall(json.dumps(response).encode() + b"\n")

    # Commands recognize a home by this file.
    Home(folder).key_path.touch(0o600)
    (folder / "run").mkdir(0o700)
    relay.listen(folder / "run" / "node.sock", handle)


def _confine(node: socket.socket, home: Home, seat: Seat) -> bool:
    """Connect to the node; return whether it has agreed to confine the connection."""
    identity = {"session": seat.session, "process": seat.process, "node": seat.node}
    with suppress(MeshError, OSError, ValueError):
        node.settimeout(RESPONSE_TIMEOUT_S)
        node.connect(str(home.find_socket() or home.socket_path))
        node.sendall(json.dumps({"op": CONFINE, "arguments": identity}).encode() + b"\n\n")
        return "data" in json.loads(read_until(node, b"\n", _RESPONSE_BYTES_MAX)[0])
    return False
