"""
This project's protocol on the same workloads and topologies, with 15 real engines.

Each workload event is one durable write by one host to a shared item, signed immediately as one
entry:

- `gset`: an element is added to an add-wins set;
- `gcounter`: a counter is incremented by 1;
- `gmapK`: the registers for the same keys as in the paper are set in one batch.

An element is one operation in an entry. As in the paper, it is counted each time it is sent,
whether in a push or an anti-entropy response. Bytes include all encoded messages, comparisons of
log hashes among them, and exclude the channel's framing, as the paper does.

Measurement runs from the first event until all hosts are equal, which is checked every two seconds
after the last event. Setup traffic (connections, members, creating the item) is excluded.

Churn: every `CHURN_PERIOD_S`, one random host is killed (`kill -9`) and restarts after
`simulations.host.RESTART_US`. One of 15 hosts in 80 s is 5 % per minute. Its writes during the
downtime are skipped.
"""

from collections import Counter
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field, frozen

from capability.data_body import decode_data
from capability.entry import KIND_DATA
from capability.ids import WorknodeId
from capability.keys import SIGNATURE_BYTES
from mesh.core.effects import Reply
from mesh.core.writes import AddToSet, Create, Increment, SetRegister, Write
from mesh.gossip.messages import Entries, Push
from mesh.replica.write.writer import Submitted
from simulations.host import RESTART_US, Host
from simulations.literature.experiment import CHECK_MS, GO_MS_MAX, INTERVAL_MS
from simulations.literature.topology import Topology, links
from simulations.literature.workloads import (
    EVENTS,
    Event,
    Workload,
    element_of,
    keys_of,
    percentage_of,
)
from simulations.watch import Watcher
from simulations.world import SECOND_US, World

if TYPE_CHECKING:
    from simulations.pipe import End

__all__ = ["CHURN_EVENTS", "CHURN_PERIOD_S", "OwnMetrics", "run_own"]

CHURN_PERIOD_S: Final = 80
CHURN_EVENTS: Final = 200
"""Events per host under churn: enough for two hosts to be killed."""
SETTLE_S: Final = 15.0
CONVERGE_S: Final = 600.0
_MS_US: Final = 1_000


@frozen
class OwnMetrics:
    """
    The network costs of this project's own protocol in one run of the replication benchmark.

    `payload` counts the write operations sent, including repeats.
    """

    payload: int
    #: The payload if each op were sent to every other host exactly once.
    minimum: int
    messages: int
    sent_bytes: int
    #: Entries transmitted, counting repeats; also the number of signatures in the bytes.
    entries: int
    restarts: int
    duration_ms: int
    #: By message type: the count and the bytes.
    kinds: dict[str, tuple[int, int]]

    @property
    def ratio(self) -> float:
        """The write operations sent, relative to sending each to every other host once."""
        return self.payload / self.minimum

    @property
    def unsigned_bytes(self) -> int:
        """
        The bytes that all hosts sent, minus the signature of each entry transmitted.

        Other security overhead still counts, such as hashes and the id of the grant under which
        each entry was written.
        """
        return self.sent_bytes - SIGNATURE_BYTES * self.entries


@define(eq=False)
class _Meter(Watcher):
    """Counts the messages, bytes, entries and operations that hosts send."""

    world: World
    payload: int = 0
    entries: int = 0
    messages: Counter[str] = field(factory=Counter)
    octets: Counter[str] = field(factory=Counter)
    #: The number of ops in each distinct entry that was transmitted.
    ops: dict[bytes, int] = field(factory=dict)

    def sent(self, host: Host, end: "End", data: bytes) -> None:  # noqa: ARG002 - of every host
        message = self.world.decoder.message(data, size_max=len(data))
        kind = type(message).__name__
        self.messages[kind] += 1
        self.octets[kind] += len(data)
        if isinstance(message, Push | Entries):
            for encoded in message.entries:
                self.entries += 1
                self.payload += self._ops(encoded)

    def _ops(self, encoded: bytes) -> int:
        entry = self.world.decoder.entry(encoded)
        if entry.header.kind != KIND_DATA:
            return 0
        if entry.id not in self.ops:
            self.ops[entry.id] = len(decode_data(entry.body).ops)
        return self.ops[entry.id]


@define(eq=False)
class _Created(Watcher):
    """Waits for the item that all will write to."""

    node: WorknodeId = field(default=WorknodeId(b""))

    def answered(self, host: Host, reply: Reply) -> None:  # noqa: ARG002 - called for every host
        if isinstance(reply.value, Submitted) and reply.value.created:
            (self.node,) = reply.value.created


