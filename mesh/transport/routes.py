"""
The ways to reach an address: TCP, an SSH host, or the user's dial command.

Tickets and peers can name any address, so an address alone never starts a program. An SSH address
only selects among the logins to hosts that the user has named, and the dial command is run only for
the user's own `peers`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final, TypeVar

import trio
from attrs import evolve

from crdt.classes import frozen
from mesh.channel import ChannelError
from mesh.core.addresses import SshHost, is_ssh, ssh_host
from mesh.core.errors import Precondition
from mesh.core.inputs import Address
from mesh.transport import tcp
from mesh.transport.program import NothingThere, Program
from mesh.transport.ssh import PORTS_PER_NODE, RELAY_PORTS, Login
from mesh.transport.tcp import DialError

#: The names of routes. That of an SSH host is its URL.
DIRECT: Final = "direct"
COMMAND: Final = "dial_command"
#: What a failed dial or handshake raises.
DIAL_ERRORS: Final = (ChannelError, DialError, OSError, trio.BrokenResourceError)

_T = TypeVar("_T")
Greet = Callable[[trio.abc.Stream], Awaitable[_T]]


@frozen
class Routes:
    """The routes that a node may use; by default only TCP."""

    logins: tuple[Login, ...] = ()
    #: Those of `logins` on which this node also accepts connections.
    relays: tuple[Login, ...] = ()
    _peers: tuple[Address, ...] = ()
    _dial_command: str = ""
    _nursery: trio.Nursery | None = None

    async def connect(self, address: Address, greet: Greet[_T]) -> tuple[trio.abc.Stream, _T, str]:
        """
        Open a connection on which the handshake *greet* succeeds, or raise one of `DIAL_ERRORS`.

        Returns:
            The stream, the result of *greet*, and the name of the route.
        """
        if is_ssh(address):
            login = self._login_for(address[0])
            return *await _through(login, address[1], greet), str(login.host)
        try:
            return *await _greeted(await tcp.dial(address), greet), DIRECT
        except DIAL_ERRORS:
            if not (self._dial_command and self._nursery and address in self._peers):
                raise
        values = {"%h": address[0], "%p": str(address[1]), "%%": "%"}
        words = [
            re.sub("%[hp%]", lambda found: values[found[0]], word)
            for word in shlex.split(self._dial_command)
        ]
        return *await _greeted(await Program.start(self._nursery, words), greet), COMMAND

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
        return evolve(self, logins=tuple(logins.values()), relays=listening, peers=peers)

    async def _log_in(self, host: SshHost) -> Login:
        if self._nursery is None:
            raise Precondition(
                f"this node runs inside a Python program, and cannot log in to {host}",
                hint="run the node with `mesh up`, and use mesh.connect in the program",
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

    def on_relays(self, ticket: Sequence[Address]) -> list[Address]:
        """Return where the inviter would be if it ran on a relay itself, unless it names one."""
        ports = () if any(map(is_ssh, ticket)) else sorted({port for _, port in ticket})
        return [(str(login.public), port) for login in self.relays for port in ports]


TCP_ONLY: Final = Routes()


async def _greeted(stream: trio.abc.Stream, greet: Greet[_T]) -> tuple[trio.abc.Stream, _T]:
    try:
        return stream, await greet(stream)
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise


async def _through(login: Login, first: int, greet: Greet[_T]) -> tuple[trio.abc.Stream, _T]:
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
    relays: Sequence[str] = (), peers: Sequence[Address] = (), dial_command: str = ""
) -> AsyncIterator[Routes]:
    """Keep logins to *relays* and to the SSH hosts of *peers*, all of which the user has named."""
    async with trio.open_nursery() as nursery:
        routes = Routes(dial_command=dial_command, nursery=nursery)
        yield await routes.changed(relays=relays, peers=peers)
        nursery.cancel_scope.cancel()
