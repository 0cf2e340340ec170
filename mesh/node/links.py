"""
The link table, which accepts and dials connections and executes the engine's link effects.

A failure before a link opens produces a rate-limited log line, and a `DialFailed` if this node
dialled. Each `LinkOpened` is followed by exactly one `LinkClosed`.
"""

from __future__ import annotations

import contextlib
import itertools
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import trio
from attrs import Factory

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.channel import Channel, OtherNode, OwnNode
from mesh.core.effects import Log
from mesh.core.inputs import Address, DialFailed, LinkClosed, LinkOpened
from mesh.core.limits import HEARTBEAT_MS, LINKS_MAX
from mesh.engine.status import LINK_NAME_BYTES
from mesh.node.handshake import (
    HANDSHAKE_MESSAGE_S_MAX,
    Authenticated,
    ChannelKeys,
    greet,
    run_handshake,
)
from mesh.node.link import CLOSE_S_MAX, Link, Put
from mesh.transport.rate_limit import HandshakeRateLimiter
from mesh.transport.routes import DIAL_ERRORS, DIRECT, TCP_ONLY, Routes
from mesh.transport.tcp import (
    DialError,
    HandshakeGate,
    own_host,
    peer_address,
    serve,
    text_of,
    tune,
)

#: Maximum number of open links. It exceeds the limit for members because anyone can authenticate
#: with some key, and the engine needs a message to recognize a non-member.
OPEN_LINKS_MAX: Final = 2 * LINKS_MAX
#: Maximum concurrent dials. The engine redials, so refusing one only delays it.
DIALS_MAX: Final = 64
#: Maximum concurrent graceful refusals, each of which holds a file descriptor for up to
#: `CLOSE_S_MAX`. Further connections are dropped without a reason. An estimate.
REFUSALS_AT_ONCE_MAX: Final = 16


@define(eq=False)
class Keepalive:
    """
    One shared timer that pings all peer connections and closes the unresponsive ones.

    They are sent from here rather than from the engine, so that a slow disk does not make peers
    consider this node dead.
    """

    links: Mapping[int, Link]
    _opened: trio.Event = field(factory=trio.Event)

    def opened(self) -> None:
        """Wake the keepalive timer, so that it includes a newly opened peer connection."""
        self._opened.set()

    async def run(self) -> None:
        """Ping peer connections when due and close the unresponsive ones, until cancelled."""
        while True:
            self._opened = trio.Event()
            now_s = trio.current_time()
            due_s = min(
                (link.check_liveness(now_s) for link in [*self.links.values()]), default=math.inf
            )
            with trio.move_on_at(due_s):
                await self._opened.wait()
            now_s = trio.current_time()
            if now_s - due_s > HEARTBEAT_MS / 1000:
                # This process was suspended; the peers' data may still be unread in the sockets.
                for link in self.links.values():
                    link.received_s = now_s


