"""
TCP for peer connections: listening, accepting within limits, and dialling with a timeout.

The number of unauthenticated connections is limited, in total and per host. At a limit the oldest
is dropped instead of the newest being refused, so a flood of unfinished handshakes cannot lock out
a peer that completes its own.

IPv4 and IPv6 have separate sockets, since dual-stack ones are not available everywhere, and
disguise IPv4 callers. An IPv6 host is one address and not a /64, so that an office does not share
one limit.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import socket
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.addresses import text_of as text_of  # noqa: PLC0414 - exported
from mesh.core.errors import Conflict, UsageError
from mesh.core.inputs import Address

#: Unauthenticated connections in total.
#: Source: the common practice of servers with a bounded accept backlog; the numbers are estimates.
HANDSHAKES_MAX: Final = 64
#: One host cannot use up every handshake slot.
HANDSHAKES_PER_HOST_MAX: Final = 4
#: Higher, because many nodes may run on this machine.
HANDSHAKES_LOOPBACK_MAX: Final = 32
#: The connection timeout. A host on the same network answers in milliseconds.
DIAL_S_MAX: Final = 3.0
PORT_MAX: Final = 65_535
#: The kernel drops a connection when sent data stays unacknowledged for this long. The connection
#: keepalive is faster; this frees connections that a stuck process would keep open.
USER_TIMEOUT_MS: Final = 30_000


#: The wildcard host, for every interface in both families.
EVERYWHERE: Final = "::"
_EVERYWHERE_IPV4: Final = "0.0.0.0"  # noqa: S104 - only if the user asks for it
_SAME_PORT_TRIES: Final = 8


class AddressInUse(Conflict):
    """Another program is already listening on the address."""

    code = "address_in_use"
    exit_code = 1


class AddressUnusable(UsageError):
    """The address to listen on is invalid or does not belong to this machine."""

    code = "address_unusable"


class DialError(Exception):
    """A TCP connection to a peer could not be opened. The message gives the cause."""

    #: Whether a relay has just answered that the peer is not connected to it.
    is_absent: bool = False


class Obstacle(DialError):
    """
    A failed connection whose remedy is known.

    Attributes:
        needs_restart: Whether the remedy changes the node's environment.
        is_refusal: Whether a server has said no, and may ban a client that keeps asking.
    """

    def __init__(
        self, cause: str, remedy: str, *, needs_restart: bool = False, is_refusal: bool = False
    ) -> None:
        super().__init__(cause)
        self.remedy = remedy
        self.needs_restart = needs_restart
        self.is_refusal = is_refusal


def is_loopback(host: str) -> bool:
    """Whether *host* is a loopback address or the name `localhost`."""
    try:
        ip = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return host == "localhost"
    mapped = ip.ipv4_mapped if isinstance(ip, ipaddress.IPv6Address) else None
    return (mapped or ip).is_loopback


async def bind(addresses: Sequence[Address]) -> list[trio.SocketListener]:
    """
    Listen on all of *addresses*, or on none if one fails.

    Args:
        addresses: A host that resolves to several addresses gives several listeners. Port 0
            lets the system choose.

    Raises:
        AddressInUse: An address is taken.
        AddressUnusable: An address does not belong to this machine or does not resolve.
    """
    listeners: list[trio.SocketListener] = []
    try:
        for address in addresses:
            if address[0] == _EVERYWHERE_IPV4 and (EVERYWHERE, address[1]) in addresses:
                continue
            bind_one = _bind_everywhere if address[0] == EVERYWHERE else _bind_one
            listeners += await bind_one(address)
    except BaseException:
        for listener in listeners:
            listener.socket.close()
        raise
    return listeners


async def _bind_everywhere(address: Address) -> list[trio.SocketListener]:
    """Listen on one port on all interfaces, for IPv4 and, if it is available, IPv6."""
    for attempt in range(_SAME_PORT_TRIES):
        listeners = await _bind_one((_EVERYWHERE_IPV4, address[1]))
        port = bound_addresses(listeners)[0][1]
        try:
            return listeners + await _bind_one((EVERYWHERE, port))
        except AddressInUse:
            listeners[0].socket.close()
            # The system chose a port that is taken in the other family.
            if address[1] or attempt == _SAME_PORT_TRIES - 1:
                raise
        except AddressUnusable:
            return listeners
    raise AssertionError("unreachable: the last attempt to listen returns or raises")


async def _bind_one(address: Address) -> list[trio.SocketListener]:
    host, port = address
    where = text_of(address)
    # The resolver would reduce a larger port modulo 65,536.
    if not 0 <= port <= PORT_MAX:
        raise AddressUnusable(f"cannot listen on {where}: the port must be 0 to {PORT_MAX}")
    try:
        return await trio.open_tcp_listeners(port, host=host)
    except socket.gaierror as error:
        raise AddressUnusable(
            f"cannot listen on {where}: the host does not resolve ({error.strerror})",
            hint="use an address of this machine, such as 127.0.0.1:0 or 0.0.0.0:7340",
        ) from error
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise AddressInUse(
                f"cannot listen on {where}: the address is already in use",
                hint="stop the program that uses it (see `ss -ltnp`), or change --listen",
            ) from error
        raise AddressUnusable(
            f"cannot listen on {where}: {describe(error)}",
            hint="use an address of this machine and a free port, such as 127.0.0.1:0",
        ) from error


def bound_addresses(listeners: Sequence[trio.SocketListener]) -> list[Address]:
    """Return the listeners' actual addresses, including ports that the system chose."""
    names = [listener.socket.getsockname() for listener in listeners]
    return [(str(name[0]), int(name[1])) for name in names]


