"""Byzantine members: honest hosts converge and expose no invalid data under each behaviour."""

from __future__ import annotations

from functools import lru_cache

import pytest

from mesh.core.writes import Create
from mesh.engine.wire import encode_message
from mesh.gossip.messages import RootsReply
from simulations.attacks.messages import falsify_replies
from simulations.byzantine import HOSTS_PER_ATTACKER, Attacker
from simulations.faults import GROUPS
from simulations.faults.byzantine import ATTACK_FAULTS
from simulations.host import Host
from simulations.run import Plan, Result, simulate, strikes_of
from simulations.scenarios import plan_of
from simulations.strike import SECOND_US, Strike
from simulations.watch import Watcher
from simulations.world import World

pytestmark = pytest.mark.full


KINDS = tuple(GROUPS["byzantine"])
ATTACKER = 2
#: Attacks that violate the protocol, so that honest hosts close the link.
PROTOCOL_VIOLATIONS = ("forges", "replays", "garbage", "lies")


def run_attack(*kinds: str) -> tuple[Result, World]:
    """Simulate five hosts for a minute, during most of which one runs these Byzantine attacks."""
    worlds: list[World] = []
    strikes = tuple(Strike(5 * SECOND_US, 50 * SECOND_US, kind, (ATTACKER,)) for kind in kinds)

    def keep(world: World) -> Watcher:
        worlds.append(world)
        return Watcher()

    plan = Plan(seed=12, nodes=5, minutes=1, strikes=strikes)
    return simulate(plan, watchers=(keep,)), worlds[0]


#: Tests share one run per attack.
cached_attack = lru_cache(maxsize=len(KINDS))(run_attack)


def attacker_of(world: World) -> Attacker:
    attacker = world.hosts[ATTACKER].attacker
    assert attacker is not None
    assert attacker.is_compromised
    return attacker


def invalid_data(world: World) -> list[str]:
    """List the attacker's forged or unauthorized writes that honest hosts store or expose."""
    attacker = attacker_of(world)
    found = []
    for host in world.honest:
        replica = host.running.replica
        found += [
            f"{host.name} holds {entry_id.hex()}"
            for entry_id in attacker.forged
            if _stores(host, entry_id)
        ]
        found += [
            f"{host.name} shows {node.hex()}"
            for node in attacker.created
            if replica.store.exists(node)
        ]
    return found


def _stores(host: Host, entry: bytes) -> bool:
    return bool(host.disk.store.entries_by_id((entry,)))


def refusals(world: World) -> int:
    """Count how often honest hosts closed a link to the attacker because of its messages."""
    peer = ("peer", world.hosts[ATTACKER].signer.public)
    return sum(
        line.event == "peer.refused" and peer in line.fields
        for host in world.honest
        for line in host.lines
    )


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
def test_each_byzantine_fault_takes_effect_and_harms_no_honest_host(kind: str) -> None:
    result, world = cached_attack(kind)
    assert result.violations == ()
    assert result.converged_after_s is not None
    assert result.faults[kind] > 5
    assert len(world.honest) == 4
    assert invalid_data(world) == []
    if kind in PROTOCOL_VIOLATIONS:
        assert refusals(world) > 0


@pytest.mark.full
def test_honest_hosts_keep_writing_during_a_flood() -> None:
    result, _ = cached_attack("floods")
    calm = simulate(Plan(seed=5, nodes=5, minutes=1, strikes=()))
    assert result.violations == ()
    assert result.entries > calm.entries / 2


@pytest.mark.full
def test_an_attacker_survives_the_garbage_of_another() -> None:
    _, world = run_attack("lies")
    attacker = attacker_of(world)
    falsify_replies(attacker)
    attacker.received.append((7, b"\x92\x07\xc3"))
    reply = encode_message(RootsReply(bytes(32), bytes(32), 1, equal=False))
    assert attacker.filters["lies"](7, reply) == reply


@pytest.mark.full
def test_several_kinds_at_once_are_survived() -> None:
    result, world = cached_attack("forks_data", "forks_authority", "lies", "replays", "future")
    assert result.violations == ()
    assert invalid_data(world) == []
    assert len(result.faults) >= 5


@pytest.mark.full
def test_fork_proof_reaches_all_hosts_and_ends_the_authors_log() -> None:
    _, world = cached_attack("forks_data")
    author = world.hosts[ATTACKER].signer.public
    for host in world.honest:
        assert (author, 1) in host.running.replica.forked()


