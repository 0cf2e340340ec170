"""A claim is confirmed once the connected peers have seen it and their own claims have arrived."""

from __future__ import annotations

from itertools import permutations
from types import SimpleNamespace

import pytest
from attrs import define, field

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from crdt.cells import dot_entry
from mesh.core.effects import Reply, Send
from mesh.core.inputs import Confirm, Now
from mesh.core.limits import BEAT_MS, KEEPALIVE_TIMEOUT_MS
from mesh.core.ports import Peer
from mesh.core.writes import ClaimTask, Create
from mesh.engine import hello
from mesh.swarm.confirmations import (
    CONFIRM_MS_MAX,
    FEATURE_CONFIRM,
    QUIET_MS,
    RIVAL_MS_MAX,
    UNASKED_MS_MAX,
    Confirmations,
    Seen,
    Written,
)
from mesh.swarm.heartbeats import Beats
from mesh.swarm.selection import PROPAGATION_S
from simulations.host import Host
from simulations.watch import Watcher
from simulations.world import World

pytestmark = pytest.mark.full


@define(eq=False)
class Scene(Watcher):
    """Hosts with heartbeats on links that take the same time in each direction."""

    world: World
    #: By (host, request): the time of the reply, and each task's holder at that time.
    replies: dict[tuple[int, int], float] = field(factory=dict)
    holders: dict[tuple[int, int], dict[WorknodeId, bytes]] = field(factory=dict)
    tasks: list[WorknodeId] = field(factory=list)

    @classmethod
    def of(cls, hosts: int, *, latency_ms: int, tasks: int = 2, edges=None) -> Scene:
        world = World(1, latency=lambda *_: 1000 * latency_ms, beat_ms=BEAT_MS)
        scene = cls(world)
        founder = world.spawn(hosts, edges=edges)[0]
        root = founder.running.replica.store.root
        for key in (b"%d" % number for number in range(tasks)):
            world.submit(founder, Create(root, "task", shared_key=key))
            scene.tasks.append(worknode_id(root, CLASS_SHARED, key))
        scene.run(20)
        world.watch.add(scene)
        return scene

    def run(self, seconds: float) -> None:
        self.world.run(until_s=self.world.now_s + seconds)

    def claim(self, host: Host, task: WorknodeId) -> tuple[int, int]:
        """Claim a task and ask for its confirmation."""
        self.world.submit(host, ClaimTask(task, 45_000))
        request = host.next_request()
        host.put(Confirm(request))
        return host.number, request

    def confirmation_s(self, host: Host, task: WorknodeId) -> float:
        began_s, request = self.world.now_s, self.claim(host, task)
        self.run(3)
        return self.replies[request] - began_s

    def answered(self, host: Host, reply: Reply) -> None:
        store, key = host.running.replica.store, (host.number, reply.request)
        claims = {task: store.task_state(task).holder for task in self.tasks}
        self.replies[key] = self.world.now_s
        self.holders[key] = {t: store.order(dot_entry(c.at))[0] for t, c in claims.items() if c}


@pytest.mark.parametrize("latency_ms", [1, 150, 700])
def test_concurrent_claimants_agree_on_the_winner_when_confirmed(latency_ms: int) -> None:
    scene = Scene.of(3, latency_ms=latency_ms)
    task = scene.tasks[0]
    requests = [scene.claim(host, task) for host in scene.world.hosts]
    scene.run(3)
    assert len({scene.holders[request][task] for request in requests}) == 1


@pytest.mark.parametrize("hosts", [1, 3])
def test_confirmation_has_no_fixed_delay(hosts: int) -> None:
    scene = Scene.of(hosts, latency_ms=1)
    assert scene.confirmation_s(scene.world.hosts[0], scene.tasks[0]) < PROPAGATION_S


def test_a_peer_that_does_not_answer_is_awaited_once() -> None:
    scene = Scene.of(2, latency_ms=1)
    scene.world.partition({0}, {1})
    first, second = (scene.confirmation_s(scene.world.hosts[0], task) for task in scene.tasks)
    assert first == pytest.approx(CONFIRM_MS_MAX / 1000, abs=0.1)
    assert second < PROPAGATION_S


def test_older_peers_are_given_a_fixed_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hello, "FEATURES", hello.FEATURES & ~FEATURE_CONFIRM)
    scene = Scene.of(2, latency_ms=1)
    assert (
        PROPAGATION_S
        <= scene.confirmation_s(scene.world.hosts[0], scene.tasks[0])
        < 2 * PROPAGATION_S
    )


def slow_down(scene: Scene, seconds: int) -> None:
    """Delay all messages gradually, as growing queues do, so that no link times out."""
    numbers = [host.number for host in scene.world.hosts]
    for _ in range(2 * seconds):
        scene.world.network.conditions.slow_down(permutations(numbers, 2), 500_000)
        scene.run(2)


@pytest.mark.parametrize("lag_s", [3, 6])
def test_claimants_that_lag_still_agree_on_each_winner(lag_s: int) -> None:
    scene = Scene.of(3, latency_ms=1, tasks=23)
    hosts = scene.world.hosts
    for host, task in zip(hosts, scene.tasks, strict=False):
        scene.claim(host, task)
    slow_down(scene, lag_s)
    races = {}
    for task in scene.tasks[3:]:
        races[task] = [scene.claim(host, task) for host in hosts]
        scene.run(0.5)
    scene.run(RIVAL_MS_MAX / 1000)
    for task, requests in races.items():
        assert len({scene.holders[request][task] for request in requests}) == 1


