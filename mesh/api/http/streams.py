"""Answers over HTTP that go on while something runs."""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable, Mapping

import trio
from starlette.responses import StreamingResponse
from starlette.types import Send


class Streamed(StreamingResponse):
    """What *run* tells, as long as somebody reads it."""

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
        # Not within the iterator: who hangs up leaves that at a `yield`, and what it runs to the
        # garbage collector.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run)
            await super().stream_response(send)
            nursery.cancel_scope.cancel()
