"""
An in-memory network of real engines, with scheduled messages and entries injected in any order.

The classes are those of a node; only time and the network are simulated. `small_buffers` shrinks
the buffers, so that a handful of entries fills them.
"""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from random import Random
from unittest import mock

from attrs import define, field

from capability.bodies import LIMIT_VOID_SUFFIX, Genesis
from capability.entry import KIND_GENESIS, LANE_AUTHORITY, Entry, SignedHeader, make_entry
from capability.ids import ZERO_ID
from capability.keys import SeedSigner
from capability.ledger import Ledger
from capability.verdict import Verdict
from crdt.hlc import pack
from mesh.core.effects import Connect, Disconnect, Effect, Send
from mesh.core.inputs import LinkClosed, LinkOpened, Now, Received, Tick
from mesh.core.records import PutEntry, PutMeta
from mesh.storage.memory import MemoryStore
from tests.mesh.replica.oracle import Oracle
from tests.mesh.replica.raw_writer import root_writer
from tests.mesh.replica.world import TODAY_MS, Mesh, seed
from tests.mesh.swarm.host import Host

Proof = tuple[SignedHeader, SignedHeader]
#: Entries and proofs that are delivered together, in this order.
Piece = Sequence[Entry | Proof]
#: Chooses which of the link ends with messages in transit receives next.
Schedule = Callable[[Sequence[tuple[str, int]]], int]

HOSTS = ("ann", "bob", "cec")
#: An untrusted peer is ignored for at most a minute, which can happen twice here.
QUIET_MS = 180_000


def founded(*, dead_max: int | None = None) -> Mesh:
    """Return a mesh with an offline root key, whose logs end after *dead_max* invalid entries."""
    root = SeedSigner(seed("root"))
    limits = () if dead_max is None else ((LIMIT_VOID_SUFFIX, dead_max),)
    body = Genesis(
        name="town",
        nonce=bytes(16),
        roots=(root.public,),
        m=1,
        next_roots=bytes(32),
        recovery=bytes(32),
        rules=1,
        features=0,
        limits=limits,
    ).encode()
    genesis = make_entry(
        root,
        mesh_id=ZERO_ID,
        lane=LANE_AUTHORITY,
        seq=1,
        prev=ZERO_ID,
        hlc=pack(TODAY_MS, 0),
        kind=KIND_GENESIS,
        leaf=b"",
        body=body,
    )
    return Mesh(root, genesis)


def members(mesh: Mesh) -> list[Entry]:
    """Return the genesis, and the root's grants to all hosts."""
    root = root_writer(mesh)
    mesh.grants += [root.grant(SeedSigner(seed(name)).public) for name in HOSTS]
    return [mesh.genesis, *mesh.grants]


@contextmanager
def small_buffers(*, branch: int = 2, pending: int = 2, proofs: int = 1) -> Iterator[None]:
    """Shrink every buffer that a peer can fill."""
    with (
        mock.patch("mesh.replica.state.load.Ledger", partial(Ledger, branch_entries_max=branch)),
        mock.patch("mesh.replica.admission.DEFERRED_ENTRIES_MAX", pending),
        mock.patch("mesh.replica.admission.WAITING_ENTRIES_MAX", pending),
        mock.patch("capability.lane.PROOFS_WAITING_MAX", proofs),
    ):
        yield


def first(_ends: Sequence[tuple[str, int]]) -> int:
    return 0


def last(ends: Sequence[tuple[str, int]]) -> int:
    return len(ends) - 1


def by_seed(number: int) -> Schedule:
    random = Random(number)
    return lambda ends: random.randrange(len(ends))


