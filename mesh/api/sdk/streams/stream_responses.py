"""`m.stream_response`: a task's stream, as the response of a program's own web application."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from typing import Any, Self

from starlette.responses import StreamingResponse
from starlette.types import Receive, Scope, Send

from mesh.api.sdk.link import Link
from mesh.api.sdk.streaming import Batches
from mesh.api.sdk.streams.stream_events import END, EVENT_STREAM_TYPE, UNBUFFERED, encode_batch
from mesh.core.errors import MeshError
from mesh.operations.envelope import dump, status_of

WsgiApplication = Callable[[dict[str, Any], Callable[..., object]], Iterable[bytes]]


class _Body:
    """The bytes *first*, and then the events of the further *batches*, if there are any."""

    def __init__(self, first: bytes, batches: Batches | None = None) -> None:
        self._first = first
        self._batches = batches

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if not (part := await self.read()):
            raise StopAsyncIteration
        return part

    async def read(self) -> bytes:
        """Return the next part; none at the end."""
        if self._first or self._batches is None:
            part = self._first
            self._first = b""
            return part
        try:
            batch = await self._batches.next()
        except MeshError:
            # Without the last event, a browser comes back, and then gets the error's status.
            self.close()
            return b""
        if batch["over"]:
            self.close()
        return encode_batch(batch)

    def close(self) -> None:
        if self._batches is not None:
            self._batches.drop()
            self._batches = None


class StreamResponse(StreamingResponse):
    """A response of Starlette that frees its connection to the node however it ends."""

    def __init__(self, events: _Body, status: int = 200, kind: str = EVENT_STREAM_TYPE) -> None:
        super().__init__(events, status, UNBUFFERED, kind)
        self._events = events

    @classmethod
    async def open(
        cls, link: Link, arguments: dict[str, Any], follow: Callable[[dict[str, Any]], Batches]
    ) -> Self:
        """Read the first batch of `task_output`, so that an error can still set the status."""
        if arguments["after"] == END:
            return cls(_Body(b""), HTTPStatus.NO_CONTENT)
        link.require_node("m.stream_response")
        try:
            batch = await link.ask("task_output", **arguments)
        except MeshError as error:
            # The error's text may name other items, which the reader is not to see.
            body = _Body(dump({"error": {"code": error.code}}))
            return cls(body, status_of(error), "application/json")
        rest = None if batch["over"] else follow({**arguments, "after": batch["cursor"]})
        return cls(_Body(encode_batch(batch), rest))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        finally:
            self._events.close()

    def for_wsgi(self, call: Callable[[Any], bytes]) -> WsgiApplication:
        """Return this response for WSGI. *call* runs a coroutine function in the session's loop."""

        def parts() -> Iterator[bytes]:
            try:
                while part := call(self._events.read):
                    yield part
            finally:
                self._events.close()

        def respond(_environ: dict[str, Any], start: Callable[..., object]) -> Iterable[bytes]:
            status = HTTPStatus(self.status_code)
            start(f"{status.value} {status.phrase}", self.headers.items())
            return parts()

        return respond
