"""
The relay itself. Anyone may connect to it, so everything that a client can use up has a limit.

A stranger gets one request, within a few seconds and kilobytes. Beyond that it needs the token.
Bytes are forwarded one read at a time, so a slow receiver slows its sender and fills no queue.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from math import inf
from typing import Final

import h11
import trio
from wsproto import ConnectionType, WSConnection, events
from wsproto.utilities import ProtocolError

from crdt.classes import define, field, frozen
from mesh.transport import tcp
from mesh.transport.relay import protocol
from mesh.transport.relay.protocol import Refusal
from mesh.transport.relay.websocket import WebSocket

_READ_BYTES: Final = 4096
_BROKEN: Final = (trio.BrokenResourceError, trio.ClosedResourceError, h11.ProtocolError)
_RESPONSES: Final = {
    Refusal.TOKEN: (HTTPStatus.FORBIDDEN, "This is a mesh relay. Pass its URL to --relay."),
    Refusal.PROOF: (HTTPStatus.FORBIDDEN, "The node's signature is invalid."),
    Refusal.UPGRADE: (HTTPStatus.UPGRADE_REQUIRED, "The request does not open a WebSocket."),
    Refusal.ABSENT: (HTTPStatus.NOT_FOUND, "That node is not connected."),
    Refusal.BUSY: (HTTPStatus.SERVICE_UNAVAILABLE, "That node has too many callers."),
    Refusal.FULL: (HTTPStatus.SERVICE_UNAVAILABLE, "The relay is full."),
}


@frozen
class Limits:
    """A relay's limits. The numbers are estimates, for a process with 4,096 descriptors."""

    #: Connections that have shown the token. A member uses one, and a link two.
    sockets_max: int = 3_500
    #: Waiting nodes.
    rooms_max: int = 1_024
    #: Callers in the queue of one room.
    callers_max: int = 64
    #: Connections whose request has not arrived; the oldest makes room. One address may have half,
    #: because a front end or a NAT stands for many clients.
    requests_max: int = 512
    request_bytes_max: int = 16 * 1024
    request_s_max: float = 10.0
    #: A node pings its idle socket every 5 s, and its links every 2 s.
    idle_s_max: float = 45.0


class _Refused(Exception):
    def __init__(self, refusal: Refusal) -> None:
        self.refusal = refusal


@define(eq=False)
class _End:
    """One open WebSocket, and the one that it is joined to."""

    socket: WebSocket
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    other: _End | None = None

    @property
    def heard_s(self) -> float:
        return max(end.socket.heard_s for end in (self, self.other) if end is not None)


@define(eq=False)
class _Room:
    """Where a node waits. It stays for a while after a call, since the node is about to return."""

    idle: _End | None = None
    filled: trio.Event = field(factory=trio.Event)
    #: Until when the node is expected, on trio's clock.
    expected_s: float = -inf
    turn: trio.StrictFIFOLock = field(factory=trio.StrictFIFOLock)
    callers: int = 0

    @property
    def is_deserted(self) -> bool:
        return self.idle is None and trio.current_time() >= self.expected_s

    def expect_node(self) -> None:
        self.expected_s = trio.current_time() + protocol.CALL_S_MAX


