"""A node that listens for HTTP, and its client."""

from __future__ import annotations

import http.client
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import trio

from mesh.api.socket.server import bind_socket, serve
from mesh.node.node import Node, open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.transport import tcp
from tests.mesh.node.nodes import LOOPBACK, founded


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def data(self) -> Any:
        return json.loads(self.body)["data"]


class Site(NamedTuple):
    node: Node
    port: int
    token: str

    async def ask(self, method: str, path: str, body: Any = None, **headers: str) -> Response:
        return await trio.to_thread.run_sync(self._ask, method, path, body, headers)

    def _ask(self, method: str, path: str, body: Any, headers: dict[str, str]) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        sent = {"Authorization": f"Bearer {self.token}", **headers}
        try:
            data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
            connection.request(
                method, path, data, {k.replace("_", "-"): v for k, v in sent.items()}
            )
            with connection.getresponse() as response:
                response_headers = {key.lower(): value for key, value in response.getheaders()}
                return Response(response.status, response_headers, response.read())
        finally:
            connection.close()

    async def do(self, name: str, /, **args: Any) -> Any:
        return await perform(Context(self.node, is_running=True), OPERATIONS[name], args)


@asynccontextmanager
async def open_site(path: Path, **token: Any) -> AsyncIterator[Site]:
    """Start a node with a TCP listener, and create a token for it."""
    stop = trio.Event()
    async with open_node(founded(path / "home"), listen=(), mdns=False, is_offline=True) as node:
        web = await tcp.bind(LOOPBACK)
        port = tcp.bound_addresses(web)[0][1]
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, node, listener, stop, web)
                created = await perform(
                    Context(node, is_running=True), OPERATIONS["token_create"], token
                )
                yield Site(node, port, created["token"])
                stop.set()
