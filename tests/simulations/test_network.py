"""Guarantees of the simulated network, without faults and after each fault heals."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from attrs import define, field

from mesh.core.effects import Effect, Reply
from mesh.core.inputs import (
    Input,
    LinkClosed,
    OutboxDrained,
    OutboxFull,
    Received,
)
from mesh.core.limits import HEARTBEAT_MS, KEEPALIVE_TIMEOUT_MS, OUTBOX_BYTES_MAX
from mesh.core.writes import Create, SetRegister
from mesh.engine.hello import NO_HELLO
from mesh.replica.write.writer import Submitted
from simulations.host import Host
from simulations.latency import HeavyTail, Latency
from simulations.network import FIRST_MESSAGE_US_MAX
from simulations.pipe import End
from simulations.run import is_settled
from simulations.watch import Watcher
from simulations.world import World

TIMEOUT_S = KEEPALIVE_TIMEOUT_MS / 1000, (KEEPALIVE_TIMEOUT_MS + HEARTBEAT_MS) / 1000


@define(eq=False)
class Recorder(Watcher):
    """Records sent and received messages by the receiver's link, and other inputs by time."""

    world: World
    sent_on: dict[int, list[bytes]] = field(factory=lambda: defaultdict(list))
    received_on: dict[int, list[bytes]] = field(factory=lambda: defaultdict(list))
    inputs: list[tuple[float, int, Input]] = field(factory=list)
    created: list[bytes] = field(factory=list)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        self.sent_on[end.peer.link].append(data)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        for item in inputs:
            if isinstance(item, Received):
                self.received_on[item.link].append(item.data)
            else:
                self.inputs.append((self.world.now_s, host.number, item))

    def answered(self, host: Host, reply: Reply) -> None:
        if isinstance(reply.value, Submitted):
            self.created += reply.value.created

    def times(self, kind: type[Input]) -> list[float]:
        return [at_s for at_s, _, item in self.inputs if isinstance(item, kind)]


def pair(latency: Latency | None = None) -> tuple[World, Recorder]:
    """Return a simulation of two synchronized hosts with one item, and its traffic recorder."""
    world = World(seed=4) if latency is None else World(seed=4, latency=latency)
    record = Recorder(world)
    world.watch.add(record)
    world.spawn(2)
    world.run(until_s=10)
    assert is_settled(world)
    root = world.hosts[0].running.replica.store.root
    world.submit(world.hosts[0], Create(root, "task", nonce=bytes(16)))
    world.run(until_s=12)
    record.inputs.clear()
    return world, record


def write(world: World, record: Recorder, number: int, value: object) -> None:
    assert world.submit(world.hosts[number], SetRegister(record.created[0], 0, "notes", value))


def test_messages_come_in_the_order_in_which_they_were_sent() -> None:
    world, record = pair(HeavyTail(50_000))
    for value in range(200):
        write(world, record, value % 2, value)
        world.run(until_s=world.now_s + 0.02)
    world.run(until_s=100)
    assert sum(map(len, record.received_on.values())) > 200
    assert {k: v for k, v in record.received_on.items() if v} == record.sent_on


def test_messages_stalled_by_a_brief_cut_arrive_on_the_same_link() -> None:
    world, record = pair()
    links = [end.link for host in world.hosts for end in world.network.links(host)]
    world.cut([(0, 1), (1, 0)], during=(13, 15))
    world.run(until_s=14)
    write(world, record, 0, "late")
    world.run(until_s=14.9)
    assert not is_settled(world)
    world.run(until_s=16)
    assert is_settled(world)
    assert [end.link for host in world.hosts for end in world.network.links(host)] == links


def test_an_unresponsive_peer_is_dropped_when_the_keepalive_times_out() -> None:
    world, record = pair()
    world.cut([(0, 1), (1, 0)], during=(13, 30))
    world.run(until_s=29)
    closed = record.times(LinkClosed)
    assert len(closed) == 2
    assert all(TIMEOUT_S[0] <= at_s - 13 <= TIMEOUT_S[1] for at_s in closed)
    world.run(until_s=45)
    assert is_settled(world)


