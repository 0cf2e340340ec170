"""
`open_node`, which assembles a running node and shuts it down in order.

Interfaces and programs that embed a node use `Node` and nothing below it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from capability.ids import NodeKey, WorknodeId
from capability.keys import SeedSigner, self_test
from crdt.classes import define, field
from mesh.consensus.group import Group
from mesh.core.effects import Log
from mesh.core.errors import MeshError, UsageError
from mesh.core.inputs import (
    EVENTUAL,
    USER,
    Address,
    Forget,
    Found,
    Idle,
    Input,
    IssueGrant,
    Leave,
    Now,
    Seal,
    Submit,
    SyncNow,
)
from mesh.core.limits import BEAT_MS, BEAT_MS_MAX, BEAT_MS_MIN
from mesh.core.regions import region_name
from mesh.core.timing import Timing
from mesh.core.writes import Write
from mesh.gossip.messages import Hello
from mesh.gossip.targets import PeerView
from mesh.node.clock import system_now
from mesh.node.pairing import PairingOffer
from mesh.node.parts import Options, Parts, assemble, open_log
from mesh.node.requests import REQUEST_S_MAX
from mesh.node.services import Services
from mesh.node.setup import META_TICKET_PEERS, read_addresses
from mesh.node.subscriptions import Subscription
from mesh.replica.enforcement import Enforcement
from mesh.replica.replica import Replica
from mesh.replica.write.genesis import META_MESH
from mesh.storage import Home, SqliteStore
from mesh.swarm.heartbeats import Beats
from mesh.swarm.waiting import IdleAgents
from mesh.transport import tcp
from mesh.transport.discovery import Request
from mesh.worknode.backlog import Backlog
from mesh.worknode.node_profile import profile_name
from mesh.worknode.orphans import OrphanIndex

#: All interfaces, on a port that the system chooses.
LISTEN: Final = ((tcp.EVERYWHERE, 0),)
#: How long shutdown waits for pending writes to be appended before it closes the links.
SEAL_S_MAX: Final = 5.0


@define(eq=False)
class Node:
    """A running node, created by `open_node`."""

    _parts: Parts = field(repr=False)
    _tasks: Backlog | None = field(default=None, repr=False)
    _astray: OrphanIndex | None = field(default=None, repr=False)
    services: Services = field(factory=Services, repr=False, kw_only=True)
    waiting: IdleAgents = field(factory=IdleAgents, repr=False)
    #: The join request whose pairing code is being compared.
    offered: PairingOffer | None = field(default=None, repr=False)
    #: Latencies of disk transactions and of operations.
    commits: Timing = field(factory=Timing, repr=False)
    calls: dict[str, Timing] = field(factory=dict, repr=False)
    began_ms: int = field(factory=lambda: system_now().mono_ms)
    #: When the last call arrived, by `perf_counter`.
    asked_s: float = 0.0

    @property
    def home(self) -> Home:
        return self._parts.home

    @property
    def mesh_id(self) -> bytes:
        return self._parts.mesh_id

    @property
    def node_key(self) -> NodeKey:
        """This node's public key, which is its identity."""
        return self._parts.signer.public

    @property
    def name(self) -> str:
        """The node's current name, set when it joined or by `mesh rename`."""
        return profile_name(self.replica.store, self.node_key) or self._parts.config.name

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """The listening addresses, with the ports that the system chose."""
        return self._parts.bound

    @property
    def advertised(self) -> tuple[Address, ...]:
        """The addresses that peers are told to dial."""
        return self._parts.advertised()

    @property
    def replica(self) -> Replica:
        """The replica, for reading. Do not cache it: it is replaced after a failed commit."""
        return self._parts.driver.engine.replica

    @property
    def tasks(self) -> Backlog:
        """The backlog: tasks that can be started, in priority order."""
        store = self.replica.store
        if self._tasks is None or self._tasks.store is not store:
            self._tasks = Backlog(store, self.now().wall_ms, Enforcement(self.replica))
        return self._tasks

    @property
    def astray(self) -> OrphanIndex:
        """The index of Worknodes that were added to an already archived parent."""
        store = self.replica.store
        if self._astray is None or self._astray.store is not store:
            self._astray = OrphanIndex(store, self.node_key)
        return self._astray

    @property
    def beats(self) -> Beats:
        """The liveness of the members, for reading. Like `replica`, do not cache it."""
        return self._parts.driver.engine.machines.beats

    def log(self, line: Log) -> None:
        """Write a line to the node's log."""
        self._parts.log(line)

    def now(self) -> Now:
        """Return both clocks, as the engine sees them."""
        return system_now()

    def status(self) -> dict[str, object]:
        """Return the node's status, which contains only measured values."""
        parts, failure = self._parts, self.failure
        heard_ms = {
            link: int(connection.received_s * 1000) for link, connection in parts.links.open.items()
        }
        return {
            **parts.driver.engine.status(self.now(), heard_ms),
            "name": self.name,
            "running": True,
            "listen": [tcp.text_of(address) for address in self.listen_addresses],
            "advertised": [tcp.text_of(address) for address in self.advertised],
            "links": len(parts.links.open),
            "handshakes_dropped": parts.links.gate.dropped,
            "handshakes_refused": parts.links.pace.refused,
            "inputs_waiting": len(parts.driver.inbox),
            "requests_waiting": len(parts.driver.requests),
            "subscribers": len(parts.subscriptions),
            "writing": "ok" if failure is None else failure.message,
            "requests": [
                {"name": request.name, "address": tcp.text_of(request.address)}
                for request in self.requests
            ],
            "mdns": "off" if parts.discovery is None else parts.discovery.problem or "ok",
        }

    @property
    def busy_s(self) -> float:
        """When a call or a peer last gave the node work, by `perf_counter`."""
        return max(self.asked_s, self._parts.driver.inbox.served_s)

    @property
    def failure(self) -> MeshError | None:
        """The error that currently prevents writing to disk, or None."""
        return self._parts.driver.failure

    def known_peers(self) -> Sequence[PeerView]:
        """Return the peers that this node dials or is connected to. Cost: O(peers)."""
        return self._parts.driver.engine.membership.peers_view()

    @property
    def requests(self) -> tuple[Request, ...]:
        """The join requests from the local network."""
        discovery = self._parts.discovery
        return () if discovery is None else tuple(discovery.requests.values())

    def peer_names(self) -> dict[NodeKey, str]:
        """Return the known peers' own names. Cost: O(peers), much less than `status`."""
        return {view.node: view.name for view in self.known_peers() if view.node}

    def peers_gone(self) -> list[NodeKey]:
        """Return the known peers that are not connected. Cost: O(peers)."""
        return [view.node for view in self.known_peers() if view.node and view.state != "connected"]

    def hellos(self) -> dict[NodeKey, Hello]:
        """Return the hello message of each connected member."""
        states = self._parts.driver.engine.links.values()
        return {state.peer: state.hello for state in states if state.hello is not None}

    def distances(self) -> dict[str, float]:
        """Return the lowest round-trip time in ms to each region that has a connected peer."""
        rtt_by_region: dict[str, float] = {}
        for state in self._parts.driver.engine.links.values():
            if state.hello is not None and state.rtt_ms is not None:
                region = state.hello.region
                rtt_by_region[region] = min(state.rtt_ms, rtt_by_region.get(region, state.rtt_ms))
        return rtt_by_region

    def subscribe(self, after: int | None = None) -> Subscription:
        """Subscribe to events after a cursor, or from now on; see `Subscriptions.subscribe`."""
        return self._parts.subscriptions.subscribe(after)

    async def request(
        self, make: Callable[[int], Input], *, timeout_s: float = REQUEST_S_MAX
    ) -> object:
        """
        Submit an input that carries a request number, and wait for its reply.

        If the caller is cancelled while waiting, the outcome is unknown.

        Raises:
            BackPressure: The node is too busy. The request was not performed.
            Unknown: The request was accepted, but no reply came in time.
            MeshError: The engine or the disk reported an error.
        """
        return await self._parts.driver.request(make, timeout_s=timeout_s)

    async def submit(
        self, writes: Sequence[Write], *, session: str = "", level: str = EVENTUAL
    ) -> object:
        """Apply *writes* atomically; they are durable on return. Errors as for `request`."""
        return await self.request(lambda number: Submit(number, tuple(writes), level, session))

    async def issue_grant(
        self,
        audience: NodeKey,
        *,
        akind: int,
        scopes: Sequence[WorknodeId],
        perms: int,
        max_depth: int,
        exp_ms: int,
        caveats: Sequence[tuple[int, object]] = (),
        label: str = "",
    ) -> object:
        """Grant *perms* over the Worknodes *scopes* to *audience*. Errors as for `request`."""
        return await self.request(
            lambda number: IssueGrant(
                number,
                audience,
                akind,
                tuple(scopes),
                perms,
                max_depth,
                exp_ms,
                tuple(caveats),
                label,
            )
        )

    async def settled(self) -> None:
        """Wait until everything that `replica` shows is durable; see `Readers.settled`."""
        await self._parts.driver.readers.settled()

    def distrust(self, error: MeshError) -> None:
        """Have the replica rebuilt from the log, because its state is unreadable."""
        self._parts.driver.distrust(error)

    async def sync_now(self) -> object:
        """Start anti-entropy with every connected peer; `status` shows the result."""
        return await self.request(SyncNow)

    async def forget(self, peer: NodeKey) -> None:
        """Stop listing and dialling *peer* until it connects again."""
        await self.request(lambda number: Forget(number, peer))

    async def seal(self, *, timeout_s: float = REQUEST_S_MAX) -> object:
        """Sign and append all pending writes, so that they can replicate."""
        return await self.request(Seal, timeout_s=timeout_s)

    def voting(self, voters: tuple[NodeKey, ...]) -> Group | None:
        """Return this node's state in a voter group, for reading; None unless that is active."""
        return self._parts.driver.engine.machines.voting.groups.get(voters)

    async def idle(self, agents: int) -> None:
        """Set the number of local agents waiting for work; the next heartbeat announces it."""
        if agents != self.beats.idle:
            await self._parts.driver.inbox.put(Idle(agents))

    async def find(self, address: Address, source: str, node: NodeKey | None = None) -> None:
        """Supply an address where a member may be listening."""
        await self._parts.driver.inbox.put(Found(address, source, node))

    async def find_all(self, addresses: Sequence[Address], source: str) -> None:
        """Supply several addresses where members may be listening."""
        for address in addresses:
            await self.find(address, source)