async def dial(address: Address) -> trio.SocketStream:
    """
    Open a TCP connection to a peer, giving up after `DIAL_S_MAX` seconds.

    Raises:
        DialError: Refused, unreachable, unresolvable or timed out. The caller may retry later.
    """
    host, port = address
    if not 0 < port <= PORT_MAX:
        raise DialError(f"cannot connect to port {port}: the port must be 1 to {PORT_MAX}")
    try:
        with trio.fail_after(DIAL_S_MAX):
            stream = await trio.open_tcp_stream(host, port)
    except trio.TooSlowError as error:
        raise DialError(
            f"no answer within {DIAL_S_MAX:g} s to the TCP connection attempt"
        ) from error
    except (OSError, ValueError) as error:
        raise DialError(describe(error)) from error
    tune(stream)
    return stream


def tune(stream: trio.SocketStream) -> None:
    """Set TCP_NODELAY, keepalive and a send timeout on a peer's socket, ignoring failures."""
    with contextlib.suppress(OSError):
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        # Linux only; other systems rely on the connection keepalive.
        option = getattr(socket, "TCP_USER_TIMEOUT", None)
        if option is not None:
            stream.setsockopt(socket.IPPROTO_TCP, option, USER_TIMEOUT_MS)


def own_host(stream: trio.abc.Stream) -> str:
    """Return a connection's local IP address; empty if it is closed or not a network socket."""
    if not isinstance(stream, trio.SocketStream):
        return ""
    try:
        name = stream.socket.getsockname()
    except OSError:
        return ""
    return str(name[0]) if isinstance(name, tuple) else ""


def peer_address(stream: trio.SocketStream) -> Address:
    """Return the remote address, with an empty host if the connection is closed."""
    try:
        name = stream.socket.getpeername()
    except OSError:
        return ("", 0)
    return (str(name[0]), int(name[1]))


def describe(error: BaseException) -> str:
    """Return the operating system's message for an error, without trio's wrapping."""
    # Trio groups the errors from a host with several addresses.
    while isinstance(error.__cause__, (OSError, BaseExceptionGroup)):
        error = error.__cause__
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, socket.gaierror):
        # This is a resolver error code, which on macOS overlaps with `errno` values.
        return error.strerror or "the host does not resolve"
    if isinstance(error, OSError) and error.errno is not None and error.errno > 0:
        return os.strerror(error.errno)
    return str(error) or type(error).__name__


async def serve(
    listeners: Sequence[trio.SocketListener],
    handle: Callable[[trio.SocketStream], Awaitable[object]],
    nursery: trio.Nursery,
) -> None:
    """
    Accept TCP connections forever, running *handle* for each in *nursery*.

    If the process runs out of file descriptors, it waits and tries again.
    """
    await trio.serve_listeners(handle, list(listeners), handler_nursery=nursery)


@define(eq=False)
class HandshakeGate:
    """Limits concurrent handshakes of incoming connections, dropping the oldest when full."""

    total_max: int = HANDSHAKES_MAX
    per_host_max: int = HANDSHAKES_PER_HOST_MAX
    loopback_max: int = HANDSHAKES_LOOPBACK_MAX
    dropped: int = 0
    _active: OrderedDict[trio.CancelScope, str] = field(factory=OrderedDict)

    def __len__(self) -> int:
        return len(self._active)

    @contextlib.contextmanager
    def enter(self, host: str) -> Iterator[trio.CancelScope]:
        """
        Count a connection's handshake as in progress for the duration of a `with` block.

        The yielded cancel scope is cancelled if a newer handshake needs the slot.
        """
        self._make_room(host)
        with trio.CancelScope() as scope:
            self._active[scope] = host
            try:
                yield scope
            finally:
                self._active.pop(scope, None)

    def _make_room(self, host: str) -> None:
        host_max = self.loopback_max if is_loopback(host) else self.per_host_max
        same = [scope for scope, other in self._active.items() if other == host]
        if len(same) >= host_max:
            self._drop(same[0])
        elif len(self._active) >= self.total_max:
            self._drop(next(iter(self._active)))

    def _drop(self, scope: trio.CancelScope) -> None:
        # Remove it now: its task runs later, and the count must be right until then.
        del self._active[scope]
        self.dropped += 1
        scope.cancel()
