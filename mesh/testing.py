"""`Cluster`: real nodes in one process, on which to test agents under partitions and crashes."""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final, Self, TypeVar

import trio

from crdt.classes import field, frozen
from mesh.api.embedded import Node, with_services
from mesh.api.node_thread import NodeThread
from mesh.api.sdk.connection import Connection
from mesh.core.errors import Conflict, NotFound, Precondition, Unavailable, UsageError
from mesh.core.inputs import Address
from mesh.features.runs.claim_reaper import release_claims_of
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import init_mesh, prepare_join
from mesh.transport.routes import TCP_ONLY, Greet, Routes
from mesh.transport.tcp import DialError

__all__ = ["Cluster"]

_LOOPBACK: Final = (("127.0.0.1", 0),)
_POLL_S: Final = 0.05
_T = TypeVar("_T")


@frozen
class _Switch(Routes):
    """TCP to those addresses that a node `reaches`."""

    reaches: Callable[[Address], bool] = field(kw_only=True)

    async def connect(self, address: Address, greet: Greet[_T]) -> tuple[trio.abc.Stream, _T, str]:
        if self.reaches(address):
            opened = await TCP_ONLY.connect(address, greet)
            # A partition may have begun during the handshake.
            if self.reaches(address):
                return opened
            await trio.aclose_forcefully(opened[0])
        raise DialError("the test has cut this connection")


