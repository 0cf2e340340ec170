"""
The JSON Lines protocol, in which each request and each response is one line.

    {"op": "show", "arguments": {"node": "/"}}
    {"schema_version": 1, "data": …, "version": …}

With `"tell": true`, streamed items precede the response as {"told": …} lines. With
`"progress": true` instead, a call that waits for the index sends {"progress": TEXT} every second,
and one that advances in other long work sends an empty text now and then. An error carries its HTTP
`status`. Requests on one connection are answered in order. This protocol exists because HTTP costs
several times as much as most operations.

A request may name its program's `version`, and is refused if that is too old.

The request `confine` limits all later ones on its connection; see `mesh.operations.attempt_scope`.
"""

from __future__ import annotations

import re
from contextlib import ExitStack, suppress
from typing import Any, Final

import trio

from crdt.classes import define, field
from mesh.api.calls import (
    BODY_S_MAX,
    LARGE_BYTES,
    Calls,
    limit_at_stop,
    operation_of,
    read_json,
    timeout_error,
    too_long_error,
    with_status,
)
from mesh.core.errors import MeshError, UsageError
from mesh.core.progress import report_activity_to, report_progress_to
from mesh.operations.attempt_scope import AttemptToken, attempt_token
from mesh.operations.envelope import dump, failure, status_of, success
from mesh.operations.spec import Operation
from mesh.operations.version import CONFINE, VERSION, require_supported_program

_READ_BYTES: Final = 64 * 1024
#: How often a long call shows that it is advancing; far less than its client waits in silence.
ACTIVITY_S: Final = 1.0
#: The allowance for the rest of a request besides its arguments.
_FRAME_BYTES: Final = 1024
#: A line over a megabyte must start with its operation, since few operations allow that size.
_OPERATION_PREFIX: Final = re.compile(rb'\s*\{\s*"op"\s*:\s*"(\w{1,64})"')


class _FramingError(Exception):
    """
    A JSON Lines request is too long or timed out, so the connection must be closed.

    The start of the next request cannot be found after such an error.
    """

    def __init__(self, error: MeshError) -> None:
        self.error = error