@define(eq=False)
class Links:
    """
    A node's peer connections: accepts and dials them, and sends and closes by connection id.

    Ids are never reused within a process. `is_paused` blocks new connections while the node's state
    is reloaded, and `is_offline` prevents dialling for a node that must not use the network.
    """

    keys: ChannelKeys
    put: Put
    log: Callable[[Log], None]
    gate: HandshakeGate = field(factory=HandshakeGate)
    rate_limiter: HandshakeRateLimiter = field(
        factory=lambda: HandshakeRateLimiter(trio.current_time)
    )
    is_paused: bool = False
    is_offline: bool = False
    #: Given a connection's local host, returns this node's current addresses, which can change
    #: while it runs. None means those from startup.
    listening: Callable[[str], tuple[Address, ...] | None] = lambda _: None
    routes: Routes = TCP_ONLY
    #: Is offered each authenticated caller first, and returns whether it has served that caller.
    divert: Callable[[trio.abc.Stream, Channel, Authenticated], Awaitable[bool]] | None = None
    #: Set when a connection opens through a tunnel.
    tunnel_opened: trio.Event = field(factory=trio.Event)
    _numbers: Iterator[int] = field(factory=lambda: itertools.count(1))
    _next_number: int = 1
    _open: dict[int, Link] = field(factory=dict)
    keepalive: Keepalive = field(
        default=Factory(lambda self: Keepalive(self._open), takes_self=True)
    )
    #: Links with messages queued since the last `flush`.
    _waiting: dict[int, Link] = field(factory=dict)
    _connecting: set[trio.CancelScope] = field(factory=set)
    _dials: int = 0
    _refusals: int = 0
    _emptied: trio.Event = field(factory=trio.Event)
    _nursery: trio.Nursery | None = None

    @property
    def open(self) -> dict[int, Link]:
        """The open peer connections, by connection id."""
        return self._open

    @property
    def next_number(self) -> int:
        """The id that the next peer connection will get; all earlier connections have lower ids."""
        return self._next_number

    async def run(
        self,
        listeners: Sequence[trio.SocketListener],
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept peer connections on *listeners* until cancelled, and then close the listeners."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.keepalive.run)
            task_status.started()
            if listeners:
                await serve(listeners, self._accept, nursery)
            else:
                await trio.sleep_forever()

    def connect(self, address: Address, node: NodeKey | None) -> None:
        """Dial a peer in the background; the outcome is queued as `LinkOpened` or `DialFailed`."""
        assert self._nursery is not None, "links are not running"
        # A node that is stopping may finish one more batch after its links have ended.
        with contextlib.suppress(RuntimeError):
            self._nursery.start_soon(self._dial, address, node)

    def try_also(
        self, addresses: Sequence[Address], node: NodeKey, *, routes: Routes | None = None
    ) -> None:
        """Dial *addresses* in turn in the background, and report only a connection that opens."""

        async def dial() -> None:
            for address in addresses:
                opened = None
                # As in `_dial`, nothing that a dialled address does may end the node.
                with contextlib.suppress(Exception):
                    opened = await self._try_dial(address, node, routes or self.routes)
                if opened is not None:
                    await self._serve(*opened, outbound=True, address=address)
                    return

        assert self._nursery is not None, "links are not running"
        self._nursery.start_soon(dial)

    def peer_routes(self) -> dict[NodeKey, str]:
        """Return the route of each peer's newest connection."""
        return {link.peer: link.route for link in self._open.values()}

    def send(self, number: int, data: bytes) -> bool:
        """
        Queue a message on peer connection *number*; it is written at the next call of `flush`.

        Returns:
            False if the connection's send queue is full or it is closing. A message for a
                connection that is already gone is discarded, and True is returned.
        """
        link = self._open.get(number)
        if link is None:
            return True
        self._waiting[number] = link
        return link.send(data)

    def flush(self) -> None:
        """Write the queued messages to the peers' sockets, with one write per connection."""
        while self._waiting:
            self._waiting.popitem()[1].flush()

    def disconnect(self, number: int, reason: str) -> None:
        """Close peer connection *number*, if it is still open, and send the peer the reason."""
        link = self._open.get(number)
        if link is not None:
            link.close(reason)

    def reset(self, reason: str) -> None:
        """Close all peer connections and cancel pending handshakes; new ones remain allowed."""
        for scope in list(self._connecting):
            scope.cancel()
        for link in list(self._open.values()):
            link.close(reason)

    async def close_all(self, reason: str) -> None:
        """Close all peer connections for shutdown, refuse new ones, and wait briefly for them."""
        self.is_paused = True
        self.reset(reason)
        self._emptied = trio.Event()
        if self._open:
            with trio.move_on_after(CLOSE_S_MAX + 0.5):
                await self._emptied.wait()

    async def _accept(self, stream: trio.SocketStream) -> None:
        tune(stream)
        address = peer_address(stream)
        await self.serve_stream(stream, address)

    async def serve_stream(
        self, stream: trio.abc.Stream, address: Address, route: str = DIRECT
    ) -> None:
        """Authenticate an incoming peer connection, and then serve it until it ends."""
        if not self.rate_limiter.admits(address[0]):
            self._warn("link.refused", address, "too many connection attempts in a short time")
            await trio.aclose_forcefully(stream)
            return
        channel = self.keys.channel(outbound=False)
        ready: Authenticated | None = None
        with self.gate.enter(address[0]) as scope:
            self._connecting.add(scope)
            try:
                if self.is_paused:
                    raise DialError("this node accepts no connections while it restarts or stops")  # noqa: TRY301
                ready = await run_handshake(
                    stream,
                    channel,
                    self.keys,
                    expected=None,
                    message_s_max=HANDSHAKE_MESSAGE_S_MAX,
                )
            except DIAL_ERRORS as error:
                self._warn("link.refused", address, str(error) or type(error).__name__)
            except Exception as error:  # noqa: BLE001 - a stranger's connection cannot end the node
                self._warn("link.failed", address, f"{type(error).__name__}: {error}")
            finally:
                self._connecting.discard(scope)
                if ready is None:
                    await trio.aclose_forcefully(stream)
        if ready is not None and not (self.divert and await self.divert(stream, channel, ready)):
            await self._serve(stream, channel, ready, route, outbound=False, address=address)

    async def _dial(self, address: Address, node: NodeKey | None) -> None:
        with trio.CancelScope() as scope:
            self._connecting.add(scope)
            self._dials += 1
            try:
                opened = await self._try_dial(address, node, self.routes)
            except DIAL_ERRORS as error:
                reason = str(error) or type(error).__name__
                is_other = isinstance(error, OtherNode)
                is_own = isinstance(error, OwnNode)
                is_absent = isinstance(error, DialError) and error.is_absent
                await self.put(DialFailed(address, reason, is_other, is_own, is_absent))
                return
            except Exception as error:  # noqa: BLE001 - see `serve_stream`
                reason = f"{type(error).__name__}: {error}"
                self._warn("link.failed", address, reason)
                await self.put(DialFailed(address, reason))
                return
            finally:
                self._dials -= 1
                self._connecting.discard(scope)
        if not scope.cancelled_caught:
            await self._serve(*opened, outbound=True, address=address)

    async def _try_dial(
        self, address: Address, node: NodeKey | None, routes: Routes
    ) -> tuple[trio.abc.Stream, Channel, Authenticated, str]:
        if self.is_offline or self.is_paused or self._dials > DIALS_MAX:
            raise DialError(
                "cannot dial: this node is offline, restarting or stopping, or has too many "
                "connection attempts in progress"
            )
        stream, (channel, ready), route = await routes.connect(
            address, partial(greet, self.keys, node)
        )
        return stream, channel, ready, route

    async def _serve(
        self,
        stream: trio.abc.Stream,
        channel: Channel,
        ready: Authenticated,
        route: str = DIRECT,
        *,
        outbound: bool,
        address: Address,
    ) -> None:
        number = next(self._numbers)
        self._next_number = number + 1
        link = Link(number, ready.peer, stream, channel, self.put, outbound, route)
        if len(self._open) >= OPEN_LINKS_MAX:
            self._close_idle_link()
        if len(self._open) >= OPEN_LINKS_MAX or self.is_paused:
            self._warn(
                "link.refused", address, f"the limit of {len(self._open)} connections is reached"
            )
            await self._refuse(stream, link)
            return
        self._open[number] = link
        self.keepalive.opened()
        if route != DIRECT:
            self.tunnel_opened.set()
        log_fields: tuple[tuple[str, object], ...] = (
            ("link", ready.handshake_hash[:LINK_NAME_BYTES]),
            ("number", number),
            ("peer", ready.peer),
            ("outbound", outbound),
            ("address", text_of(address)),
        )
        self.log(Log("info", "link.opened", log_fields))
        reason = "the node stopped"
        try:
            # An inbound link's port is ephemeral, so it cannot be dialled.
            known = address if outbound else None
            advertised = self.listening(own_host(stream))
            link_details = ready.peer, outbound, known, ready.handshake_hash
            await self.put(LinkOpened(number, *link_details, listen=advertised))
            reason = await link.run(ready.early)
        finally:
            del self._open[number]
            if not self._open:
                self._emptied.set()
            await trio.aclose_forcefully(stream)
        if link.dropped:
            reason = f"{reason} ({link.dropped} messages were dropped)"
        self.log(Log("info", "link.closed", (*log_fields, ("reason", reason))))
        await self.put(LinkClosed(number, reason, link.has_hung_up))

    async def _refuse(self, stream: trio.abc.Stream, link: Link) -> None:
        if self._refusals >= REFUSALS_AT_ONCE_MAX:
            await trio.aclose_forcefully(stream)
            return
        self._refusals += 1
        try:
            link.close("busy")
            await link.run(())
        finally:
            self._refusals -= 1

    def _close_idle_link(self) -> None:
        """
        Start closing one peer connection that has never sent a message, to free its slot.

        Closing takes a moment, so the slot benefits a later connection, not the current one.
        """
        for link in self._open.values():
            if not link.has_received_message:
                link.close("closed to make room for another connection")
                return

    def _warn(self, event: str, address: Address, reason: str) -> None:
        self.log(Log("warning", event, (("address", text_of(address)), ("reason", reason))))
