"""
The ways to reach an address: TCP, a relay, an SSH host, a proxy, or the user's dial command.

Tickets and peers can name any address, so an address alone never starts a program. An SSH address
only selects among the logins to hosts that the user has named, and the dial command is run only for
the user's own `peers`. A relay or a proxy is used only for what the user or the ticket has named.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio
from attrs import evolve

from capability.ids import NodeKey
from crdt.classes import field, frozen
from mesh.channel import ChannelError
from mesh.core.addresses import SshHost, is_private, is_ssh, is_tunnel, ssh_host, text_of
from mesh.core.errors import Precondition
from mesh.core.inputs import Address
from mesh.core.relays import RelayUrl, is_web, relay_url, relays_in, split_address, without_tokens
from mesh.transport import tcp
from mesh.transport.pauses import Pauses
from mesh.transport.program import NothingThere, Program
from mesh.transport.ssh import PORTS_PER_NODE, RELAY_PORTS, Login
from mesh.transport.tcp import DialError, Obstacle

if TYPE_CHECKING:
    from mesh.transport.relay.client import RelayClient

#: The names of routes. That of a relay is its URL.
DIRECT: Final = "direct"
PROXY: Final = "proxy"
COMMAND: Final = "dial_command"
#: What a failed dial or handshake raises.
DIAL_ERRORS: Final = (ChannelError, DialError, OSError, trio.BrokenResourceError)

type Greet[T] = Callable[[trio.abc.Stream], Awaitable[T]]


@frozen
class Routes:
    """The routes that a node may use; by default only TCP."""

    logins: tuple[Login, ...] = ()
    #: Those of `logins` on which this node also accepts connections.
    relays: tuple[Login, ...] = ()
    _peers: tuple[Address, ...] = ()
    _dial_command: str = ""
    _nursery: trio.Nursery | None = None
    #: One for each `mesh relay`.
    clients: tuple[RelayClient, ...] = ()
    #: The addresses in the node's ticket, without their tokens.
    ticket: tuple[Address, ...] = ()
    #: The members whose grants lead to that ticket.
    _inviters: tuple[NodeKey, ...] = ()
    #: Whether the user has named no relays, not even none, so that the ticket's apply.
    _follows_ticket: bool = True
    _proxy_pauses: Pauses = field(factory=Pauses)

    async def connect[T](self, address: Address, greet: Greet[T]) -> tuple[trio.abc.Stream, T, str]:
        """
        Open a connection on which the handshake *greet* succeeds, or raise one of `DIAL_ERRORS`.

        Returns:
            The stream, the result of *greet*, and the name of the route.
        """
        if is_ssh(address):
            login = self._login_for(address[0])
            return *await _through(login, address[1], greet), str(login.host)
        if is_web(address):
            client, room = self._client_for(address)
            return *await _greeted(await client.dial(room), greet), str(client.url)
        try:
            return *await _greeted(await tcp.dial(address), greet), DIRECT
        except DIAL_ERRORS as error:
            if not (self._dial_command and self._nursery and address in self._peers):
                return *await _greeted(await self._through_proxy(address, error), greet), PROXY
        values = {"%h": address[0], "%p": str(address[1]), "%%": "%"}
        words = [
            re.sub("%[hp%]", lambda found: values[found[0]], word)
            for word in shlex.split(self._dial_command)
        ]
        return *await _greeted(await Program.start(self._nursery, words), greet), COMMAND

    async def _through_proxy(self, address: Address, failure: Exception) -> trio.abc.Stream:
        """Dial *address* through the proxy if that may help, or raise the direct *failure*."""
        is_public = address in self.ticket and not is_private(text_of(address))
        has_proxy = os.environ.get("https_proxy") or os.environ.get("HTTPS_PROXY")
        if not (has_proxy and isinstance(failure, DialError)):
            raise failure
        if not (is_public or address in self._peers):
            raise failure
        from mesh.transport.proxy import proxy_for  # noqa: PLC0415 - few nodes need TLS and HTTP

        try:
            if (proxy := proxy_for(address)) is not None:
                with self._proxy_pauses.attempt(address):
                    return await proxy.dial(address)
        except DialError as error:
            raise DialError(f"{failure}; {error}") from None
        raise failure

    def proxy_obstacle(self) -> Obstacle | None:
        """Return what is wrong with the proxy, if it has kept this node from dialling a member."""
        errors = self._proxy_pauses.errors()
        return next((error for error in errors if isinstance(error, Obstacle)), None)

    def _client_for(self, address: Address) -> tuple[RelayClient, str]:
        url, room = split_address(address)
        if url is None:
            raise DialError("not a valid address on a relay")
        for client in self.clients:
            if str(client.url) == str(url):
                return client, room
        raise DialError(f"not tried, because it needs --relay with the whole URL of {url}")

    def _clients_for(self, relays: Iterable[str]) -> tuple[RelayClient, ...]:
        """Return a client for each `mesh relay` among *relays*, keeping those that exist."""
        kept = {client.url: client for client in self.clients}
        urls = {str(url): url for url in map(relay_url, relays) if url is not None}
        return tuple(kept.get(url) or _new_client(url) for url in urls.values())

    def with_ticket(self, addresses: Sequence[Address], inviters: Sequence[NodeKey] = ()) -> Routes:
        """Return the routes of a node whose ticket has these *addresses* and *inviters*."""
        clients = self._clients_for(relays_in(addresses)) if self._follows_ticket else self.clients
        ticket = tuple((without_tokens(host), port) for host, port in addresses)
        return evolve(
            self, clients=clients, ticket=ticket, inviters=tuple(inviters), proxy_pauses=Pauses()
        )

    def for_ticket(self, address: Address) -> Address | None:
        """Return *address* with its relay's token, if any; None if this node does not know that."""
        if not is_web(address):
            return address
        try:
            client, room = self._client_for(address)
        except DialError:
            return None
        return f"{client.url.whole}/{room}", address[1]

    async def changed(
        self, *, relays: Sequence[str] | None = None, peers: Sequence[Address] | None = None
    ) -> Routes:
        """
        Return the routes for other *relays* or *peers*, and begin and end logins accordingly.

        Raises:
            Precondition: An SSH host is named, but these routes do not come from `open_routes`.
        """
        peers = self._peers if peers is None else tuple(peers)
        accepting = [login.host for login in self.relays]
        wanted = accepting if relays is None else [*filter(None, map(ssh_host, relays))]
        hosts = dict.fromkeys((*wanted, *filter(None, (ssh_host(host) for host, _ in peers))))
        # A login keeps its relay port, so one that is no longer a relay is replaced.
        ended = set(accepting).difference(wanted)
        kept = {login.host: login for login in self.logins if login.host not in ended}
        logins = {host: kept.get(host) or await self._log_in(host) for host in hosts}
        for login in self.logins:
            if logins.get(login.host) is not login:
                login.scope.cancel()
        listening = tuple(login for host, login in logins.items() if host in wanted)
        routes = evolve(self, logins=tuple(logins.values()), relays=listening, peers=peers)
        if relays is None:
            return routes
        return evolve(routes, clients=self._clients_for(relays), follows_ticket=False)

    async def _log_in(self, host: SshHost) -> Login:
        if self._nursery is None:
            raise Precondition(
                f"this node runs inside a Python program, and cannot log in to {host}",
                hint="use the URL of a `mesh relay`, or run the node with `mesh up`",
            )
        login = Login(host, self._nursery)
        await login.resolve_alias()
        self._nursery.start_soon(login.run)
        return login

    def _login_for(self, text: str) -> Login:
        host = ssh_host(text)
        if host is None:
            raise DialError("not a valid SSH host")
        named = [login for login in self.logins if login.has_name(host.name)]
        if not named:
            raise DialError(f"not tried, because it needs --relay {host}")
        # Several hosts may share a name and differ in their ports.
        return min(named, key=lambda login: (login.host != host, login.public.port != host.port))

    def first_addresses(self) -> list[Address]:
        """
        Return where a node that has met no member seeks one.

        Beside the ticket's addresses, those are its inviters' rooms on each `mesh relay`, and where
        the inviter would be if it ran on an SSH host itself.
        """
        has_ssh = any(map(is_ssh, self.ticket))
        ports = () if has_ssh else sorted({at[1] for at in self.ticket if not is_tunnel(at)})
        hosts = [(str(login.public), port) for login in self.relays for port in ports]
        rooms = [client.address_of(key) for key in self._inviters for client in self.clients]
        return list(dict.fromkeys((*self.ticket, *hosts, *rooms)))


