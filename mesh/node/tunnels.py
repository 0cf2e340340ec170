"""
A node's use of tunnels: it accepts connections on its relays, and leaves a tunnel when it can.

The engine treats an SSH address like any other. The extra dials here are silent if they fail. One
that succeeds replaces the peer's link, by the engine's rule for duplicate links.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.addresses import is_ssh
from mesh.core.effects import Log
from mesh.core.inputs import Address, Found
from mesh.core.limits import ADDRESSES_MAX
from mesh.engine.engine import Engine
from mesh.node.driver import Driver
from mesh.node.links import Links
from mesh.transport.routes import DIRECT, TCP_ONLY, Routes
from mesh.transport.ssh import Login, relay_port

#: How often the direct addresses of a peer behind a tunnel are tried.
DIRECT_RETRY_S: Final = 20.0


def with_relays(direct: Sequence[Address], routes: Routes, node_key: bytes) -> tuple[Address, ...]:
    """Add a node's addresses on its relays to its *direct* ones, within what peers keep."""
    relayed = [(str(login.public), relay_port(node_key)) for login in routes.relays]
    kept = direct[: max(0, ADDRESSES_MAX - len(relayed))] if relayed else direct
    return (*kept, *relayed)


def tunnel_rows(routes: Routes) -> list[dict[str, object]]:
    """Describe each SSH login for the node's status."""
    return [
        {
            "host": str(login.host),
            "name": login.public.name,
            "port": login.port,
            "problem": login.problem or None,
        }
        for login in routes.logins
    ]


@define(eq=False)
class Tunnels:
    """Connects a node's routes to its link table."""

    links: Links
    driver: Driver[Engine]
    #: The addresses in the ticket with which this node joined.
    ticket: Sequence[Address]
    _changing: trio.Lock = field(factory=trio.Lock)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Open the relay ports, and keep trying the direct addresses of peers behind tunnels."""
        self._attach()
        task_status.started()
        try:
            await self._prefer_direct()
        finally:
            # The logins outlast the node by a moment.
            for login in self.links.routes.logins:
                login.on_change = lambda: None

    async def change(
        self, *, relays: Sequence[str] | None, peers: Sequence[Address] | None
    ) -> None:
        """Use other *relays* or *peers* from now on. None keeps the present ones."""
        async with self._changing:
            self.links.routes = await self.links.routes.changed(relays=relays, peers=peers)
            self._attach()
        await self.find_members()

    async def find_members(self) -> None:
        """Have the engine dial the ticket's addresses, and where members may be on the relays."""
        has_met_one = any(peer.node for peer in self.driver.engine.membership.peers_view())
        guesses = () if has_met_one else self.links.routes.on_relays(self.ticket)
        for address in (*self.ticket, *guesses):
            await self.links.put(Found(address, "ticket"))

    def _attach(self) -> None:
        links = self.links
        for login in links.routes.logins:
            login.on_change = partial(self._changed, login)
        for login in links.routes.relays:
            login.listen(relay_port(links.keys.node_key), partial(self._accept, login))

    async def _prefer_direct(self) -> None:
        links = self.links
        while True:
            await links.tunnel_opened.wait()
            # Let the peer's hello arrive, which has its current addresses.
            await trio.sleep(1)
            links.tunnel_opened = trio.Event()
            while self._dial_direct() and not links.tunnel_opened.is_set():
                with trio.move_on_after(DIRECT_RETRY_S):
                    await links.tunnel_opened.wait()

    async def _accept(self, login: Login, stream: trio.SocketStream) -> None:
        host = str(login.host)
        await self.links.serve_stream(stream, (host, login.port or 0), route=host)

    def _changed(self, login: Login) -> None:
        fields = (("host", str(login.host)), ("reason", login.problem))
        if login.problem:
            self.links.log(Log("warning", "tunnel.down", fields))
            return
        self.links.log(Log("info", "tunnel.up", fields[:1]))
        # The engine would first wait for each direct address to time out.
        for peer in self.driver.engine.membership.peers_view():
            if peer.node and peer.link is None and peer.state != "spare":
                self.links.try_also([at for at in peer.addresses if is_ssh(at)], peer.node)

    def _dial_direct(self) -> bool:
        """Dial the peers that are connected through a tunnel, and return whether there are any."""
        tunnelled = {peer for peer, route in self.links.peer_routes().items() if route != DIRECT}
        for peer in self.driver.engine.membership.peers_view():
            if peer.node in tunnelled:
                direct = [at for at in peer.addresses if not is_ssh(at)]
                self.links.try_also(direct, peer.node, routes=TCP_ONLY)
        return bool(tunnelled)