def test_writes_acknowledged_before_turning_byzantine_are_kept() -> None:
    _, world = cached_attack("forks_data")
    attacker = attacker_of(world)
    fork = attacker.branches["data"][0][0].header.seq
    before = [entry for entry in attacker.log(1) if entry.header.seq < fork]
    assert before
    for host in world.honest:
        table = host.running.replica.table
        assert all(table.should_apply(table.number[entry.id]) for entry in before)


@pytest.mark.full
def test_same_seed_gives_the_same_byzantine_behaviour() -> None:
    assert run_attack("garbage")[0] == run_attack("garbage")[0]


@pytest.mark.full
def test_founder_and_majority_stay_honest() -> None:
    strikes = tuple(Strike(SECOND_US, 20 * SECOND_US, "replays", (n,)) for n in range(6))
    worlds: list[World] = []

    def keep(world: World) -> Watcher:
        worlds.append(world)
        return Watcher()

    plan = Plan(seed=5, nodes=6, minutes=0.5, strikes=strikes)
    assert simulate(plan, watchers=(keep,)).violations == ()
    assert [host.number for host in worlds[0].hosts if not host.is_honest] == [1, 2]


@pytest.mark.full
@pytest.mark.parametrize("nodes", [3, 6])
def test_the_scenario_schedules_all_attacks_at_any_size(nodes: int) -> None:
    result = simulate(plan_of("byzantine", nodes=nodes, minutes=0.6))
    assert result.violations == ()
    assert set(result.faults) == set(KINDS)


def test_at_most_a_third_of_the_scenarios_hosts_are_byzantine() -> None:
    for nodes in range(2, 40):
        strikes = strikes_of(plan_of("byzantine", nodes=nodes))
        attackers = {number for strike in strikes for number in strike.hosts}
        assert {strike.kind for strike in strikes} == set(KINDS)
        assert 0 not in attackers
        assert len(attackers) == max(1, min(4, nodes // HOSTS_PER_ATTACKER))


@pytest.mark.slow
def test_all_attacks_occur_with_the_scenario_defaults() -> None:
    for seed in range(3):
        result = simulate(plan_of("byzantine", seed=seed))
        assert result.violations == ()
        assert set(result.faults) == set(KINDS)


@pytest.mark.full
def test_attacks_continue_while_their_victims_are_down() -> None:
    kills = tuple(
        Strike(at_s * SECOND_US, 8 * SECOND_US, "kill", (host,))
        for at_s in range(10, 50, 10)
        for host in (0, 1, 3)
    )
    strikes = (Strike(5 * SECOND_US, 50 * SECOND_US, "lies", (ATTACKER,)), *kills)
    result = simulate(Plan(seed=5, nodes=5, minutes=1, strikes=strikes))
    assert result.violations == ()
    assert result.faults["lies"] > 0
    assert result.faults["kill"] > 0


@pytest.mark.parametrize(
    ("group", "kind", "leaves"), [("processes", "double", [2, 4]), ("byzantine", "replays", [2])]
)
def test_the_only_link_between_two_hosts_stays_honest(
    group: str, kind: str, leaves: list[int]
) -> None:
    world = World(seed=5)
    world.spawn(5, edges=[(0, 1), (1, 2), (0, 3), (3, 4)])
    for number in range(5):
        strike = Strike(0, 20 * SECOND_US, kind, (number,))
        GROUPS[group][kind].begin(world, strike)
    world.run(until_s=world.now_s + 10)
    # Both leaf hosts may be cloned, but only one of five hosts may be Byzantine.
    assert [host.number for host in world.hosts[:5] if not host.is_honest] == leaves


@pytest.mark.parametrize(("ahead_ms", "attackers"), [(0, [2, 3]), (3_600_000, [])])
def test_no_host_is_compromised_before_one_that_depends_on_it(
    ahead_ms: int, attackers: list[int]
) -> None:
    """Future timestamps delay the compromise of a host, possibly until the run ends."""
    world = World(seed=5)
    world.spawn(6, edges=[(0, 1), (0, 2), (0, 4), (0, 5), (2, 3)])
    world.run(until_s=world.now_s + 10)
    leaf = world.hosts[3]
    leaf.clock.step(ahead_ms, world.now_us)
    leaf.clock_changed()
    world.submit(leaf, Create(leaf.running.replica.store.root, "task", nonce=bytes(16)))
    for number in (3, 2):
        ATTACK_FAULTS["replays"].begin(world, Strike(0, 20 * SECOND_US, "replays", (number,)))
    world.run(until_s=world.now_s + 15)
    assert [host.number for host in world.hosts if not host.is_honest] == attackers
