"""A field decided by voters is a linearizable register under any faults."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.ops import NS_CONFIG
from capability.permit import Voters
from mesh.consensus.registers import Change, ChangeResult, Registers, key_of
from mesh.core.writes import Create, SetRegister
from mesh.worknode.system.levels import LEVEL_PREFIX, Level
from simulations.watch import Violation
from simulations.world import World
from tests.simulations.consensus_fields import FIELD, ConsensusFieldLoad
from tests.simulations.exclusive_tasks import inject_faults
from tests.tiers import Campaign, tiered

pytestmark = pytest.mark.full


FAULTS = (
    *("halves", "minority", "isolated", "bridge", "one_way", "flapping"),
    *("drop", "duplicate", "reorder", "reset", "half_open"),
    *("drift", "step", "freeze", "pause", "kill", "power_loss", "crash_storm"),
    *("slow_disk", "commit_lost", "commit_kept", "torn_commit"),
)


def run_with_faults(seed: int, *, hosts: int, nodes: int, for_s: int) -> ConsensusFieldLoad:
    """Simulate agents that race to change fields under faults; three hosts form the Raft group."""
    world = World(seed, signatures="ed25519")
    world.spawn(hosts)
    founder = world.hosts[0]
    root, changed = founder.running.replica.store.root, []
    keys = tuple(sorted(host.signer.public for host in world.hosts[:3]))
    level = Level("consensus", root, (Voters(b"l" * 16, keys).encode(),))
    world.submit(founder, SetRegister(root, NS_CONFIG, LEVEL_PREFIX + FIELD, level.to_value()))
    for number in range(nodes):
        nonce = bytes([number]) * 16
        world.submit(founder, Create(root, "project", nonce=nonce))
        changed.append(worknode_id(root, CLASS_OWN, own_key(founder.signer.public, nonce)))
    world.run(until_s=world.now_s + 20)
    agents = ConsensusFieldLoad(world, changed)
    agents.start()
    inject_faults(world, seed, for_s=for_s, faults=FAULTS)
    # After healing, no agent keeps waiting for a decision that it missed.
    before = agents.succeeded
    world.run(until_s=world.now_s + 30)
    assert agents.succeeded > before + nodes, "no progress after healing"
    # One voter is lost with its disk; the others are still a majority.
    before = agents.succeeded
    world.hosts[seed % 3].die(is_power_loss=True)
    world.run(until_s=world.now_s + 20)
    assert agents.succeeded > before + nodes, "no progress with one voter down"
    agents.stop()
    world.run(until_s=world.now_s + 15)
    agents.check()
    for node in changed:
        assert len({agents.decided_value(host, node) for host in world.up}) == 1
    return agents


@pytest.mark.parametrize("seed", tiered(range(2), quick=1))
def test_field_is_linearizable(seed: int) -> None:
    agents = run_with_faults(seed, hosts=4, nodes=2, for_s=10)
    assert agents.succeeded > 20 and agents.lost_race > 5


@pytest.mark.full
def test_field_is_linearizable_after_voters_forget_the_value(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # All but the last few registers are dropped as soon as they are in the leader's log.
    monkeypatch.setattr("mesh.consensus.group.EVICTION_THRESHOLD", 1)
    monkeypatch.setattr("mesh.consensus.group.REGISTERS_MAX", 4)
    monkeypatch.setattr("mesh.consensus.registers.REGISTERS_MAX", 4)
    assert run_with_faults(5, hosts=4, nodes=4, for_s=10).succeeded > 20


@pytest.mark.slow
def test_many_histories(campaign: Campaign) -> None:
    for seed in campaign():
        run_with_faults(seed, hosts=4, nodes=2, for_s=25)


@pytest.mark.slow
def test_a_seeded_bug_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bug: voters accept every change, so a concurrent write is lost."""
    apply = Registers.apply

    def apply_unconditionally(fields: Registers, index: int, change: Change) -> ChangeResult | None:
        known = fields.known.get(key_of(change.ask))
        after = 0 if known is None else known.index
        return apply(fields, index, evolve(change, ask=evolve(change.ask, after=after)))

    monkeypatch.setattr(Registers, "apply", apply_unconditionally)
    with pytest.raises(Violation, match="linearizability"):
        run_with_faults(0, hosts=4, nodes=2, for_s=10)
