"""The client side of one JSON Lines request on a node's socket."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

import anyio
from anyio.abc import SocketStream

from mesh.core.errors import Unavailable

_READ_BYTES: Final = 256 * 1024


class NotListening(Exception):
    """No node is listening on the Unix socket, so the request was not sent."""


class ConnectionLost(Exception):
    """The connection closed before the response was complete."""


class Request:
    """
    A connection to the node's Unix socket that carries one JSON Lines request.

    Opening it raises NotListening if the node is not running.
    """

    def __init__(self, path: Path | None, operation: str, arguments: Mapping[str, Any]) -> None:
        self._path = path
        self._line = json.dumps({"op": operation, "arguments": arguments, "tell": True})
        self._stream: SocketStream
        self._buffer = b""

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def open(self) -> None:
        if self._path is None:
            raise NotListening
        try:
            self._stream = await anyio.connect_unix(self._path)
        except OSError as error:
            raise NotListening from error

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        with anyio.CancelScope(shield=True):
            await anyio.aclose_forcefully(self._stream)

    async def send(self) -> None:
        """
        Send the request line, ignoring a broken connection.

        A node that rejects a request early stops reading, but its error response can still be read.
        """
        try:
            await self._stream.send(self._line.encode() + b"\n")
        except (anyio.BrokenResourceError, anyio.ClosedResourceError):
            return

    async def read(self) -> dict[str, Any]:
        """
        Read the next JSON line: a streamed item, under the key `told`, or the final response.

        Raises ConnectionLost if the node closes the connection first.
        """
        parts = [self._buffer]
        while b"\n" not in parts[-1]:
            try:
                parts.append(await self._stream.receive(_READ_BYTES))
            except (anyio.EndOfStream, anyio.BrokenResourceError) as error:
                raise ConnectionLost from error
            except anyio.ClosedResourceError:
                raise Unavailable(
                    "cannot read the node's response: this connection is closed"
                ) from None
        last, _, self._buffer = parts[-1].partition(b"\n")
        document: dict[str, Any] = json.loads(b"".join([*parts[:-1], last]))
        return document
