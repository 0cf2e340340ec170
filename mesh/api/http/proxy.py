"""
A relay from a connection that the node accepted to the HTTP server behind it.

The server cannot adopt an accepted connection, and at shutdown it waits for clients that have
stopped reading. A relayed connection can be closed at any time.

Only the relay knows for certain that a client has left. So it names the connection in a header of
each request, by which a call finds its `Client`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

import trio

from crdt.classes import define, field
from mesh.api.http.header_inserter import HeaderInserter
lazy from mesh.api.http.open_call import OpenCall

#: The relay's header is a request's first, so a client cannot name another's connection.
_HEADER: Final = b"mesh-connection"
#: Bytes forwarded at a time; the sender waits until they have been passed on.
READ_BYTES: Final = 64 * 1024
#: Closed connections that the server may keep before it ends each connection after one response.
LINGERING_MAX: Final = 32


@define(eq=False)
class Client:
    """The other end of a relayed connection, and its calls in progress."""

    has_left: bool = False
    calls: set[OpenCall] = field(factory=set)

    def note_leaving(self) -> None:
        self.has_left = True
        for call in self.calls:
            call.note_leaving()


@define(eq=False)
class Relay:
    """
    The connections to the HTTP server on the Unix socket at *path*.

    If a client closes a kept-alive connection, Hypercorn 0.18 holds its end until the idle timeout.
    A client that opens a connection for each request could thus use up all connections.
    """

    path: Path
    _lingering: int = 0
    _numbers: count[int] = field(factory=count)
    _clients: dict[bytes, Client] = field(factory=dict)

    @property
    def allows_keep_alive(self) -> bool:
        return self._lingering < LINGERING_MAX

    def client_of(self, headers: list[tuple[bytes, bytes]]) -> Client:
        """Return the client of a request. Over HTTP/2, that is one which never leaves."""
        if not headers or headers[0][0] != _HEADER:
            return Client()
        return self._clients.get(headers[0][1]) or Client(has_left=True)

    async def serve(self, client: trio.SocketStream, first: bytes = b"") -> None:
        """Relay until the server closes the connection. *first* was already read from *client*."""
        name = b"%d" % next(self._numbers)
        self._clients[name] = Client()
        try:
            server = await trio.open_unix_socket(self.path)
            async with server, trio.open_nursery() as nursery:
                nursery.start_soon(self._copy_requests, name, client, server, first)
                await _copy(server, client)
                nursery.cancel_scope.cancel()
        finally:
            self._clients.pop(name).note_leaving()

    async def _copy_requests(
        self, name: bytes, client: trio.SocketStream, server: trio.SocketStream, first: bytes
    ) -> None:
        await _copy(client, server, first, HeaderInserter(b"%s: %s" % (_HEADER, name)).convert)
        self._clients[name].note_leaving()
        self._lingering += 1
        try:
            await trio.sleep_forever()
        finally:
            self._lingering -= 1


async def _copy(
    source: trio.SocketStream,
    target: trio.SocketStream,
    data: bytes = b"",
    convert: Callable[[bytes], bytes] = bytes,
) -> None:
    with suppress(trio.BrokenResourceError):
        if data:
            await target.send_all(convert(data))
        while data := bytes(await source.receive_some(READ_BYTES)):
            await target.send_all(convert(data))
        await target.send_eof()