def test_a_slow_peer_that_claims_nothing_holds_up_no_work() -> None:
    scene = Scene.of(2, latency_ms=1)
    scene.confirmation_s(scene.world.hosts[0], scene.tasks[0])
    slow_down(scene, 5)
    waited_s = scene.confirmation_s(scene.world.hosts[0], scene.tasks[1])
    assert waited_s == pytest.approx(CONFIRM_MS_MAX / 1000, abs=0.1)


def test_a_rival_that_is_cut_off_is_awaited_until_its_link_closes() -> None:
    scene = Scene.of(2, latency_ms=1)
    scene.confirmation_s(scene.world.hosts[1], scene.tasks[0])
    scene.world.partition({0}, {1})
    request = scene.claim(scene.world.hosts[0], scene.tasks[1])
    scene.run(KEEPALIVE_TIMEOUT_MS / 1000 + 0.5)
    assert request in scene.replies


def lone_machine(lengths: dict[bytes, int]) -> Confirmations:
    """Return the machine of the node `own`, with a link to `peer` and lanes of *lengths*."""
    port = SimpleNamespace(row=lambda author, _: SimpleNamespace(seq=lengths[author]))
    beats = Beats(b"", SimpleNamespace(public=b"own"), None, None, None)
    machine = Confirmations(port, beats, lambda message: message)
    machine.ready(1, Peer(b"peer", FEATURE_CONFIRM, (), ""), Now(0, 0))
    return machine


def test_messages_that_keep_overtaking_their_entries_are_still_answered() -> None:
    machine, now = lone_machine(lengths := {b"own": 1, b"peer": 0}), Now(0, 0)
    machine.confirm(Confirm(7), now)
    for seq in (1, 2, 3):
        assert machine.handle(1, Written(seq), now) + machine.handle(1, Seen(1, seq), now) == []
    lengths[b"peer"] = 1
    assert machine.tick(now) == [Send(1, Seen(1, 1)), Reply(7)]
    lengths[b"peer"] = 3
    assert machine.tick(now) == [Send(1, Seen(3, 1))]


def test_a_rival_that_never_answers_is_awaited_once() -> None:
    machine = lone_machine({b"own": 1, b"peer": 0})
    machine.handle(1, Written(0), Now(0, 0))
    machine.confirm(Confirm(7), Now(0, 0))
    assert machine.deadline == RIVAL_MS_MAX
    assert machine.tick(late := Now(RIVAL_MS_MAX, 0)) == [Reply(7)]
    assert machine.confirm(Confirm(8), late) == [Reply(8)]


def busy_chain(latency_ms: int, skew_ms: int = 0) -> Scene:
    """Return a line of four hosts, whose ends have just claimed a task each."""
    scene = Scene.of(4, latency_ms=latency_ms, tasks=3, edges=[(0, 1), (1, 2), (2, 3)])
    first, *_, last = scene.world.hosts
    last.clock.step(skew_ms, scene.world.now_us)
    scene.claim(last, scene.tasks[0])
    assert scene.confirmation_s(first, scene.tasks[1]) >= PROPAGATION_S - 0.001
    return scene


@pytest.mark.parametrize("latency_ms", [2, 15, 60, 200])
def test_unconnected_nodes_are_awaited_for_their_measured_delay(latency_ms: int) -> None:
    scene = busy_chain(latency_ms)
    first, *_, last = scene.world.hosts
    began_s, task = scene.world.now_s, scene.tasks[2]
    requests = [scene.claim(host, task) for host in (first, last)]
    scene.run(1)
    assert len({scene.holders[request][task] for request in requests}) == 1
    for request in requests:
        assert 3 * latency_ms < 1000 * (scene.replies[request] - began_s) < 5 * latency_ms + 15


@pytest.mark.parametrize("later_ms", [0, 10, 60, 110])
def test_claimants_that_meet_through_a_distant_hub_agree_on_the_winner(later_ms: int) -> None:
    scene = Scene.of(3, latency_ms=60, edges=[(0, 1), (0, 2)])
    _, first, second = scene.world.hosts
    requests = [scene.claim(first, task := scene.tasks[0])]
    scene.run(later_ms / 1000)
    requests.append(scene.claim(second, task))
    scene.run(3)
    assert len({scene.holders[request][task] for request in requests}) == 1


@pytest.mark.parametrize("skew_ms", [5_000, -5_000])
def test_a_wrong_clock_costs_a_limited_wait(skew_ms: int) -> None:
    scene = busy_chain(2, skew_ms)
    waited_s = scene.confirmation_s(scene.world.hosts[0], scene.tasks[2])
    assert waited_s == pytest.approx(UNASKED_MS_MAX / 1000, abs=0.015)


def test_a_quiet_time_costs_the_fixed_wait() -> None:
    scene = busy_chain(2)
    scene.run(QUIET_MS / 1000)
    waited_s = scene.confirmation_s(scene.world.hosts[0], scene.tasks[2])
    assert waited_s == pytest.approx(PROPAGATION_S, abs=0.015)
