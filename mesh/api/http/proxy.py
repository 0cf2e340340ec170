"""
A relay from a connection that the node accepted to the HTTP server behind it.

The server cannot adopt an accepted connection, and at shutdown it waits for clients that have
stopped reading. A relayed connection can be closed at any time.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from crdt.classes import define

#: Bytes forwarded at a time; the sender waits until they have been passed on.
READ_BYTES: Final = 64 * 1024
#: Closed connections that the server may keep before it ends each connection after one response.
LINGERING_MAX: Final = 32


@define(eq=False)
class Relay:
    """
    The connections to the HTTP server on the Unix socket at *path*.

    If a client closes a kept-alive connection, the server holds its end until the idle timeout.
    A client that opens a connection for each request could thus use up all connections.
    """

    path: Path
    _lingering: int = 0

    @property
    def allows_keep_alive(self) -> bool:
        return self._lingering < LINGERING_MAX

    async def serve(self, client: trio.SocketStream, first: bytes = b"") -> None:
        """Relay until the server closes the connection. *first* was already read from *client*."""
        async with await trio.open_unix_socket(self.path) as server, trio.open_nursery() as nursery:
            nursery.start_soon(self._copy_requests, client, server, first)
            await _copy(server, client)
            nursery.cancel_scope.cancel()

    async def _copy_requests(
        self, client: trio.SocketStream, server: trio.SocketStream, first: bytes
    ) -> None:
        await _copy(client, server, first)
        self._lingering += 1
        try:
            await trio.sleep_forever()
        finally:
            self._lingering -= 1


async def _copy(source: trio.SocketStream, target: trio.SocketStream, data: bytes = b"") -> None:
    with suppress(trio.BrokenResourceError):
        if data:
            await target.send_all(data)
        while data := bytes(await source.receive_some(READ_BYTES)):
            await target.send_all(data)
        await target.send_eof()