@asynccontextmanager
async def open_node(
    home: Path | str,
    *,
    listen: Sequence[Address] = LISTEN,
    peers: Sequence[Address] = (),
    mdns: bool = True,
    name: str | None = None,
    region: str = "",
    record: Path | None = None,
    advertise: Sequence[Address] | None = None,
    is_offline: bool = False,
    beat_s: float = BEAT_MS / 1000,
) -> AsyncIterator[Node]:
    """
    Run the node in *home* for the duration of the block.

    However the block ends, pending writes are appended (within `SEAL_S_MAX`) and peers notified.

    Args:
        home: A home created by `init_mesh` or `prepare_join`; it is locked while the node runs.
        listen: Empty for a node that only dials. With port 0 the system chooses one.
        peers: Addresses where members may be listening, besides the remembered ones.
        mdns: Whether to announce this node and discover members on the local network.
        name: Overrides the node's name for this run.
        region: The node's region; its agents are offered the tasks of that region first.
        record: A new folder in which to record all inputs.
        advertise: The addresses that peers are told to dial, if they differ from *listen*.
        is_offline: Never dial. With no listeners and no mDNS, the network is not used at all.
        beat_s: The heartbeat interval.

    Raises:
        UsageError: `beat_s` is out of range, or `region` is not a valid name.
        NotFound: The home does not exist.
        Precondition: The home has no mesh yet, or is not private.
        Conflict: Another process is using the home or one of the addresses.
        StorageError: The disk failed, or the database is damaged.
    """
    self_test()
    region_label = region_name(region)
    options = Options(mdns, name, region_label, record, advertise, is_offline, _beat_ms(beat_s))
    failure: Exception | None = None
    with ExitStack() as stack:
        opened_home, store, log = _open_home(Path(home), stack)
        listeners = await _bind(listen, stack)
        parts = await assemble(opened_home, store, log, tcp.bound_addresses(listeners), options)
        stack.callback(parts.close)
        node = Node(parts, commits=store.commits)
        stack.callback(node.services.close)
        async with trio.open_nursery() as nursery:
            await nursery.start(parts.run, listeners)
            try:
                await node.find_all(read_addresses(store.meta(META_TICKET_PEERS)), "ticket")
                await node.find_all(peers, USER)
                yield node
            except Exception as error:  # noqa: BLE001 - raised below, outside of the group
                failure = error
            finally:
                await _stop(node, parts)
    if failure is not None:
        raise failure