def test_one_way_partition_drops_the_link() -> None:
    world, record = pair()
    world.cut([(0, 1)], during=(13, 30))
    world.run(until_s=29)
    first, second = record.times(LinkClosed)
    assert TIMEOUT_S[0] <= first - 13 <= TIMEOUT_S[1]
    assert second - first < 0.1, "the reverse path is up, so the peer is notified"
    world.run(until_s=45)
    assert is_settled(world)


def test_a_full_send_buffer_refuses_and_repair_brings_the_rest() -> None:
    world, record = pair()
    world.network.conditions.degrade("bandwidth", 50_000)
    for _ in range(OUTBOX_BYTES_MAX // 60_000 + 20):
        write(world, record, 0, "x" * 60_000)
    world.run(until_s=30)
    assert len(record.times(OutboxFull)) == 1, "once until it has drained"
    assert record.times(OutboxDrained) == []
    assert all(end.backlog <= OUTBOX_BYTES_MAX for end in world.network.links(world.hosts[0]))
    world.run(until_s=120)
    assert len(record.times(OutboxDrained)) == 1
    world.run(until_s=240)
    assert is_settled(world)
    assert world.watch.faults["bandwidth"] > 0


def test_more_bandwidth_speeds_up_queued_messages() -> None:
    world, record = pair()
    world.network.conditions.degrade("bandwidth", 1_000)
    write(world, record, 0, "x" * 60_000)
    world.run(until_s=20)
    assert not is_settled(world)
    world.heal()
    world.run(until_s=22)
    assert is_settled(world)


def test_half_open_link_is_detected_by_timeout() -> None:
    world, record = pair()
    world.network.half_open(world.network.links(world.hosts[0])[0])
    assert [len(world.network.links(host)) for host in world.hosts] == [0, 1]
    world.run(until_s=25)
    assert record.times(LinkClosed)
    assert [len(world.network.links(host)) for host in world.hosts] == [1, 1]
    assert is_settled(world)


def test_truncated_link_delivers_only_a_prefix() -> None:
    world, record = pair()
    end = world.network.links(world.hosts[0])[0]
    end.truncate_after = 1
    before = len(record.received_on[end.peer.link])
    for value in range(5):
        write(world, record, 0, value)
        world.run(until_s=world.now_s + 0.001)
    world.run(until_s=13)
    assert end.is_closed
    assert len(record.received_on[end.peer.link]) == before + 1
    assert len(record.sent_on[end.peer.link]) > before + 1
    assert world.watch.faults["truncate"] == 1
    world.run(until_s=25)
    assert is_settled(world)


def test_heal_cancels_a_pending_link_truncation() -> None:
    world, record = pair()
    end = world.network.links(world.hosts[0])[0]
    end.truncate_after = 1
    world.heal()
    for value in range(5):
        write(world, record, 0, value)
        world.run(until_s=world.now_s + 1)
    assert not end.is_closed
    assert world.watch.faults["truncate"] == 0


def test_a_link_without_a_hello_is_closed() -> None:
    world, record = pair()
    world.network.conditions.degrade("drop", 1.0)
    world.network.reset(world.network.links(world.hosts[0])[0])
    world.run(until_s=world.now_s + 2)
    opened_s = world.now_s
    world.run(until_s=opened_s + FIRST_MESSAGE_US_MAX / 1_000_000 + 1)
    # Closed either by the link's own timeout or by the engine's equally long hello timeout.
    reasons = {item.reason for _, _, item in record.inputs if isinstance(item, LinkClosed)}
    assert reasons & {"no message came", NO_HELLO}
    world.heal()
    world.run(until_s=world.now_s + 30)
    assert is_settled(world)
