"""Fuzz targets for `mesh relay`: its URLs, and whatever a client sends it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import trio
import trio.testing
from wsproto import ConnectionType, events
from wsproto.connection import Connection

from capability.keys import SeedSigner
from mesh.core.relays import relay_url, without_tokens
from mesh.gossip.limits import HOST_BYTES_MAX
from mesh.transport.relay import protocol
from mesh.transport.relay.server import Relay
from tests.fuzz.target import KIB, InvariantError, Target

_TOKEN: Final = "t0kent0ken"
_NODE: Final = SeedSigner(b"k" * 32)
_ROOM: Final = protocol.room_of(_NODE.public)
#: Separates the connections of an input, and the pieces in which each one's bytes arrive.
_NEXT, _PAUSE = b"\xfe\xfe", b"\xfd\xfd"


def _url(data: bytes) -> None:
    url = relay_url(data.decode(errors="replace"))
    if url is None:
        return
    text = url.whole if url.token else str(url)
    if relay_url(text) != url or without_tokens(text) != str(url):
        raise InvariantError(f"{text!r} does not survive as text")
    if not text.isascii() or len(f"{text}/{_ROOM}") > HOST_BYTES_MAX or set(text) & set(" \r\n"):
        raise InvariantError(f"{text!r} does not fit into a request or an address")


def _url_seeds() -> Iterator[bytes]:
    yield b"http://203.0.113.1:443/wnrelay" + _TOKEN.encode()
    yield b"HTTPS://Relay.example.org:443/a/b"
    yield b"https://[2001:db8::1]:8/x/wnrelay" + b"a" * 64


async def _serve(data: bytes) -> None:
    bugs: list[Exception] = []
    relay, clients = Relay(_TOKEN, bugs.append), []
    async with trio.open_nursery() as nursery:
        for sent in data.split(_NEXT)[:4]:
            client, server = trio.testing.memory_stream_pair()
            clients.append(client)
            nursery.start_soon(relay.handle, server, "192.0.2.1")
            for piece in sent.split(_PAUSE)[:8]:
                # The relay may have closed the connection.
                with suppress(trio.BrokenResourceError):
                    await client.send_all(piece)
                await trio.testing.wait_all_tasks_blocked()
            if relay.sockets and _TOKEN.encode() not in data.replace(_PAUSE, b""):
                bugs.append(InvariantError("a socket without the token"))
        for client in clients:
            await client.aclose()
    if bugs or relay.sockets or any(room.idle or room.callers for room in relay.rooms.values()):
        raise InvariantError(f"the relay has failed, or keeps what is closed: {bugs!r}")


def _requests(data: bytes) -> None:
    trio.run(_serve, data, clock=trio.testing.MockClock(autojump_threshold=0))


def _request_seeds() -> Iterator[bytes]:
    head = (
        b"GET /%s HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: upgrade\r\n"
        b"Sec-WebSocket-Key: a2V5a2V5a2V5a2V5a2V5aw==\r\nSec-WebSocket-Version: 13\r\n"
        b"Mesh-Relay-Token: " + _TOKEN.encode() + b"\r\n%s\r\n" + _PAUSE
    )
    waiting = head % (b"wait", b"Mesh-Relay-Proof: %s\r\n" % protocol.proof_of(_NODE, _TOKEN))
    calling, frames = head % (_ROOM.encode(), b""), Connection(ConnectionType.CLIENT)
    yield b"GET /health HTTP/1.0\r\n\r\n"
    yield calling
    for event in (events.Ping(b"p"), events.BytesMessage(b"data"), events.CloseConnection(1000)):
        frame = frames.send(event)
        yield waiting + frame
        yield waiting + _NEXT + calling + frame + _NEXT + calling + _NEXT + waiting


TARGETS: Final = (
    Target("relay_url", _url, _url_seeds, size_max=300, is_packed=False),
    Target(
        "relay", _requests, _request_seeds, size_max=4 * KIB, memory=(2 << 20, 200), is_packed=False
    ),
)
