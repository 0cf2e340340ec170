"""
One simulation (`World`): virtual time, an event heap, a seeded random generator, and the hosts.

Time advances only when `run` executes the next action from the heap. A run is a function of the
code and the seed: it uses no wall clock, global randomness or hash order.

    world = World(seed=7)
    world.spawn(5)
    world.partition({0, 1}, {2, 3, 4}, during=(2.0, 30.0))
    world.run(until_s=60.0)
"""

from __future__ import annotations

import hashlib
import heapq
import itertools
from collections.abc import Callable, Collection, Iterable, Sequence
from random import Random
from struct import Struct
from typing import Any, Final, cast

from attrs import define, evolve, field

from capability.bodies import MEMBER
from capability.keys import SeedSigner
from capability.ticket import Ticket
from mesh.core.effects import Reply
from mesh.core.errors import Denied
from mesh.core.inputs import EVENTUAL, HELD, LOCAL, Input, Received, Submit
from mesh.core.writes import Write
from mesh.replica.transient import ephemeral_label
from mesh.storage.memory import MemoryStore
from simulations import homes
from simulations.conditions import NetworkConditions
from simulations.disk import Disk, Store
from simulations.doctor import Doctor
from simulations.host import Host
from simulations.identity import SCHEMES, SharedDecoder, seed_of
from simulations.latency import MODELS, Latency
from simulations.network import Network
from simulations.overlay import full, sparse
from simulations.strike import Strike
from simulations.watch import Watch, Watcher

#: Actions at one instant. More indicate a livelock, since in reality each takes some time.
INSTANT_MAX: Final = 100_000
#: Above this many hosts not every pair is linked, as in a real mesh.
ALL_PAIRS_MAX: Final = 16
#: Links that a host is given where not every pair is linked. Source: HyParView's active view for
#: 10,000 nodes is 5.
DEGREE: Final = 5
SECOND_US: Final = 1_000_000

Action = Callable[..., object]
Groups = Collection[int]
_PREFIX: Final = Struct("<QIH")


@define
class Trace:
    """
    A running hash of all hosts' inputs, which shows if two runs were identical.

    Runs with equal hashes behaved identically, because an engine is a function of its inputs, which
    include the exact bytes that peers sent.
    """

    inputs: int = 0
    _hash: hashlib.blake2b = field(factory=lambda: hashlib.blake2b(digest_size=16))

    def note(self, at_us: int, host: int, inputs: Sequence[Input]) -> None:
        """Hash one batch of a host."""
        update = self._hash.update
        self.inputs += len(inputs)
        for item in inputs:
            if type(item) is Received:
                update(_PREFIX.pack(at_us, item.link, host))
                update(item.data)
            else:
                update(_PREFIX.pack(at_us, 0, host))
                # Inputs are frozen values of bytes, numbers and text, so their repr is complete.
                update(repr(item).encode())

    def event(self, at_us: int, host: int, what: str) -> None:
        """Add an event that affected a host from outside its engine to the run's hash."""
        self._hash.update(_PREFIX.pack(at_us, 1, host))
        self._hash.update(what.encode())

    def hexdigest(self) -> str:
        """The hash so far, 32 hex digits."""
        return self._hash.hexdigest()


class Livelock(Exception):
    """Actions keep running without time advancing."""


