"""Under any faults an exclusive task has at most one holder, and work resumes afterwards."""

from __future__ import annotations

import pytest

from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.ops import NS_SELF
from capability.permit import Voters
from mesh.core.writes import Create, SetRegister
from mesh.worknode.state.record import VOTERS
from simulations.host import Host
from simulations.watch import Violation
from simulations.world import SECOND_US, World
from tests.simulations.exclusive_tasks import ExclusiveTaskLoad, inject_faults
from tests.tiers import Campaign, tiered

#: Within the time for which a parked claim counts, and beyond it.
BEHIND_MS = (90_000, 3_600_000)


def competition(seed: int, *, hosts: int, tasks: int, finish_rate: float = 0) -> ExclusiveTaskLoad:
    """Start agents on all hosts that compete for the same tasks; three hosts vote."""
    world = World(seed, signatures="ed25519")
    world.spawn(hosts)
    founder = world.hosts[0]
    keys = tuple(sorted(host.signer.public for host in world.hosts[:3]))
    root, wanted = founder.running.replica.store.root, []
    for number in range(tasks):
        nonce = bytes([number]) * 16
        task = worknode_id(root, CLASS_OWN, own_key(founder.signer.public, nonce))
        group = Voters(nonce, keys).encode()
        create = Create(root, "task", nonce=nonce, is_exclusive=True)
        world.submit(founder, create, SetRegister(task, NS_SELF, VOTERS[1], group))
        wanted.append(task)
    world.run(until_s=world.now_s + 20)
    agents = ExclusiveTaskLoad(world, wanted, finish_rate)
    agents.start()
    return agents


def run_with_faults(seed: int, *, hosts: int, tasks: int, minutes: int) -> ExclusiveTaskLoad:
    """With every other seed, one of the voters loses its disk and never returns."""
    agents = competition(seed, hosts=hosts, tasks=tasks)
    world = agents.world
    if seed % 2:
        lost, after_us = 1 + seed // 2 % 2, world.random.randrange(minutes * 60 * SECOND_US)
        world.after(after_us, lose_host, world.hosts[lost])
    inject_faults(world, seed, for_s=minutes * 60)
    # After healing, no agent keeps waiting for a decision that it missed.
    before = agents.acquired
    world.run(until_s=world.now_s + 60)
    assert agents.acquired > before + tasks, "no progress after healing"
    return agents


def run_with_wrong_clocks(seed: int, *, minutes: int = 3) -> ExclusiveTaskLoad:
    """
    Let the agents finish tasks, while one host after another has a clock that is behind.

    With every other seed, a member is revoked with all that it has written.
    """
    agents = competition(seed, hosts=5, tasks=3, finish_rate=0.5)
    world = agents.world
    for minute in range(minutes):
        host, behind_ms = world.random.choice(world.hosts), world.random.choice(BEHIND_MS)
        world.after(minute * 60 * SECOND_US, step_clock, host, -behind_ms)
        world.after((minute * 60 + 45) * SECOND_US, step_clock, host, behind_ms)
    if seed % 2:
        world.after(world.random.randrange(minutes * 60 * SECOND_US), agents.revoke, world.hosts[4])
    inject_faults(world, seed, for_s=minutes * 60)
    before = agents.acquired
    world.run(until_s=world.now_s + 120)
    assert agents.acquired > before + 3, "no progress after healing"
    return agents


def step_clock(host: Host, by_ms: int) -> None:
    host.clock.step(by_ms, host.world.now_us)
    host.clock_changed()


def lose_host(host: Host) -> None:
    """Destroy a host's disk and key, so that it can never return as the same member."""
    host.die(is_power_loss=True)
    host.is_gone, host.is_honest = True, False


@pytest.mark.parametrize("seed", tiered(range(2), quick=0, full=1))
def test_exclusive_task_never_has_two_holders(seed: int) -> None:
    agents = run_with_faults(seed, hosts=5, tasks=3, minutes=3)
    assert agents.acquired > 20 and agents.handovers > 2


@pytest.mark.parametrize("seed", tiered(range(1, 7), quick=0, full=1))
def test_finished_task_runs_again_only_after_a_reopening(seed: int) -> None:
    assert run_with_wrong_clocks(seed).reopenings > 2


@pytest.mark.slow
def test_many_histories(campaign: Campaign) -> None:
    for seed in campaign():
        run_with_faults(seed, hosts=5, tasks=3, minutes=3)
        run_with_wrong_clocks(seed)


@pytest.mark.slow
def test_voters_that_grant_a_finished_task_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesh.engine.vote_lookups._is_closed", lambda *_: False)
    with pytest.raises(Violation, match="has finished"):
        for seed in range(6):
            run_with_wrong_clocks(seed)


@pytest.mark.slow
def test_a_seeded_bug_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bug: the leader treats every claim as ended, and claimants rely on it."""
    monkeypatch.setattr("mesh.engine.vote_lookups._is_held_elsewhere", lambda *_: False)
    monkeypatch.setattr("mesh.engine.vote_lookups._is_over", lambda _replica, _held: True)
    with pytest.raises(Violation, match="is held by host"):
        run_with_faults(0, hosts=5, tasks=3, minutes=5)