class Cluster:
    """
    A mesh of real nodes for the duration of a `with` block. It uses only loopback, and no root.

    Each node has a thread and a temporary home. The methods block, and are for one thread at a
    time; sessions work in any thread and event loop.

    Args:
        nodes: Their names, a mapping from names to regions, or a number of nodes called `node-1`,
            `node-2` and so on. The first founds the mesh and invites the others.
        beat_s: The heartbeat interval. An unreachable node's claims expire after three of them.
    """

    def __init__(
        self, nodes: int | Iterable[str] | Mapping[str, str] = 3, *, beat_s: float = 1.0
    ) -> None:
        names = [f"node-{n + 1}" for n in range(nodes)] if isinstance(nodes, int) else _names(nodes)
        if not names or len(set(names)) < len(names):
            raise UsageError(
                f"{nodes!r:.200} names no node, or one twice",
                hint="pass a number above 0, or different names",
            )
        self._regions = dict(nodes) if isinstance(nodes, Mapping) else dict.fromkeys(names, "")
        self._beat_s = beat_s
        self._running: dict[str, NodeThread] = {}
        self._nodes: dict[str, Node] = {}
        self._sides: dict[str, int] = {}
        self._stack = ExitStack()
        self._folder: Path | None = None

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="mesh-")))
            stack.callback(self._close)
            founder, *others = self.names
            init_mesh(self.home(founder), "test", wall_ms(), node_name=founder)
            self._start(founder)
            for name in others:
                invited = self._running[founder].call(lambda node: node.ask("invite"))
                prepare_join(self.home(name), invited["ticket"], name, wall_ms())
                self._start(name)
            self.converge()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _close(self) -> None:
        running, self._running, self._sides, self._folder = self._running, {}, {}, None
        with ExitStack() as stack:
            for thread in running.values():
                thread.stop(at_once=True)
                stack.callback(thread.ended.result)

    @property
    def names(self) -> list[str]:
        """The names of all nodes, including killed ones."""
        return list(self._regions)

    def home(self, name: str) -> Path:
        """Return a node's home, for `mesh --home` and `mesh.connect` in other processes."""
        if self._folder is None:
            raise Precondition("the cluster is not running", hint="use it in a `with` block")
        if name not in self._regions:
            known = ", ".join(self._regions)
            raise NotFound(f"the cluster has no node {name!r:.60}", hint=f"its nodes are {known}")
        return self._folder / str(self.names.index(name))

    def connect(self, name: str, *, session: str = "") -> Connection:
        """Open a session on a node, with `with` or `async with`, like `mesh.connect`."""
        return self._thread(name).connect(session)

    def partition(self, *sides: str | Iterable[str]) -> None:
        """
        Cut all connections between *sides*, replacing any earlier partition.

        A side is the name of a node or region, or a list of those. The other nodes form one more.
        """
        numbers: dict[str, int] = {}
        for number, side in enumerate(sides):
            for name in (name for word in _names(side) for name in self._meant_by(word)):
                if numbers.setdefault(name, number) != number:
                    raise UsageError(f"{name} is on two sides", hint="name each node once")
        self._sides = numbers
        self._rewire()

    def heal(self) -> None:
        """End the partition. `converge` waits until the nodes have exchanged their writes."""
        self.partition()

    def kill(self, name: str) -> None:
        """Stop a node without a word to its peers. Its claims stay, and its sessions fail."""
        thread = self._thread(name)
        del self._running[name]
        thread.call(partial(self._connect_as_allowed, name))
        self._rewire()
        thread.stop(at_once=True)
        thread.ended.result()

    def restart(self, name: str) -> None:
        """Start a killed node. It releases the claims of its earlier sessions that had no name."""
        if name in self._running:
            raise Conflict(f"the node {name} is running", hint="kill it first")
        self._start(name)
        self._rewire()

    def converge(self, timeout_s: float = 60.0) -> None:
        """
        Wait until the running nodes of each side are connected and have the same data.

        Raises:
            Unavailable: They still differ after *timeout_s*, as when agents never stop writing.
        """
        deadline_s = time.monotonic() + timeout_s
        while True:
            states = {name: thread.call(_state) for name, thread in self._running.items()}
            apart = [
                f"{one} and {other}"
                for one, (data, is_linked) in states.items()
                for other in states
                if self._are_joined(one, other) and not (is_linked and data == states[other][0])
            ]
            if not apart:
                return
            if time.monotonic() >= deadline_s:
                raise Unavailable(
                    f"{apart[0]} are not in sync after {timeout_s:g} s",
                    hint="let the agents finish first, or pass a longer timeout_s",
                )
            time.sleep(_POLL_S)

    def _start(self, name: str) -> None:
        self._running[name] = NodeThread(self._opened(name, self.home(name)))
        self._running[name].started.result()

    def _thread(self, name: str) -> NodeThread:
        self.home(name)
        if name not in self._running:
            raise Precondition(f"the node {name} was killed", hint="restart it first")
        return self._running[name]

    def _meant_by(self, word: str) -> list[str]:
        if word not in self._regions and word and word in self._regions.values():
            return [name for name, region in self._regions.items() if region == word]
        self.home(word)
        return [word]

    def _are_joined(self, one: str, other: str) -> bool:
        are_running = one in self._running and other in self._running
        return are_running and one != other and self._sides.get(one) == self._sides.get(other)

    def _neighbours(self, name: str) -> list[Node]:
        # Each node's thread reads this while the test's thread changes it.
        return [node for other, node in self._nodes.copy().items() if self._are_joined(name, other)]

    @asynccontextmanager
    async def _opened(self, name: str, home: Path) -> AsyncIterator[Node]:
        def reaches(address: Address) -> bool:
            return any(address in node.listen_addresses for node in self._neighbours(name))

        opening = open_node(
            home, listen=_LOOPBACK, mdns=False, region=self._regions[name], beat_s=self._beat_s,
            peers=[node.listen_addresses[0] for node in self._neighbours(name)[:1]],
            routes=_Switch(reaches=reaches),
        )  # fmt: skip
        async with with_services(opening, serve=True, housekeeping=True) as node:
            await release_claims_of(node, os.getpid())
            self._nodes[name] = node
            yield node

    def _rewire(self) -> None:
        for name, thread in self._running.items():
            thread.call(partial(self._connect_as_allowed, name))

    async def _connect_as_allowed(self, name: str, node: Node) -> None:
        links = node._parts.links  # noqa: SLF001 - the cluster is the node's network
        allowed = {other.node_key: other for other in self._neighbours(name)}
        for link in links.open.values():
            if link.peer not in allowed:
                link.abort("the test has cut this connection")
        # The node would redial by itself, but only after its backoff, and at the old address.
        for key, other in allowed.items():
            if key < node.node_key and key not in links.peer_routes():
                links.try_also(other.listen_addresses, key)


def _names(names: str | Iterable[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


async def _state(node: Node) -> tuple[object, bool]:
    """Return the hashes of a node's log and state, and whether it has a peer."""
    await node.seal()
    return (node.replica.port.roots(), node.replica.state_hash()), bool(node.hellos())