@define
class ForkNetwork:
    """Hosts that all have *base*, and are disconnected until they `exchange`."""

    mesh: Mesh
    base: Sequence[Entry]
    names: Sequence[str] = HOSTS[:2]
    now_ms: int = 0
    hosts: dict[str, Host] = field(factory=dict)
    _queues: dict[tuple[str, int], deque[bytes]] = field(factory=dict)
    _remote_end: dict[tuple[str, int], tuple[str, int]] = field(factory=dict)
    _links: int = 0
    #: Every entry that was ever injected.
    entries: dict[bytes, Entry] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.entries = {entry.id: entry for entry in self.base}
        store = MemoryStore()
        store.commit(
            [PutMeta("mesh_id", self.mesh.id), PutEntry(1, self.mesh.genesis, (), own=True)]
        )
        for name in self.names:
            self._add(name, _copy_of(store))
        for name in self.names:
            self.inject(name, self.base[1:])

    def _add(self, name: str, store: MemoryStore) -> None:
        def clock() -> Now:
            return Now(self.now_ms, TODAY_MS + 1_000 + self.now_ms)

        host = Host(
            name, SeedSigner(seed(name)), store, clock, self._effect, self._unplug, Random(1)
        )
        self.hosts[name] = host
        host.start()

    def restart(self, name: str, *, with_snapshot: bool = False) -> None:
        """Restart a host, which closes its links."""
        host = self.hosts[name]
        if with_snapshot:
            host._finish(host.engine.replica.snapshot(least=1), ())
        self._unplug(host)
        host.current = None
        host.start()

    def copy(self) -> ForkNetwork:
        """Return a copy of the network, loaded from the hosts' stores."""
        other = copy.copy(self)
        other.hosts, other._queues, other._remote_end = {}, {}, {}
        other.entries = dict(self.entries)
        for name, host in self.hosts.items():
            other._add(name, _copy_of(host.store))
        return other

    def inject(self, name: str, piece: Piece) -> None:
        """Deliver *piece* to one host, as if from a peer that then disconnects."""
        host = self.hosts[name]
        replica = host.engine.replica
        for item in piece:
            if isinstance(item, Entry):
                self.entries[item.id] = item
                _, effects, offence = replica.receive([item.encode()], host.now)
            else:
                _, effects, offence = replica.receive_proof(*item, host.now)
            assert not offence, offence
            host._finish(effects, ())

    # -- the network

    def _effect(self, host: Host, effect: Effect) -> None:
        match effect:
            case Send(link, data):
                remote = self._remote_end.get((host.name, link))
                if remote is not None:
                    self._queues[remote].append(data)
            case Disconnect(link, reason):
                raise AssertionError(f"{host.name} ends link {link}: {reason}")
            case Connect():
                pass

    def _unplug(self, host: Host) -> None:
        for end in [end for end in self._remote_end if end[0] == host.name]:
            remote = self._remote_end.pop(end)
            self._remote_end.pop(remote)
            del self._queues[end], self._queues[remote]
            self.hosts[remote[0]].batch([LinkClosed(remote[1], "it restarts")])

    def link(self, first_host: str, second_host: str) -> None:
        """Open a link between two hosts; their hellos are then in transit."""
        self._links += 2
        number = self._links
        ends = (first_host, number), (second_host, number + 1)
        for end, remote in (ends, ends[::-1]):
            self._remote_end[end] = remote
            self._queues[end] = deque()
        for (name, at), remote in (ends, ends[::-1]):
            peer = self.hosts[remote[0]].signer.public
            self.hosts[name].batch([LinkOpened(at, peer, name == first_host, None, bytes(32))])

    def connect(self) -> None:
        """Link all hosts in a line, unless they are already linked."""
        for first_host, second_host in zip(self.names, self.names[1:], strict=False):
            if not any(
                end[0] == first_host and remote[0] == second_host
                for end, remote in self._remote_end.items()
            ):
                self.link(first_host, second_host)

    def step(self, schedule: Schedule, steps: int) -> bool:
        """Deliver up to *steps* messages in transit. Return whether none is left."""
        for _ in range(steps):
            ends = [end for end in sorted(self._queues) if self._queues[end]]
            if not ends:
                return True
            name, link = ends[schedule(ends)]
            data = self._queues[name, link].popleft()
            self.hosts[name].batch([Received(link, data)])
        return False

    def deliver(self, schedule: Schedule) -> None:
        """Deliver messages one at a time until none is in transit."""
        assert self.step(schedule, 20_000), "the links do not come to rest"

    def exchange(self, schedule: Schedule = first) -> None:
        """Advance time until all hosts have converged and know it."""
        self.connect()
        end_ms = self.now_ms + QUIET_MS
        self.deliver(schedule)
        while not self.agree():
            assert self.now_ms < end_ms, self.describe()
            dues = [host.engine.deadline for host in self.hosts.values()]
            self.now_ms = max(min(due for due in dues if due is not None), self.now_ms + 1)
            for host in self.hosts.values():
                due = host.engine.deadline
                if due is not None and due <= self.now_ms:
                    host.batch([Tick()])
            self.deliver(schedule)

    # -- convergence

    def agree(self) -> bool:
        """Whether all links are in sync and all hosts are equal."""
        lines = [line for host in self.hosts.values() for line in host.engine.reconcile.status()]
        return all(line.in_sync and not line.busy for line in lines) and self.difference() == ""

    def difference(self) -> str:
        """Describe how the hosts differ; empty if they have converged."""
        for aspect, extract in COMPARED.items():
            if len({extract(host) for host in self.hosts.values()}) > 1:
                return aspect
        return ""

    def check_against_oracle(self) -> None:
        """Check each host's state against the oracle, given its own entries and proofs."""
        for host in self.hosts.values():
            replica = host.engine.replica
            entries = [self.entries[entry_id] for entry_id in list(replica.table.ids)[1:]]
            proofs = [
                proof
                for author, lane in replica.entry_store.ledger.lanes()
                if (proof := replica.port.fork_proof(author, lane)) is not None
            ]
            oracle = Oracle(self.mesh.id, entries, proofs, host.now.wall_ms)
            assert valid_entries(host) == oracle.result.counted
            assert required(host) == oracle.result.required
            assert replica.state_hash() == oracle.state_hash()

    def describe(self) -> str:
        lines = [f"after {self.now_ms} ms they differ in {self.difference() or 'what they know'}"]
        for host in self.hosts.values():
            rows = [
                (row.author.hex()[:4], row.lane, row.seq, row.head.hex()[:4], row.proof.hex()[:4])
                for lane in (0, 1)
                for row in host.engine.replica.port.rows(lane)
            ]
            lines.append(f"{host.name} {host.engine.reconcile.status()} {rows}")
            lines += [f"    {line.event} {line.fields}" for line in host.logs[-4:]]
        return "\n".join(lines)


def required(host: Host) -> frozenset[bytes]:
    replica = host.engine.replica
    table, ledger = replica.table, replica.entry_store.ledger
    numbers = (
        n for n in range(1, table.last + 1) if ledger.requires(table.header(n), table.ids[n])
    )
    return frozenset(table.ids[n] for n in numbers)


def valid_entries(host: Host) -> frozenset[bytes]:
    table = host.engine.replica.table
    ids = range(1, table.last + 1)
    return frozenset(table.ids[n] for n in ids if table.verdicts[n] == Verdict.COUNTS)


COMPARED: dict[str, Callable[[Host], object]] = {
    "roots": lambda host: host.engine.replica.port.roots(),
    "required": required,
    "verdicts": valid_entries,
    "state": lambda host: host.engine.replica.state_hash(),
}


def _copy_of(store: MemoryStore) -> MemoryStore:
    other = MemoryStore()
    for slot in MemoryStore.__slots__:
        value = getattr(store, slot)
        setattr(other, slot, copy.copy(value))
    other._touching = {node: list(numbers) for node, numbers in store._touching.items()}
    return other
