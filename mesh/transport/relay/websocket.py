"""An open WebSocket as a stream of bytes. wsproto does the framing."""

from __future__ import annotations

from typing import Final

import trio
from wsproto import WSConnection, events
from wsproto.utilities import ProtocolError

#: The largest message that is sent or accepted. Nothing larger is ever held in memory.
MESSAGE_BYTES_MAX: Final = 64 * 1024


class WebSocket(trio.abc.Stream):
    """
    Carries bytes in binary messages, and answers pings. Anything else ends the stream.

    Attributes:
        heard_s: When bytes last arrived, on trio's clock.
    """

    def __init__(self, stream: trio.abc.Stream, connection: WSConnection) -> None:
        self._stream = stream
        self._connection = connection
        self._sending = trio.StrictFIFOLock()
        self._unread = bytearray()
        self._message_bytes = 0
        self._has_ended = False
        self.heard_s = trio.current_time()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        # Frames may have arrived together with the handshake.
        await self._take_frames()
        if self._unread or self._has_ended:
            await trio.lowlevel.checkpoint()
        while not (self._unread or self._has_ended):
            data = await self._stream.receive_some(MESSAGE_BYTES_MAX)
            self.heard_s, self._has_ended = trio.current_time(), not data
            self._connection.receive_data(bytes(data))
            await self._take_frames()
        data = self._unread[: max_bytes or MESSAGE_BYTES_MAX]
        del self._unread[: len(data)]
        return bytes(data)

    async def _take_frames(self) -> None:
        ping = None
        for event in () if self._has_ended else self._connection.events():
            if isinstance(event, events.BytesMessage):
                self._message_bytes += len(event.data)
                self._has_ended = self._message_bytes > MESSAGE_BYTES_MAX
                self._unread += b"" if self._has_ended else event.data
                if event.message_finished:
                    self._message_bytes = 0
            elif isinstance(event, events.Ping):
                ping = event
            elif not isinstance(event, events.Pong):
                self._has_ended = True
            if self._has_ended:
                return
        # RFC 6455 §5.5.3 allows answering only the latest.
        if ping is not None:
            await self._send(ping.response())

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        for start in range(0, len(data), MESSAGE_BYTES_MAX):
            await self._send(events.BytesMessage(bytes(data[start : start + MESSAGE_BYTES_MAX])))

    async def ping(self) -> None:
        await self._send(events.Ping())

    async def _send(self, event: events.Event) -> None:
        try:
            # A relay sends hundreds of small messages a second, and each yield costs it.
            self._sending.acquire_nowait()
        except trio.WouldBlock:
            await self._sending.acquire()
        try:
            await self._stream.send_all(self._connection.send(event))
        except ProtocolError:
            raise trio.BrokenResourceError("the WebSocket is closed") from None
        finally:
            self._sending.release()

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await trio.aclose_forcefully(self._stream)
