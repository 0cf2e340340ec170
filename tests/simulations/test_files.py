"""File transfer in the simulator: through relays, around corrupted copies, and under faults."""

import pytest

from simulations.files import FileLoad
from simulations.run import Plan, recover, simulate
from simulations.workload import Load
from simulations.world import World

pytestmark = pytest.mark.full


@pytest.mark.parametrize("seed", range(3))
def test_files_cross_a_line_of_relays_despite_a_crash_and_a_partition(seed: int) -> None:
    world = World(seed)
    hosts = world.spawn(5, edges=[(n, n + 1) for n in range(4)])
    FileLoad(world, 4).start()
    world.partition({0, 1}, {2, 3, 4}, during=(10.0, 30.0))
    world.at(35_000_000, hosts[2].die)
    world.run(until_s=55.0)
    recover(world)
    assert [len(host.blobs.complete) for host in hosts] == [4] * 5
    assert all(len(host.running.links) <= 2 for host in hosts)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.slow) for n in range(1, 12))]
)
def test_files_arrive_intact_under_random_faults(seed: int) -> None:
    faults = ("partitions", "network", "disk_full", "clocks", "pause", "kill", "power_loss")
    load = Load(0.05, 0.05, intruders=0, files=4)
    plan = Plan(seed=seed, nodes=5, minutes=1.0, faults=faults, load=load, overlay="drawn")
    assert simulate(plan).violations == ()
