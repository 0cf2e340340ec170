"""Listening on the port of the last start, which tickets and members behind NAT still dial."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import trio

from mesh.core.errors import StorageError
from mesh.core.inputs import Address
from mesh.core.records import PutMeta
from mesh.storage import SqliteStore
from mesh.transport import tcp

#: In decimal digits.
META_PORT: Final = "port"


async def bind_again(store: SqliteStore, listen: Sequence[Address]) -> list[trio.SocketListener]:
    """Listen as `tcp.bind` does, but where *listen* leaves the port open, prefer the last one."""
    if not listen or any(port for _, port in listen):
        return await tcp.bind(listen)
    last = store.meta(META_PORT) or b""
    if last.isdigit():
        with suppress(tcp.AddressInUse, tcp.AddressUnusable):
            return await tcp.bind([(host, int(last)) for host, _ in listen])
    listeners = await tcp.bind(listen)
    # A node starts on a full disk too.
    with suppress(StorageError):
        store.commit([PutMeta(META_PORT, b"%d" % tcp.bound_addresses(listeners)[0][1])])
    return listeners
