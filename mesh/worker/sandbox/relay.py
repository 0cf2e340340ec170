"""The threads that serve a cell's sockets. They end with the cell, and so with the worker."""

from __future__ import annotations

import selectors
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

#: Connections that one socket serves at once; further ones wait. A package manager opens about 50.
CONNECTIONS_MAX: Final = 256
_READ_BYTES: Final = 64 * 1024


class Relay:
    """Accepts connections, and owns every socket that belongs to them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sockets: set[socket.socket] = set()
        self._is_closed = False

    def listen(self, path: Path, handle: Callable[[socket.socket], None]) -> None:
        """Serve a new Unix socket at *path*."""
        listener = socket.socket(socket.AF_UNIX)
        try:
            listener.bind(str(path))
            listener.listen(CONNECTIONS_MAX)
        except OSError:
            listener.close()
            raise
        self.serve(listener, handle)

    def serve(self, listener: socket.socket, handle: Callable[[socket.socket], None]) -> None:
        """Call *handle* for each connection to *listener*, in a thread of its own."""
        slots = threading.Semaphore(CONNECTIONS_MAX)
        (alarm, peer) = socket.socketpair()

        def run(connection: socket.socket) -> None:
            try:
                with suppress(OSError), self.owning(connection):
                    handle(connection)
            finally:
                slots.release()

        def accept() -> None:
            # Only Linux wakes `accept` when a listener is shut down, so `close` cuts this pair.
            with (
                suppress(OSError),
                listener,
                peer,
                self.owning(alarm),
                selectors.DefaultSelector() as selector,
            ):
                listener.setblocking(False)
                selector.register(listener, selectors.EVENT_READ)
                selector.register(peer, selectors.EVENT_READ)
                while slots.acquire() and all(k.fileobj is listener for k, _ in selector.select()):
                    try:
                        connection = listener.accept()[0]
                    except BlockingIOError, ConnectionAbortedError:
                        slots.release()
                        continue
                    # On macOS it inherits the listener's mode.
                    connection.setblocking(True)
                    threading.Thread(target=run, args=(connection,), daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()

    @contextmanager
    def owning(self, connection: socket.socket) -> Iterator[None]:
        """Close *connection* after the block, and cut it if the relay closes first."""
        with connection:
            with self._lock:
                if self._is_closed:
                    raise ConnectionAbortedError
                self._sockets.add(connection)
            try:
                yield
            finally:
                with self._lock:
                    self._sockets.discard(connection)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for connection in self._sockets:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)


def splice(client: socket.socket, server: socket.socket) -> None:
    """Copy bytes both ways, until the server has finished."""
    server.settimeout(None)
    client.settimeout(None)
    upload = threading.Thread(target=_copy, args=(client, server), daemon=True)
    upload.start()
    _copy(server, client)
    with suppress(OSError):
        client.shutdown(socket.SHUT_RD)
    upload.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(_READ_BYTES):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def read_until(connection: socket.socket, end: bytes, bytes_max: int) -> tuple[bytes, bytes]:
    """Return what precedes *end*, and what has already arrived after it. Raises OSError."""
    data = b""
    while end not in data:
        if len(data) > bytes_max or not (more := connection.recv(_READ_BYTES)):
            raise ConnectionAbortedError
        data += more
    before, _, after = data.partition(end)
    return before, after
