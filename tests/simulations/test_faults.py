"""Every kind of fault takes effect and is survived."""

from __future__ import annotations

from random import Random

import pytest

from mesh.core.writes import Create
from simulations.faults import FAULTS, GROUPS, kinds
from simulations.faults.sampling import has_recovered_log, is_expendable
from simulations.run import Plan, simulate, strikes_of
from simulations.strike import Strike
from simulations.world import World
from tests.tiers import tiered

pytestmark = pytest.mark.full


@pytest.mark.parametrize("kind", tiered(FAULTS, quick=6))
def test_each_fault_takes_effect_and_is_survived(kind: str) -> None:
    plan = Plan(
        seed=1,
        nodes=4,
        minutes=1,
        faults=(kind,),
        all_kinds=True,
        latency="wan",
        regions=("us-east", "eu"),
    )
    result = simulate(plan)
    assert result.violations == ()
    assert result.faults.get(kind, 0) > 0
    assert result.converged_after_s is not None


def test_fault_group_expands_to_its_kinds() -> None:
    assert kinds(["clocks", "kill", "drift"]) == ("drift", "step", "freeze", "kill")
    assert set(kinds(GROUPS)) == set(FAULTS)


def test_an_unknown_name_lists_the_choices() -> None:
    with pytest.raises(ValueError, match=r"'gremlins'; choose from partitions, .*halves"):
        kinds(["gremlins"])


def test_each_run_enables_different_kinds() -> None:
    subsets = {frozenset(s.kind for s in strikes_of(Plan(seed=n, nodes=5))) for n in range(8)}
    assert len(subsets) == 8


@pytest.mark.parametrize("kind", FAULTS)
@pytest.mark.parametrize("hosts", [1, 2, 3, 40])
def test_fault_can_be_generated_for_any_number_of_hosts(kind: str, hosts: int) -> None:
    random = Random(7)
    for _ in range(20):
        drawn = FAULTS[kind].draw(random, hosts)
        assert all(0 <= number < hosts for number in drawn.hosts)
        assert drawn.for_us >= 0


def test_a_host_that_others_depend_on_stays_honest() -> None:
    world = World(1)
    hosts = world.spawn(4, edges=[(0, 1), (1, 2), (2, 3)])
    assert [is_expendable(world, host) for host in hosts] == [True, False, False, True]
    FAULTS["double"].begin(world, Strike(0, 0, "double", (1,)))
    assert world.honest == hosts
    FAULTS["double"].begin(world, Strike(0, 0, "double", (3,)))
    assert world.honest == hosts[:3]
    assert not is_expendable(world, hosts[1])
    full_mesh = World(1)
    assert all(is_expendable(full_mesh, host) for host in full_mesh.spawn(3))


def test_no_host_loses_entries_that_a_restored_host_needs() -> None:
    world = World(1)
    hosts = world.spawn(3)
    world.run(until_s=5.0)
    restore, damage = Strike(0, 1, "put_back", (0,)), Strike(0, 0, "damage", (1,), amount=3)
    FAULTS["put_back"].begin(world, restore)
    root = hosts[0].running.replica.store.root
    world.submit(hosts[0], Create(root, "task", nonce=bytes(16)))
    world.run(until_s=8.0)
    FAULTS["put_back"].end(world, restore)
    assert not hosts[0].is_up
    FAULTS["damage"].begin(world, damage)
    FAULTS["join"].begin(world, Strike(1, 0, "join", (1,)))
    world.run(until_s=9.0)
    assert hosts[1].is_up
    assert len(world.hosts) == 3
    # The restored host has reached the others and recovered its log.
    world.run(until_s=60.0)
    assert has_recovered_log(hosts[0])
    FAULTS["damage"].begin(world, damage)
    assert not hosts[1].is_up


def test_no_host_joins_through_a_home_that_peers_may_refuse() -> None:
    world = World(1)
    world.spawn(4)
    world.run(until_s=5.0)
    FAULTS["double"].begin(world, Strike(0, 20, "double", (3,)))
    for number in (3, 2):
        FAULTS["join"].begin(world, Strike(number, 0, "join", (number,)))
    world.run(until_s=8.0)
    assert [host.name for host in world.hosts if host.name.startswith("late")] == ["late2"]