TCP_ONLY: Final = Routes()


def _new_client(url: RelayUrl) -> RelayClient:
    from mesh.transport.relay.client import RelayClient  # noqa: PLC0415 - few nodes need WebSocket

    return RelayClient(url)


async def _greeted[T](stream: trio.abc.Stream, greet: Greet[T]) -> tuple[trio.abc.Stream, T]:
    try:
        return stream, await greet(stream)
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise


async def _through[T](login: Login, first: int, greet: Greet[T]) -> tuple[trio.abc.Stream, T]:
    """Dial a port on an SSH host, and its substitutes while something else holds it."""
    errors: list[Exception] = []
    for port in range(first, first + (PORTS_PER_NODE if first in RELAY_PORTS else 1)):
        try:
            return await _greeted(await login.dial(port), greet)
        except NothingThere:
            cause = "forbids forwarding" if login.forbids_forwarding else "has no node at that port"
            errors.append(DialError(f"{login.host} {cause}"))
            break
        except (ChannelError, trio.BrokenResourceError) as error:
            errors.append(error)
    raise errors[0]


@asynccontextmanager
async def open_routes(
    relays: Sequence[str] | None = None, peers: Sequence[Address] = (), dial_command: str = ""
) -> AsyncIterator[Routes]:
    """
    Keep logins to the SSH hosts among *relays* and *peers*, all of which the user has named.

    If *relays* is None, the node uses each `mesh relay` that its ticket names.
    """
    async with trio.open_nursery() as nursery:
        routes = Routes(dial_command=dial_command, nursery=nursery)
        yield await routes.changed(relays=relays, peers=peers)
        nursery.cancel_scope.cancel()