@define(eq=False)
class Relay:
    """Joins callers to waiting nodes. *on_bug* is told of an error that ended one connection."""

    token: str = field(repr=False)
    on_bug: Callable[[Exception], None]
    limits: Limits = Limits()
    rooms: dict[str, _Room] = field(factory=dict)
    sockets: int = 0
    _ends: set[_End] = field(factory=set)
    _gate: tcp.HandshakeGate = field(init=False)

    def __attrs_post_init__(self) -> None:
        total = self.limits.requests_max
        self._gate = tcp.HandshakeGate(total, total // 2, total // 2)

    async def serve(self, listeners: Sequence[trio.SocketListener]) -> None:
        """Serve until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._sweep)
            await tcp.serve(listeners, self._accept, nursery)

    async def _sweep(self) -> None:
        while True:
            await trio.sleep(self.limits.idle_s_max / 8)
            silent_since_s = trio.current_time() - self.limits.idle_s_max
            for end in self._ends:
                if end.heard_s < silent_since_s:
                    end.scope.cancel()
            self.rooms = {name: room for name, room in self.rooms.items() if not room.is_deserted}

    async def _accept(self, stream: trio.SocketStream) -> None:
        tcp.tune(stream)
        await self.handle(stream, tcp.peer_address(stream)[0])

    async def handle(self, stream: trio.abc.Stream, host: str) -> None:
        """Serve one connection from *host* until it ends."""
        try:
            request = None
            with self._gate.enter(host), trio.move_on_after(self.limits.request_s_max):
                request = await self._read_request(stream)
            if request is not None:
                await self._answer(stream, request)
        except _BROKEN:
            pass
        except Exception as error:  # noqa: BLE001 - even a bug ends only this connection
            self.on_bug(error)
        finally:
            await trio.aclose_forcefully(stream)

    async def _read_request(self, stream: trio.abc.Stream) -> h11.Request | None:
        http = h11.Connection(h11.SERVER, self.limits.request_bytes_max)
        try:
            while (event := http.next_event()) is h11.NEED_DATA:
                http.receive_data(bytes(await stream.receive_some(_READ_BYTES)))
        except h11.RemoteProtocolError as error:
            # A client that speaks TLS learns from this that the relay does not.
            await _respond(stream, HTTPStatus(error.error_status_hint), "That is not HTTP.")
            return None
        return event if isinstance(event, h11.Request) else None

    async def _answer(self, stream: trio.abc.Stream, request: h11.Request) -> None:
        # A front end may or may not remove the path at which it serves the relay.
        name = request.target.partition(b"?")[0].rpartition(b"/")[2].decode(errors="replace")
        has_body = request.method != b"HEAD"
        if name == protocol.HEALTH:
            await _respond(stream, HTTPStatus.OK, "ok", has_body=has_body)
            return
        try:
            await self._open(stream, request, name)
        except _Refused as refused:
            status, text = _RESPONSES[refused.refusal]
            await _respond(stream, status, text, refused.refusal, has_body=has_body)

    async def _open(self, stream: trio.abc.Stream, request: h11.Request, name: str) -> None:
        headers = dict(request.headers)
        if not hmac.compare_digest(headers.get(protocol.TOKEN_HEADER, b""), self.token.encode()):
            raise _Refused(Refusal.TOKEN)
        if self.sockets >= self.limits.sockets_max:
            raise _Refused(Refusal.FULL)
        connection = WSConnection(ConnectionType.SERVER)
        try:
            connection.initiate_upgrade_connection([*request.headers], b"/")
            acceptance = connection.send(events.AcceptConnection())
        except ProtocolError, h11.ProtocolError, UnicodeError:
            raise _Refused(Refusal.UPGRADE) from None
        # Drop the request, which is the connection's first event.
        list(connection.events())
        end = _End(WebSocket(stream, connection))
        self.sockets += 1
        self._ends.add(end)
        try:
            with end.scope:
                if name == protocol.WAIT:
                    room = self._room_for(headers.get(protocol.PROOF_HEADER, b""))
                    await stream.send_all(acceptance)
                    await _wait(room, end)
                else:
                    end.other = called = await self._take_idle(name)
                    await stream.send_all(acceptance)
                    called.other = end
                    await called.socket.send_all(protocol.CALLED)
                    await _forward(end)
        finally:
            self.sockets -= 1
            self._ends.remove(end)
            if end.other is not None:
                end.other.scope.cancel()

    def _room_for(self, proof: bytes) -> _Room:
        name = protocol.proven_room(proof, self.token)
        if name is None:
            raise _Refused(Refusal.PROOF)
        if name not in self.rooms and len(self.rooms) >= self.limits.rooms_max:
            raise _Refused(Refusal.FULL)
        room = self.rooms.setdefault(name, _Room())
        room.expect_node()
        return room

    async def _take_idle(self, name: str) -> _End:
        room = self.rooms.get(name)
        if room is None or room.is_deserted:
            raise _Refused(Refusal.ABSENT)
        if room.callers >= self.limits.callers_max:
            raise _Refused(Refusal.BUSY)
        room.callers += 1
        try:
            with trio.move_on_after(protocol.CALL_S_MAX):
                async with room.turn:
                    while room.idle is None:
                        room.filled = trio.Event()
                        await room.filled.wait()
                    idle, room.idle = room.idle, None
                    room.expect_node()
                    return idle
        finally:
            room.callers -= 1
        is_gone = trio.current_time() >= room.expected_s
        raise _Refused(Refusal.ABSENT if is_gone else Refusal.BUSY)


async def _wait(room: _Room, end: _End) -> None:
    # A node that has changed networks leaves a dead socket behind.
    if room.idle is not None:
        room.idle.scope.cancel()
    room.idle = end
    room.filled.set()
    try:
        await _forward(end)
    finally:
        if room.idle is end:
            room.idle = None
            room.expected_s = -inf


async def _forward(end: _End) -> None:
    while (data := await end.socket.receive_some()) and end.other is not None:
        await end.other.socket.send_all(data)


async def _respond(
    stream: trio.abc.Stream,
    status: HTTPStatus,
    text: str,
    refusal: Refusal | None = None,
    *,
    has_body: bool = True,
) -> None:
    lines = [
        f"HTTP/1.1 {status.value} {status.phrase}",
        *([f"{protocol.REFUSAL_HEADER.decode()}: {refusal}"] if refusal else ()),
        "content-type: text/plain",
        f"content-length: {len(text) + 1}",
        "cache-control: no-store",
        "connection: close",
    ]
    with suppress(*_BROKEN):
        await stream.send_all("\r\n".join([*lines, "", f"{text}\n" if has_body else ""]).encode())
