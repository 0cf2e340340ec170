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

#: Bytes forwarded at a time; the sender waits until they have been passed on.
READ_BYTES: Final = 64 * 1024


async def relay(client: trio.SocketStream, first: bytes, path: Path) -> None:
    """
    Relay between *client* and the Unix socket at *path* until the server closes it.

    *first* is the data already read from the client; it is sent first.
    """
    async with await trio.open_unix_socket(path) as server, trio.open_nursery() as nursery:
        nursery.start_soon(_copy, client, server, first)
        await _copy(server, client)
        nursery.cancel_scope.cancel()


async def _copy(source: trio.SocketStream, target: trio.SocketStream, data: bytes = b"") -> None:
    with suppress(trio.BrokenResourceError):
        if data:
            await target.send_all(data)
        while data := bytes(await source.receive_some(READ_BYTES)):
            await target.send_all(data)
        await target.send_eof()