async def _bind(listen: Sequence[Address], stack: ExitStack) -> list[trio.SocketListener]:
    listeners = await tcp.bind(listen)
    # The links also close these, but may never be created; closing twice is harmless.
    for listener in listeners:
        stack.callback(listener.socket.close)
    return listeners


def _beat_ms(beat_s: float) -> int:
    if not BEAT_MS_MIN <= beat_s * 1000 <= BEAT_MS_MAX:
        raise UsageError(f"the heartbeat interval must be 0.1 s to 1 hour, got {beat_s:g} s")
    return round(beat_s * 1000)


def _open_home(path: Path, stack: ExitStack) -> tuple[Home, SqliteStore, Callable[[Log], None]]:
    home = Home.open(path)
    stack.enter_context(home.lock())
    store = stack.enter_context(SqliteStore(home.database_path))
    mesh_id = store.meta(META_MESH) or b""
    ids = {"mesh": mesh_id, "node": SeedSigner(home.seed()).public}
    return home, store, stack.enter_context(open_log(home, ids))


async def _stop(node: Node, parts: Parts) -> None:
    with trio.CancelScope(shield=True):
        try:
            await node.seal(timeout_s=SEAL_S_MAX)
            await node.request(Leave, timeout_s=SEAL_S_MAX)
        except MeshError as error:
            # The pending writes are on disk, and are appended at the next start.
            node.log(Log("warning", "node.not_sealed", (("error", str(error)),)))
        if node.offered is not None:
            await node.offered.end()
        await parts.links.close_all("the node stops")
    node.log(Log("info", "node.stopped"))
    parts.scope.cancel()
