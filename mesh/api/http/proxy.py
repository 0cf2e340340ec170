"""
Carries a connection that is ours to the HTTP server behind it.

The server takes no connection that another has accepted, and waits at its end for whoever has
stopped reading; what is carried ends when we say so.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

#: Bytes forwarded at a time; the sender waits until they have been passed on.
READ_BYTES: Final = 64 * 1024


async def relay(near: trio.SocketStream, first: bytes, path: Path) -> None:
    """Carry what is said both ways until the server hangs up."""
    async with await trio.open_unix_socket(path) as far, trio.open_nursery() as nursery:
        nursery.start_soon(_carry, near, far, first)
        await _carry(far, near)
        nursery.cancel_scope.cancel()


async def _carry(one: trio.SocketStream, other: trio.SocketStream, data: bytes = b"") -> None:
    with suppress(trio.BrokenResourceError):
        if data:
            await other.send_all(data)
        while data := bytes(await one.receive_some(READ_BYTES)):
            await other.send_all(data)
        await other.send_eof()
