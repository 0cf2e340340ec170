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
    """No node is listening; nothing was sent."""


class ConnectionLost(Exception):
    """The connection closed before the response was complete."""


class Request:
    """A connection for one operation. Raises NotListening if it cannot be established."""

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
        """Send the request. A node that refuses early stops reading, but has still responded."""
        try:
            await self._stream.send(self._line.encode() + b"\n")
        except (anyio.BrokenResourceError, anyio.ClosedResourceError):
            return

    async def read(self) -> dict[str, Any]:
        """Return the next line: a streamed `told` item or the response. Raises ConnectionLost."""
        parts = [self._buffer]
        while b"\n" not in parts[-1]:
            try:
                parts.append(await self._stream.receive(_READ_BYTES))
            except (anyio.EndOfStream, anyio.BrokenResourceError) as error:
                raise ConnectionLost from error
            except anyio.ClosedResourceError:
                raise Unavailable("this connection is closed") from None
        last, _, self._buffer = parts[-1].partition(b"\n")
        document: dict[str, Any] = json.loads(b"".join([*parts[:-1], last]))
        return document
