"""The TCP listener, opened at startup by `mesh up --http` or by the first `mesh ui`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from crdt.classes import define, field
from mesh.api.calls import Calls
from mesh.api.http.proxy import Relay
from mesh.core.effects import Log
from mesh.core.inputs import Address
from mesh.core.ui_url import UiUrl
from mesh.node.node import Node
from mesh.operations.revoked_tokens import is_revoked
from mesh.operations.tokens import Tokens
from mesh.transport import tcp
from mesh.transport.tcp import AddressInUse

if TYPE_CHECKING:
    from starlette.types import ASGIApp

    from mesh.api.http.auth import Guard

#: The web UI's default port, which has no registered use.
PORT_DEFAULT: Final = 7380
#: Maximum concurrent connections. An estimate: a browser opens six, and most programs one. Up to
#: 512 of them read the streams of tasks.
CONNECTIONS_MAX: Final = 768
_LOOPBACK: Final = "127.0.0.1"
#: Path prefixes that require a token.
_PROTECTED_PREFIXES: Final = ("/v1/", "/api/", "/mcp")


async def bind_web(node: Node, addresses: Sequence[Address]) -> Sequence[trio.SocketListener]:
    """
    Bind the HTTP API's TCP *addresses*; if one is in use, log a warning and bind none.

    `mesh ui` remembers its port, and a port conflict must not prevent the node from starting.
    """
    try:
        return await tcp.bind(addresses)
    except AddressInUse as error:
        node.log(Log("warning", "http.closed", (("error", error.message),)))
        return ()


@define(eq=False)
class TcpForwarder:
    """
    Forwards TCP connections to the token-checking HTTP server behind *upstream*.

    Attributes:
        accepting: The nursery of the listeners, which ends as soon as shutdown begins.
        connections: The nursery in which accepted connections are served to completion.
    """

    calls: Calls
    upstream: Relay
    accepting: trio.Nursery
    connections: trio.Nursery
    _addresses: list[Address] = field(factory=list)
    _open: int = 0
    _opening: trio.Lock = field(factory=trio.Lock)

    def guard(self, app: ASGIApp) -> Guard:
        """Wrap *app* in token authentication."""
        from mesh.api.http import openapi  # noqa: PLC0415 - with the server that asks for it
        from mesh.api.http.auth import Guard  # noqa: PLC0415 - as above

        node = self.calls.node
        return Guard(
            app,
            Tokens.of(node.home.path),
            now_ms=lambda: node.now().wall_ms,
            is_revoked=lambda token: is_revoked(node, token),
            hosts=self._hosts,
            ui_url=lambda: node.services.get(UiUrl).current(),
            is_public=lambda path: (
                path in {openapi.PATH, openapi.TYPED_PATH}
                or not path.startswith(_PROTECTED_PREFIXES)
            ),
        )

    def _hosts(self) -> frozenset[str]:
        """Return the `Host` values by which clients may address this listener."""
        return frozenset(
            f"{name}:{port}"
            for host, port in self._addresses
            for name in ("localhost", f"[{host}]" if ":" in host else host)
        )

    def open(self, listeners: Sequence[trio.SocketListener]) -> None:
        """Start accepting connections on *listeners*."""
        if listeners:
            self._addresses += tcp.bound_addresses(listeners)
            self.accepting.start_soon(
                partial(
                    trio.serve_listeners,
                    self._forward,
                    list(listeners),
                    handler_nursery=self.connections,
                )
            )

    async def open_ui(self) -> str:
        """
        Return the web UI's URL, first opening a loopback port if none is open yet.

        Raises AddressUnusable if no port is available.
        """
        async with self._opening:
            if not self._addresses:
                try:
                    listeners = await tcp.bind([(_LOOPBACK, PORT_DEFAULT)])
                except AddressInUse:
                    listeners = await tcp.bind([(_LOOPBACK, 0)])
                self.open(listeners)
        return f"http://{tcp.text_of(self._addresses[0])}"

    async def _forward(self, stream: trio.SocketStream) -> None:
        async with stream:
            if self._open >= CONNECTIONS_MAX:
                return
            self._open += 1
            try:
                with suppress(OSError, trio.BrokenResourceError):
                    await self.upstream.serve(stream)
            finally:
                self._open -= 1
