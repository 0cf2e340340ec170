"""A node's side of a `mesh relay`: waiting there for callers, and calling others."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import h11
import trio
from wsproto import ConnectionType, WSConnection, events
from wsproto.utilities import ProtocolError

from capability.ids import NodeKey
from capability.keys import Signer
from crdt.classes import define, field
from mesh.core.addresses import CONNECTING
from mesh.core.backoff import Backoff
from mesh.core.inputs import Address
from mesh.core.relays import RelayUrl
from mesh.core.status_texts import NOT_AT_RELAY
from mesh.transport import tcp
from mesh.transport.pauses import PAUSE_S_MAX, Pauses
from mesh.transport.proxy import ANSWER_S_MAX, proxy_for, start_tls
from mesh.transport.relay import protocol
from mesh.transport.relay.protocol import Refusal
from mesh.transport.relay.websocket import WebSocket
from mesh.transport.tcp import DialError, Obstacle

#: The idle socket is pinged this often, and replaced if the answer takes as long again. That also
#: keeps it open in front ends and NATs, which drop a silent one after 30 to 60 s.
PING_S: Final = 5.0
#: The pause before the idle socket is opened again doubles between these, with jitter.
RETRY_S_MIN: Final = 0.5
RETRY_S_MAX: Final = 5.0
_READ_BYTES: Final = 4096
_CAUSES: Final = {
    Refusal.TOKEN: (
        "the relay refused the token",
        "name the URL that `mesh relay` prints as its first line, with --relay or relay=",
    ),
    Refusal.PROOF: ("the relay refused this node's signature", "upgrade the older of the two"),
    Refusal.UPGRADE: (
        "the request reached the relay without its WebSocket headers",
        (
            "have its front end pass on Upgrade and Connection in HTTP/1.1; behind a proxy that "
            "inspects requests, use https://"
        ),
    ),
    Refusal.ABSENT: (
        NOT_AT_RELAY,
        "start a member: mesh up, with --relay URL if it does not use this relay yet",
    ),
    Refusal.BUSY: ("that member has too many callers at the relay", "wait"),
    Refusal.FULL: ("the relay is full", "run a second relay, and name both"),
}


@define(eq=False)
class RelayClient:
    """The connections to one relay that the user or the ticket has named."""

    url: RelayUrl
    #: Why this node is not waiting there; empty if it is.
    problem: str = CONNECTING
    remedy: str = ""
    #: Whether the remedy changes the node's environment.
    needs_restart: bool = False
    #: Called after each change of `problem`.
    on_change: Callable[[], None] = lambda: None
    pauses: Pauses = field(factory=Pauses)

    def address_of(self, node: NodeKey) -> Address:
        return f"{self.url}/{protocol.room_of(node)}", self.url.port

    async def dial(self, room: str) -> WebSocket:
        """Connect to the node that waits in *room*. Raises DialError."""
        if not (room.isascii() and room.isalnum()) or room == protocol.WAIT:
            raise DialError("not a valid address on a relay")
        with self.pauses.attempt((room, 0)):
            return await self._open(room)

    async def wait_for_callers(self, signer: Signer, accept: Callable[[WebSocket], None]) -> None:
        """Keep one idle socket at the relay until cancelled, and pass each called one on."""
        proof = protocol.proof_of(signer, self.url.token)
        backoff = Backoff()
        while True:
            began_s = trio.current_time()
            is_refused = False
            try:
                accept(await self._next_caller(proof))
            except DialError as error:
                is_refused = isinstance(error, Obstacle) and error.is_refusal
                self._report(error)
            except Exception as error:  # noqa: BLE001 - nothing that a relay does may end the node
                self._report(DialError(f"{type(error).__name__}: {error}"))
            else:
                continue
            if trio.current_time() - began_s > PAUSE_S_MAX:
                backoff.reset()
            pause_s = backoff.pause(trio.current_time(), RETRY_S_MIN, RETRY_S_MAX)
            jitter = random.uniform(0.75, 1.25)  # noqa: S311
            await trio.sleep(jitter * (PAUSE_S_MAX if is_refused else pause_s))

    async def _next_caller(self, proof: bytes) -> WebSocket:
        socket = await self._open(protocol.WAIT, (protocol.PROOF_HEADER, proof))
        try:
            self._report(None)
            await _until_called(socket)
        except BaseException:
            await trio.aclose_forcefully(socket)
            raise
        return socket

    def _report(self, error: DialError | None) -> None:
        problem = "" if error is None else str(error)
        if problem == self.problem:
            return
        obstacle = error if isinstance(error, Obstacle) else self._unreachable(problem)
        self.problem, self.remedy = problem, obstacle.remedy if problem else ""
        self.needs_restart = obstacle.needs_restart
        if not problem:
            # An absent member may have come back meanwhile, and has not found this node.
            self.pauses.clear()
        self.on_change()

    def _unreachable(self, cause: str) -> Obstacle:
        return Obstacle(
            cause,
            f"check that `mesh relay` runs there, and that `curl {self.url}/{protocol.HEALTH}` "
            "prints ok; on a network with a proxy, the node needs HTTPS_PROXY when it starts",
        )

    async def _open(self, name: str, *headers: tuple[bytes, bytes]) -> WebSocket:
        url = self.url
        target = url.host.strip("[]"), url.port
        proxy = proxy_for(target)
        stream = await (tcp.dial(target) if proxy is None else proxy.dial(target))
        try:
            if url.scheme == "https":
                stream = await start_tls(stream, target[0])
            token = protocol.TOKEN_HEADER, url.token.encode()
            request = events.Request(url.authority, f"{url.path}/{name}", [], [token, *headers])
            return await self._upgrade(stream, request)
        except BaseException:
            await trio.aclose_forcefully(stream)
            raise

    async def _upgrade(self, stream: trio.abc.Stream, request: events.Request) -> WebSocket:
        connection = WSConnection(ConnectionType.CLIENT)
        try:
            with trio.fail_after(ANSWER_S_MAX):
                await stream.send_all(connection.send(request))
                while (answer := next(connection.events(), None)) is None:
                    if not (data := await stream.receive_some(_READ_BYTES)):
                        raise self._unreachable("the connection was closed without an answer")
                    connection.receive_data(bytes(data))
        except trio.TooSlowError:
            raise self._unreachable(f"no answer within {ANSWER_S_MAX:g} s") from None
        except trio.BrokenResourceError as error:
            raise self._unreachable(tcp.describe(error)) from None
        except ProtocolError, h11.ProtocolError, UnicodeError:
            raise self._unreachable("the answer is not that of a relay") from None
        if not isinstance(answer, events.RejectConnection):
            return WebSocket(stream, connection)
        code = dict(answer.headers).get(protocol.REFUSAL_HEADER, b"").decode(errors="replace")
        if code not in _CAUSES:
            raise self._unreachable(f"another server answered, with HTTP {answer.status_code}")
        obstacle = Obstacle(*_CAUSES[Refusal(code)], is_refusal=code == Refusal.TOKEN)
        obstacle.is_absent = code == Refusal.ABSENT
        raise obstacle


async def _until_called(socket: WebSocket) -> None:
    """Wait for the relay's signal, and ping it meanwhile. Raises DialError."""
    pinged_s = socket.heard_s
    with suppress(trio.BrokenResourceError):
        while True:
            with trio.move_on_after(PING_S):
                if await socket.receive_some(len(protocol.CALLED)) == protocol.CALLED:
                    return
                break
            if socket.heard_s < pinged_s:
                raise DialError(f"no answer to a ping within {PING_S:g} s")
            pinged_s = trio.current_time()
            await socket.ping()
    raise DialError("the connection was closed")