# A generated repr would follow every path between the hosts, and exhaust the memory.
@define(eq=False, repr=False)
class World:
    """
    A discrete-event simulation of a mesh: its hosts, network and virtual clock.

    Times are in seconds or µs, as the suffix of each name shows.
    """

    seed: int
    latency: Latency = MODELS["lan"]
    signatures: str = "stand-in"
    make_store: Callable[[], Store] = MemoryStore
    #: The heartbeat interval; 0 disables heartbeats. Only task takeover needs them, and with a
    #: thousand hosts they would be most of the traffic.
    beat_ms: int = 0
    #: Whether `submit` turns LOCAL writes into HELD ones.
    is_holding: bool = field(default=False, kw_only=True)
    now_us: int = 0
    hosts: list[Host] = field(factory=list)
    by_name: dict[str, Host] = field(factory=dict)
    trace: Trace = field(factory=Trace)
    watch: Watch = field(factory=Watch)
    #: The number of actions executed: deliveries, timers, commits and faults.
    actions_run: int = 0
    #: The state that active faults keep until they end.
    fault_state: dict[Strike, Any] = field(factory=dict)
    random: Random = field(init=False)
    network: Network = field(init=False)
    decoder: SharedDecoder = field(init=False)
    doctor: Doctor = field(init=False)
    _heap: list[tuple[int, int, Action, tuple[Any, ...]]] = field(factory=list)
    _numbers: itertools.count[int] = field(factory=itertools.count)

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.seed)
        self.network = Network(self, NetworkConditions(self.latency, self.watch.fault_injected))
        self.decoder = SharedDecoder(SCHEMES[self.signatures]())
        self.doctor = Doctor(self)

    def one[W: Watcher](self, kind: Callable[[World], W]) -> W:
        """Return the world's only watcher of a class, which the first call adds."""
        for watcher in self.watch.watchers:
            if type(watcher) is kind:
                return cast("W", watcher)
        self.watch.add(added := kind(self))
        return added

    # -- time -----------------------------------------------------------------------------------

    @property
    def now_s(self) -> float:
        """The simulated time since the simulation began, in seconds."""
        return self.now_us / SECOND_US

    def at(self, due_us: int, action: Action, *args: object) -> None:
        """Schedule *action* for the simulated time *due_us*, after others due at that time."""
        heapq.heappush(self._heap, (due_us, next(self._numbers), action, args))

    def after(self, delay_us: int, action: Action, *args: object) -> None:
        """Schedule a call of *action* after *delay_us* simulated microseconds."""
        self.at(self.now_us + delay_us, action, *args)

    def run(self, *, until_s: float) -> None:
        """
        Execute the scheduled events until the simulated time is *until_s* seconds.

        Raises:
            Violation: A checker's invariant failed.
            Livelock: Simulated time stopped advancing.
        """
        end_us = round(until_s * SECOND_US)
        heap = self._heap
        instant = 0
        while heap and heap[0][0] <= end_us:
            due_us, _, action, args = heapq.heappop(heap)
            if due_us > self.now_us:
                self.now_us = due_us
                instant = 0
            instant += 1
            if instant > INSTANT_MAX:
                raise Livelock(
                    f"livelock: simulated time is stuck at {self.now_s} s after {INSTANT_MAX} "
                    f"events; the last was {action}"
                )
            self.actions_run += 1
            action(*args)
        self.now_us = max(self.now_us, end_us)

    def run_until(self, goal: Callable[[], bool], *, within_s: float, step_s: float = 0.5) -> bool:
        """Simulate until *goal*, polled every *step_s*, is true; return False after *within_s*."""
        end_s = self.now_s + within_s
        while not goal():
            if self.now_s >= end_s:
                return False
            self.run(until_s=min(end_s, self.now_s + step_s))
        return True

    def sleep(self, for_s: float) -> None:
        """
        Suspend all machines at once, and resume them *for_s* later by their wall clocks.

        As on Linux, monotonic clocks do not advance and connections survive. Cost: O(hosts).
        """
        for host in self.hosts:
            host.clock.step(round(for_s * 1000), self.now_us)
            host.clock_changed()

    # -- hosts ----------------------------------------------------------------------------------

    @property
    def up(self) -> list[Host]:
        """The hosts whose process is running or paused, by number."""
        return [host for host in self.hosts if host.is_up]

    @property
    def honest(self) -> list[Host]:
        """The hosts that follow the protocol; only these are checked for invariants."""
        return [host for host in self.hosts if host.is_honest]

    def spawn(
        self,
        count: int,
        *,
        regions: Sequence[str] = ("",),
        edges: Iterable[tuple[int, int]] | None = None,
        is_open: bool | None = None,
        is_confined: bool = False,
    ) -> list[Host]:
        """
        Create and start a simulated mesh, in which the first host admits all the others.

        Args:
            count: The number of hosts, at least one.
            regions: Geographic regions, assigned to the hosts round-robin.
            edges: Which hosts are given each other's address. By default every pair up to
                `ALL_PAIRS_MAX` hosts, and a random graph of degree `DEGREE` above that. Explicit
                edges are the only connections, unless *is_open* is true.
            is_open: Whether hosts exchange addresses and select their own peers.
            is_confined: Whether each host's grant is limited to its own region's group of tasks.
        """
        assert not self.hosts, "this simulation already has a mesh"
        if is_open is None:
            is_open = edges is None and count <= ALL_PAIRS_MAX
        for number in range(count):
            self.add(f"n{number}", regions[number % len(regions)], is_open=is_open)
        founder = self.hosts[0]
        homes.create_founder(founder.disk, founder.signer, founder.name, self.random.randbytes(16))
        founder.start()
        if is_confined:
            for region in regions:
                self.submit(founder, *homes.swarm_writes(founder, region))
        for host in self.hosts[1:]:
            grant = homes.membership_request(
                founder, host.signer.public, founder.next_request(), akind=MEMBER, label=host.name
            )
            scopes = (homes.swarm_of(founder, host.region),) if is_confined else grant.scopes
            founder.put(evolve(grant, scopes=scopes))
        self.run(until_s=self.now_s + 1)
        for host in self.hosts[1:]:
            homes.create_from_copy(founder, host.disk, host.name)
            host.start()
        for first, second in _default_edges(count, self.random) if edges is None else edges:
            self.hosts[first].add_peer(self.hosts[second].address)
        return self.hosts

    def join(self, name: str, *, by: Host, region: str = "", is_open: bool = True) -> Host:
        """Add a host that joins with a ticket from *by*. This advances simulated time."""
        joined: list[Host] = []
        self.invite(name, by=by, region=region, is_open=is_open, then=joined.append)
        assert self.run_until(lambda: bool(joined), within_s=5.0), (
            f"{by.name} did not issue an invitation within 5 simulated seconds"
        )
        return joined[0]

    def invite(
        self,
        name: str,
        *,
        by: Host,
        region: str = "",
        is_open: bool = True,
        for_ms: int | None = None,
        then: Callable[[Host], object],
    ) -> None:
        """
        Request a ticket from *by*, start a new member with it, and pass that to *then*.

        With *for_ms*, the member is an ephemeral machine whose grant lasts that long.
        Nothing happens if *by* is Byzantine, refuses, or dies before it replies.
        """
        if by.attacker is not None:
            return
        seed = seed_of(self.seed, f"ticket {name}")
        request = homes.invitation_request(by, SeedSigner(seed), by.next_request())
        if for_ms is not None:
            request = evolve(request, exp_ms=by.now.wall_ms + for_ms, label=ephemeral_label(name))

        def enter(ticket: Ticket) -> None:
            host = self.add(name, region, is_open=is_open)
            try:
                homes.create_from_ticket(host, ticket)
            except Denied:
                # The inviter's clock or disk was so slow that the grant has expired.
                host.is_honest = False
                host.is_gone = True
                return
            host.start()
            host.add_peer(by.address)
            if by.number in self.network.conditions.private:
                # A real ticket also names the inviter's peers, such as its hub.
                for address in by.hints:
                    host.add_peer(address)
            then(host)

        def granted(grant: bytes) -> None:
            self.after(0, enter, homes.ticket_of(by, grant, seed))

        self.watch.add(_Granted(self.watch, by, request.request, granted))
        by.put(request)

    def clone(self, host: Host) -> Host:
        """Start a copy of a host's disk and key on a new machine, so that a node runs twice."""
        twin = self.add(f"{host.name}-twin-{len(self.hosts)}", host.region, of=host)
        host.is_honest = False
        twin.is_honest = False
        # Writes that it acknowledged but never sent may be lost with its log.
        self.watch.disk_replaced(host)
        twin.start()
        for address in host.hints:
            twin.add_peer(address)
        return twin

    def add(
        self,
        name: str,
        region: str = "",
        *,
        is_open: bool = True,
        seed: bytes | None = None,
        of: Host | None = None,
    ) -> Host:
        """Add a stopped host, with a key from *seed* or as a copy of the host *of*."""
        signer = of.signer if of else self.decoder.scheme.signer(seed or seed_of(self.seed, name))
        rng = Random(self.random.getrandbits(64))
        number = len(self.hosts)
        disk = of.disk.copy() if of else Disk(self.make_store())
        host = Host(self, number, name, region, signer, disk, rng, is_open=is_open)
        self.hosts.append(host)
        self.by_name[name] = host
        self.network.add_host()
        return host

    # -- inputs and faults ----------------------------------------------------------------------

    def submit(
        self, host: Host, *writes: Write, level: str = EVENTUAL, session: str = ""
    ) -> int | None:
        """
        Submit writes to a host as its client, and return the request's number.

        Returns None, and submits nothing, if the host is down or Byzantine.
        """
        if not host.is_up or host.attacker is not None:
            return None
        if self.is_holding and level == LOCAL:
            level = HELD
        request = Submit(host.next_request(), writes, level, session)
        self.watch.submitted(host, request)
        host.put(request)
        return request.request

    def deliver(self, host: Host, item: Input) -> None:
        """Deliver a local input, such as a client's request, to a host's engine."""
        host.put(item)

    def partition(self, *groups: Groups, during: tuple[float, float] | None = None) -> None:
        """
        Partition the simulated network into *groups* of hosts. Hosts in no group are isolated.

        Args:
            groups: Host numbers.
            during: The start and end in simulated seconds; by default from now until `heal`.
        """
        side = {number: at for at, group in enumerate(groups) for number in sorted(group)}
        numbers = range(len(self.hosts))
        pairs = [
            (first, second)
            for first in numbers
            for second in numbers
            if first != second and side.get(first, -1 - first) != side.get(second, -1 - second)
        ]
        self.cut(pairs, during=during)

    def cut(
        self, pairs: Collection[tuple[int, int]], *, during: tuple[float, float] | None = None
    ) -> None:
        """Block packets between these (source, target) hosts, from now on or *during* a period."""
        if during is None:
            self._cut(pairs)
            return
        begin_s, end_s = during
        self.at(round(begin_s * SECOND_US), self._cut, pairs)
        self.at(round(end_s * SECOND_US), self.restore, pairs)

    def _cut(self, pairs: Collection[tuple[int, int]]) -> None:
        self.watch.fault_injected("cut")
        self.network.conditions.cut(pairs)
        self.network.paths_changed()

    def restore(self, pairs: Collection[tuple[int, int]]) -> None:
        """Restore the paths of one `cut`."""
        self.network.conditions.restore(pairs)
        self.network.paths_changed()

    def heal(self) -> None:
        """Remove all injected faults and attacks, and restart the hosts that died."""
        self.fault_state.clear()
        self.network.conditions.clear()
        self.network.cancel_truncations()
        self.network.paths_changed()
        for host in self.hosts:
            if host.attacker is not None:
                host.attacker.stop()
            host.disk.heal()
            host.crash_point = None
            if host.is_paused:
                host.resume()
            if not host.is_up and not host.is_gone:
                host.start()
            host.clock.correct(self.now_us)
            host.clock_changed()


@define(eq=False)
class _Granted(Watcher):
    """Waits for a host to issue a ticket's grant, and passes it to `then`."""

    watch: Watch
    inviter: Host
    request: int
    then: Callable[[bytes], None]

    def answered(self, host: Host, reply: Reply) -> None:
        if host is self.inviter and reply.request == self.request:
            self.watch.remove(self)
            if isinstance(reply.value, bytes):
                self.then(reply.value)

    def died(self, host: Host, *, survived: bool) -> None:  # noqa: ARG002 - as declared
        if host is self.inviter:
            self.watch.remove(self)


def _default_edges(count: int, random: Random) -> Iterable[tuple[int, int]]:
    return full(count, random) if count <= ALL_PAIRS_MAX else sparse(count, random, degree=DEGREE)
