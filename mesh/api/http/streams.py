"""Streaming HTTP responses that are produced by a running task."""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable, Mapping

import trio
from starlette.responses import StreamingResponse
from starlette.types import Send


class Streamed(StreamingResponse):
    """
    An HTTP response that streams *parts* while the task *run* produces them.

    The task is cancelled when the client disconnects.
    """

    def __init__(
        self,
        parts: AsyncIterable[bytes],
        run: Callable[[], Awaitable[None]],
        media_type: str,
        headers: Mapping[str, str],
    ) -> None:
        super().__init__(parts, media_type=media_type, headers=headers)
        self._run = run

    async def stream_response(self, send: Send) -> None:
        # Run it outside the iterator: a disconnect abandons the iterator at a `yield`, which would
        # leave its tasks to the garbage collector.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run)
            await super().stream_response(send)
            nursery.cancel_scope.cancel()
