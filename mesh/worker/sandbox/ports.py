"""The ports of a cell that has a network of its own. `launcher` opens them for the worker."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from mesh.worker.sandbox.hosts import Host
from mesh.worker.sandbox.sandbox import Room

#: The proxy's port in a cell. Tests and development servers are unlikely to want it.
PROXY_PORT: Final = 18_631
#: The socket, among a room's files, to which the launcher hands its listeners.
SOCKET: Final = "ports.sock"
_LISTENERS_MAX: Final = 256
#: The addresses at which a cell listens, each with the local server to which it leads, if any.
_Ports = Mapping[tuple[str, int | None], Host | None]


def listed(room: Room) -> list[Host]:
    """Return the allowed servers of this machine, for which clients use no proxy."""
    return [rule for rule in room.proxy.rules if rule.is_local and (rule.port or 0) > 1_023]


def serve(room: Room) -> str:
    """Wait for the launcher's listeners; return the addresses at which it must open them."""
    ports: dict[tuple[str, int | None], Host | None] = {
        ("127.0.0.1" if rule.name == "localhost" else rule.name, rule.port): rule
        for rule in listed(room)
    }
    ports["127.0.0.1", PROXY_PORT] = None
    room.proxy.relay.listen(room.files / SOCKET, partial(_adopt, room, ports, count()))
    return " ".join(f"{host}:{port}" for host, port in ports)


def launcher(path: Path, addresses: str) -> tuple[str, ...]:
    """Return the words that precede a command whose cell sees `SOCKET` at *path*."""
    program = str(Path(__file__).with_name("launcher.py"))
    return (sys.executable, "-IS", program, str(path), addresses)


def _adopt(room: Room, ports: _Ports, adopted: Iterator[int], launcher: socket.socket) -> None:
    """Serve the listening socket that the launcher sends. The command could send more."""
    if next(adopted) >= _LISTENERS_MAX:
        return
    for handle in socket.recv_fds(launcher, 1, 1)[1]:
        os.set_inheritable(handle, False)
        try:
            listener = socket.socket(fileno=handle)
        except OSError:
            os.close(handle)
            raise
        target = ports.get(listener.getsockname()[:2])
        proxy = room.proxy
        proxy.relay.serve(listener, partial(proxy.forward, target) if target else proxy.handle)
