"""
A node's use of tunnels: it accepts connections on its relays, and leaves a tunnel when it can.

The engine treats a relay's address like any other. The extra dials here are silent if they fail.
One that succeeds replaces the peer's link, by the engine's rule for duplicate links.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from capability.ids import NodeKey
from capability.keys import Signer
from crdt.classes import define, field
from mesh.core.addresses import is_ssh, is_tunnel
from mesh.core.effects import Log
from mesh.core.inputs import Address, Found
from mesh.core.limits import ADDRESSES_MAX
from mesh.engine.engine import Engine
from mesh.node.driver import Driver
from mesh.node.links import Links
from mesh.node.setup import META_TICKET_PEERS, read_addresses, read_inviters
from mesh.replica.write.genesis import META_JOIN_CHAIN
from mesh.storage import SqliteStore
from mesh.transport.routes import DIRECT, TCP_ONLY, Routes
from mesh.transport.ssh import Login, relay_port

if TYPE_CHECKING:
    from mesh.transport.relay.client import RelayClient

#: How often the direct addresses of a peer behind a tunnel are tried.
DIRECT_RETRY_S: Final = 20.0


def with_stored_ticket(routes: Routes, store: SqliteStore) -> Routes:
    """Add to *routes* what the ticket with which this home has joined names."""
    addresses = read_addresses(store.meta(META_TICKET_PEERS))
    return routes.with_ticket(addresses, read_inviters(store.meta(META_JOIN_CHAIN)))


def with_relays(
    direct: Sequence[Address], routes: Routes, node_key: NodeKey
) -> tuple[Address, ...]:
    """Add a node's addresses on its relays to its *direct* ones, within what peers keep."""
    relayed = [(str(login.public), relay_port(node_key)) for login in routes.relays]
    relayed += [client.address_of(node_key) for client in routes.clients]
    kept = direct[: max(0, ADDRESSES_MAX - len(relayed))] if relayed else direct
    return (*kept, *relayed)


def tunnel_rows(routes: Routes) -> list[dict[str, object]]:
    """Describe each SSH login and each `mesh relay` for the node's status."""
    rows: list[dict[str, object]] = [
        {
            "host": str(login.host),
            "name": login.public.name,
            "port": login.port,
            "problem": login.problem or None,
        }
        for login in routes.logins
    ]
    return rows + [
        {
            "host": str(client.url),
            "name": client.url.host,
            "port": None,
            "problem": client.problem or None,
            "remedy": client.remedy or None,
            "needs_restart": client.needs_restart,
        }
        for client in routes.clients
    ]


@define(eq=False)
class Tunnels:
    """Connects a node's routes to its link table."""

    links: Links
    driver: Driver[Engine]
    signer: Signer
    _changing: trio.Lock = field(factory=trio.Lock)
    #: The task that waits at each `mesh relay`.
    _waiting: dict[RelayClient, trio.CancelScope] = field(factory=dict)
    _nursery: trio.Nursery = field(init=False)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Accept peers on the relays, and keep trying the direct addresses of tunnelled ones."""
        try:
            async with trio.open_nursery() as self._nursery:
                self._attach()
                task_status.started()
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

    async def find_members(self) -> None:
        """Have the engine dial the ticket's addresses, and where members may be on the relays."""
        engine = self.driver.engine
        routes = self.links.routes
        peers = [peer for peer in engine.membership.peers_view() if peer.node]
        addresses = routes.ticket if peers else routes.first_addresses()
        found = [Found(address, "ticket") for address in addresses]
        for client in routes.clients:
            rooms = ((client.address_of(peer.node), peer) for peer in peers)
            # These come first, so that the engine knows whose the ticket's addresses are.
            found[:0] = [Found(at, "relay", it.node) for at, it in rooms if at not in it.addresses]
        for item in found:
            await self.links.put(item)

    def _attach(self) -> None:
        links = self.links
        routes = self.links.routes
        for login in routes.logins:
            login.on_change = partial(self._login_changed, login)
        for login in routes.relays:
            login.listen(relay_port(links.keys.node_key), partial(self._accept, login))
        for client in self._waiting.keys() - routes.clients:
            self._waiting.pop(client).cancel()
        for client in () if links.is_offline else routes.clients:
            if client not in self._waiting:
                client.on_change = partial(self._client_changed, client)
                self._waiting[client] = scope = trio.CancelScope()
                self._nursery.start_soon(self._wait_at, client, scope)

    async def _wait_at(self, client: RelayClient, scope: trio.CancelScope) -> None:
        url = str(client.url)

        def accept(stream: trio.abc.Stream) -> None:
            self._nursery.start_soon(self.links.serve_stream, stream, (url, client.url.port), url)

        with scope:
            await client.wait_for_callers(self.signer, accept)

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

    def _login_changed(self, login: Login) -> None:
        self._changed(str(login.host), login.problem, is_ssh)

    def _client_changed(self, client: RelayClient) -> None:
        url = str(client.url)
        self._changed(url, client.problem, lambda address: address[0].startswith(f"{url}/"))

    def _changed(self, host: str, problem: str, leads_there: Callable[[Address], bool]) -> None:
        fields = (("host", host), ("reason", problem))
        if problem:
            self.links.log(Log("warning", "tunnel.down", fields))
            return
        self.links.log(Log("info", "tunnel.up", fields[:1]))
        # The engine would first wait for each direct address to time out.
        for peer in self.driver.engine.membership.peers_view():
            is_wanted = peer.state == "dialing" or peer.next_ms is not None
            if peer.node and peer.link is None and is_wanted:
                self.links.try_also([*filter(leads_there, peer.addresses)], peer.node)

    def _dial_direct(self) -> bool:
        """Dial the peers that are connected through a tunnel, and return whether there are any."""
        tunnelled = {peer for peer, route in self.links.peer_routes().items() if route != DIRECT}
        for peer in self.driver.engine.membership.peers_view():
            if peer.node in tunnelled:
                direct = [at for at in peer.addresses if not is_tunnel(at)]
                self.links.try_also(direct, peer.node, routes=TCP_ONLY)
        return bool(tunnelled)