@define(eq=False)
class JsonLinesConnection:
    """The server side of one JSON Lines connection; `buffer` has the bytes received so far."""

    calls: Calls
    stream: trio.SocketStream
    buffer: bytearray
    #: The client's process; 0 if it is unknown, as in another container.
    pid: int = 0
    #: Whether no call is in progress, so that shutdown need not wait for it.
    is_idle: bool = field(default=True, init=False)
    _token: AttemptToken | None = field(default=None, init=False)
    _has_hung_up: bool = field(default=False, init=False)
    #: Where `_receive` waits for bytes, and where `_read_ahead` waits for room in the buffer.
    _receiver: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot, init=False)
    _reader: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot, init=False)
    #: The call with `tell` that is in progress. A hang-up or the node's stop ends it.
    _listened: tuple[Operation, trio.CancelScope] | None = field(default=None, init=False)

    async def serve(self) -> None:
        """Respond to requests in order until the client disconnects or the node stops."""
        problem = None
        # These tasks serve all calls. Two for each call would cost as much as a small call does.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_ahead)
            nursery.start_soon(self._end_at_stop)
            try:
                await self._respond()
            except Exception as error:  # noqa: BLE001 - raised below, outside of a group
                problem = error
            nursery.cancel_scope.cancel()
        if problem is not None:
            raise problem

    async def _read_ahead(self) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while data := await self.stream.receive_some(_READ_BYTES):
                self.buffer += data
                self._receiver.unpark()
                if len(self.buffer) > LARGE_BYTES:
                    await self._reader.park()
        self._has_hung_up = True
        self._receiver.unpark()
        if self._listened is not None:
            self._listened[1].cancel()

    async def _end_at_stop(self) -> None:
        await self.calls.stop.wait()
        if self._listened is not None:
            limit_at_stop(*self._listened)

    async def _respond(self) -> None:
        while not self.calls.stop.is_set():
            with ExitStack() as slots:
                try:
                    line = await self._read_line(slots)
                    if line is None:
                        return
                    if not line.strip():
                        continue
                    self.is_idle = False
                    await self._handle(line, slots)
                except _FramingError as framing:
                    await self._send(failure(framing.error), status_of(framing.error))
                    return
                except MeshError as error:
                    await self._send(failure(error), status_of(error))
            self.is_idle = True

    async def _handle(self, line: bytes, slots: ExitStack) -> None:
        request = await read_json(line)
        if not isinstance(request, dict):
            raise UsageError(
                "the request is not a JSON object",
                hint='send one per line, such as {"op": "status"}',
            )
        require_supported_program(request.get("version"))
        if request.get("op") == CONFINE and self._token is None:
            self._token = attempt_token(self.calls.node.replica, request.get("arguments"))
            await self._send(success({"under": self._token.under}), 200)
            return
        operation = operation_of(request.get("op"))
        if operation.bytes_max <= LARGE_BYTES:
            slots.enter_context(self.calls.slot(operation))
        args = request.get("arguments") or {}
        if request.get("tell") is True:
            await self._stream(operation, args)
        elif request.get("progress") is True:
            await self._send(*await self._call_with_progress(operation, args))
        else:
            await self._send(*await self.calls.call(operation, args, self._token, self.pid))

    async def _call_with_progress(
        self, operation: Operation, args: object
    ) -> tuple[dict[str, Any], int]:
        sender, receiver = trio.open_memory_channel[str](1)
        noted_s = trio.current_time()

        def note_activity() -> None:
            if trio.current_time() >= noted_s + ACTIVITY_S:
                note("")

        def note(text: str) -> None:
            nonlocal noted_s
            noted_s = trio.current_time()
            with suppress(trio.WouldBlock, trio.ClosedResourceError):
                sender.send_nowait(text)

        async def forward() -> None:
            # A call is completed even if its caller has gone.
            with suppress(trio.BrokenResourceError):
                async for text in receiver:
                    await self.stream.send_all(dump({"progress": text}))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(forward)
            with sender, report_progress_to(note), report_activity_to(note_activity):
                return await self.calls.call(operation, args, self._token, self.pid)

    async def _send(self, document: dict[str, Any], status: int) -> None:
        await self.stream.send_all(dump({**with_status(document, status), "version": VERSION}))

    async def _stream(self, operation: Operation, args: object) -> None:
        async def send_item(item: Any) -> None:
            try:
                await self.stream.send_all(dump({"told": item}))
            except trio.BrokenResourceError:
                scope.cancel()
                await trio.lowlevel.checkpoint()

        with trio.CancelScope() as scope:
            if self._has_hung_up:
                scope.cancel()
            elif self.calls.stop.is_set():
                limit_at_stop(operation, scope)
            self._listened = operation, scope
            try:
                response = await self.calls.listened(
                    operation, args, send_item, self._token, self.pid
                )
            finally:
                self._listened = None
        if not scope.cancelled_caught:
            await self._send(*response)

    async def _read_line(self, slots: ExitStack) -> bytes | None:
        """
        Read the next request line, or return None at end of input.

        A line over a megabyte is counted, in *slots*, against the limit on concurrent large calls.
        """
        if not self.buffer and not await self._receive():
            return None
        scanned = 0
        bytes_max = LARGE_BYTES
        deadline = trio.current_time() + BODY_S_MAX
        while (end := self.buffer.find(b"\n", scanned)) < 0:
            scanned = len(self.buffer)
            if scanned > bytes_max + _FRAME_BYTES:
                if bytes_max > LARGE_BYTES:
                    raise _FramingError(too_long_error(bytes_max))
                bytes_max = self._allow_long(slots)
            with trio.CancelScope(deadline=deadline) as timeout:
                if not await self._receive():
                    return None
            if timeout.cancelled_caught:
                raise _FramingError(timeout_error())
        line = bytes(self.buffer[:end])
        del self.buffer[: end + 1]
        if len(self.buffer) <= LARGE_BYTES:
            self._reader.unpark()
        return line

    def _allow_long(self, slots: ExitStack) -> int:
        prefix = _OPERATION_PREFIX.match(self.buffer)
        try:
            operation = operation_of(prefix[1].decode() if prefix else None)
            if operation.bytes_max <= LARGE_BYTES:
                raise too_long_error(LARGE_BYTES)
            slots.enter_context(self.calls.slot(operation))
        except MeshError as error:
            raise _FramingError(error) from None
        return operation.bytes_max

    async def _receive(self) -> bool:
        """Wait for more bytes in the buffer; return False at end of input."""
        size = len(self.buffer)
        if not self._has_hung_up:
            self._reader.unpark()
            await self._receiver.park()
        return len(self.buffer) > size