def writes_of(workload: Workload, event: Event, node: WorknodeId) -> tuple[Write, ...]:
    """Translate one update of a CRDT benchmark workload into writes to the item *node*."""
    percentage = percentage_of(workload.name)
    if percentage is not None:
        keys = keys_of(event, percentage)
        return tuple(SetRegister(node, 0, f"{key}", b"") for key in keys)
    if workload.name == "gset":
        return (AddToSet(node, 0, "elements", element_of(event)),)
    assert workload.name == "gcounter", f"unknown workload {workload.name!r}"
    return (Increment(node, 0, "count", 1),)


@define(eq=False)
class _Schedule:
    """Performs the scheduled writes and crashes of one run."""

    world: World
    workload: Workload
    node: WorknodeId
    random: list[Random]
    restarts: int = 0

    def write(self, host: Host, number: int) -> None:
        event = Event(host.number, number, self.random[host.number])
        self.world.submit(host, *writes_of(self.workload, event, self.node))

    def kill(self, host: Host) -> None:
        self.restarts += 1
        host.die()
        self.world.after(RESTART_US, host.start)


def _has_converged(world: World) -> bool:
    """Whether all hosts are up and store the same entries."""
    if len(world.up) < len(world.hosts):
        return False
    first, *rest = (host.running.replica.port.roots() for host in world.hosts)
    return all(roots == first for roots in rest)


def _prepare_world(topology: Topology, seed: int) -> tuple[World, WorknodeId]:
    """Start a simulated mesh with this topology and one shared item; return it and that id."""
    world = World(seed)
    world.spawn(len(topology), edges=links(topology))
    world.run(until_s=world.now_s + SETTLE_S)
    created = _Created()
    world.watch.add(created)
    founder = world.hosts[0]
    root = founder.running.replica.store.root
    world.submit(founder, Create(root, "shared", nonce=bytes(16)))
    assert world.run_until(
        lambda: created.node != b"" and _has_converged(world), within_s=CONVERGE_S
    )
    world.watch.remove(created)
    world.run(until_s=world.now_s + SETTLE_S)
    return world, created.node


def run_own(
    workload: Workload,
    topology: Topology,
    *,
    seed: int,
    events: int = EVENTS,
    is_churned: bool = False,
) -> OwnMetrics:
    """
    Run this project's own protocol on a benchmark workload, and return its network costs.

    Cost: ten seconds for a hundred writes per host.

    Args:
        workload: The writes.
        topology: The connections between the hosts.
        seed: The seed for all random choices.
        events: Writes per host.
        is_churned: Whether hosts are killed during the run.
    """
    world, node = _prepare_world(topology, seed)
    schedule = _Schedule(
        world, workload, node, [Random(f"{seed} keys {at}") for at in range(len(topology))]
    )
    phases = Random(f"{seed} phases")
    victims = Random(f"{seed} churn")
    meter = _Meter(world)
    world.watch.add(meter)
    begin_us = world.now_us
    for host in world.hosts:
        go_ms = INTERVAL_MS + phases.randint(0, GO_MS_MAX)
        for number in range(1, events + 1):
            due_ms = go_ms + (number - 1) * INTERVAL_MS
            world.at(begin_us + due_ms * _MS_US, schedule.write, host, number)
    if is_churned:
        for at_s in range(CHURN_PERIOD_S // 2, events, CHURN_PERIOD_S):
            victim = world.hosts[victims.randrange(len(world.hosts))]
            world.at(begin_us + at_s * SECOND_US, schedule.kill, victim)
    last_us = begin_us + (events * INTERVAL_MS + GO_MS_MAX) * _MS_US
    world.run(until_s=(last_us + CHECK_MS * _MS_US) / SECOND_US)
    assert world.run_until(
        lambda: _has_converged(world), within_s=CONVERGE_S, step_s=CHECK_MS / 1_000
    )
    return OwnMetrics(
        payload=meter.payload,
        minimum=sum(meter.ops.values()) * (len(topology) - 1),
        messages=meter.messages.total(),
        sent_bytes=meter.octets.total(),
        entries=meter.entries,
        restarts=schedule.restarts,
        duration_ms=(world.now_us - begin_us) // _MS_US,
        kinds={kind: (count, meter.octets[kind]) for kind, count in sorted(meter.messages.items())},
    )
