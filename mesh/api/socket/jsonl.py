"""
The JSON Lines protocol, in which each request and each response is one line.

    {"op": "show", "arguments": {"node": "/"}}
    {"schema_version": 1, "data": …, "version": …}

With `"tell": true`, streamed items precede the response as {"told": …} lines. An error carries its
HTTP `status`. Requests on one connection are answered in order. This protocol exists because HTTP
costs several times as much as most operations.
"""

from __future__ import annotations

import re
from contextlib import ExitStack
from typing import Any, Final

import trio

from crdt.classes import define, field
from mesh.api.calls import (
    BODY_S_MAX,
    LARGE_BYTES,
    Calls,
    operation_of,
    read_json,
    too_late,
    too_long,
    with_status,
)
from mesh.core.errors import MeshError, UsageError
from mesh.operations.envelope import dump, failure, status_of
from mesh.operations.spec import Operation
from mesh.operations.version import VERSION

_READ_BYTES: Final = 64 * 1024
#: The allowance for the rest of a request besides its arguments.
_FRAME_BYTES: Final = 1024
#: A line over a megabyte must start with its operation, since few operations allow that size.
_NAMED: Final = re.compile(rb'\s*\{\s*"op"\s*:\s*"(\w{1,64})"')


class _Hopeless(Exception):
    """The start of the next request cannot be found, so the connection ends after this error."""

    def __init__(self, error: MeshError) -> None:
        self.error = error


@define(eq=False)
class Lines:
    """One connection; *read* holds the bytes already received."""

    calls: Calls
    stream: trio.SocketStream
    read: bytearray
    #: Whether no call is in progress, so that shutdown need not wait for it.
    is_idle: bool = field(default=True, init=False)

    async def serve(self) -> None:
        """Answer requests in order until the caller disconnects or the node stops."""
        while not self.calls.stop.is_set():
            with ExitStack() as places:
                try:
                    line = await self._line(places)
                    if line is None:
                        return
                    if not line.strip():
                        continue
                    self.is_idle = False
                    await self._answer(line, places)
                except _Hopeless as hopeless:
                    await self._send(failure(hopeless.error), status_of(hopeless.error))
                    return
                except MeshError as error:
                    await self._send(failure(error), status_of(error))
            self.is_idle = True

    async def _answer(self, line: bytes, places: ExitStack) -> None:
        request = await read_json(line)
        if not isinstance(request, dict):
            raise UsageError("a request is a JSON object", hint='such as {"op": "status"}')
        operation = operation_of(request.get("op"))
        if operation.bytes_max <= LARGE_BYTES:
            places.enter_context(self.calls.place(operation))
        given = request.get("arguments") or {}
        if request.get("tell") is True:
            await self._tell(operation, given)
        else:
            await self._send(*await self.calls.answer(operation, given))

    async def _send(self, document: dict[str, Any], status: int) -> None:
        await self.stream.send_all(dump({**with_status(document, status), "version": VERSION}))

    async def _tell(self, operation: Operation, given: object) -> None:
        found = None
        async with trio.open_nursery() as nursery:

            async def end_with_the_caller() -> None:
                while len(self.read) <= LARGE_BYTES:
                    if not await self._more():
                        nursery.cancel_scope.cancel()

            async def tell(item: Any) -> None:
                try:
                    await self.stream.send_all(dump({"told": item}))
                except trio.BrokenResourceError:
                    nursery.cancel_scope.cancel()
                    await trio.lowlevel.checkpoint()

            nursery.start_soon(end_with_the_caller)
            found = await self.calls.tell(operation, given, tell)
            nursery.cancel_scope.cancel()
        if found is not None:
            await self._send(*found)

    async def _line(self, places: ExitStack) -> bytes | None:
        """Return the next line, or None at end of input. A long line first reserves a slot."""
        if not self.read and not await self._more():
            return None
        looked, bytes_max = 0, LARGE_BYTES
        deadline = trio.current_time() + BODY_S_MAX
        while (end := self.read.find(b"\n", looked)) < 0:
            looked = len(self.read)
            if looked > bytes_max + _FRAME_BYTES:
                if bytes_max > LARGE_BYTES:
                    raise _Hopeless(too_long(bytes_max))
                bytes_max = self._allow_long(places)
            with trio.CancelScope(deadline=deadline) as patience:
                if not await self._more():
                    return None
            if patience.cancelled_caught:
                raise _Hopeless(too_late())
        line = bytes(self.read[:end])
        del self.read[: end + 1]
        return line

    def _allow_long(self, places: ExitStack) -> int:
        named = _NAMED.match(self.read)
        try:
            operation = operation_of(named[1].decode() if named else None)
            if operation.bytes_max <= LARGE_BYTES:
                raise too_long(LARGE_BYTES)
            places.enter_context(self.calls.place(operation))
        except MeshError as error:
            raise _Hopeless(error) from None
        return operation.bytes_max

    async def _more(self) -> bool:
        """Read more data, and return False at end of input."""
        data = await self.stream.receive_some(_READ_BYTES)
        self.read += data
        return bool(data)
