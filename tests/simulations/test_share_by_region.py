"""`share_by=region` on the real engine. The checkers `paid once` and `kept in region` judge it."""

from random import Random

import pytest

from mesh.core.limits import BEAT_MS
from simulations.regional_work import BEGIN_S, WorkSharingLoad
from simulations.shared_swarm import SharedSwarm
from simulations.world import World
from tests.tiers import tiered

pytestmark = pytest.mark.full
REGIONS = ("us-east", "eu", "us-west")


@pytest.mark.parametrize("seed", tiered(range(12), quick=0, full=2))
def test_each_region_finishes_its_own_tasks_while_all_are_apart(seed):
    random = Random(seed)
    regions = REGIONS[: 2 + seed % 2]
    world = World(seed, beat_ms=BEAT_MS)
    hosts = world.spawn(len(regions) * random.randint(1, 2), regions=regions)
    swarm = SharedSwarm(world, is_by_region=True)
    tasks = {region: random.choice([6, 40]) for region in regions} | {"eu": 60, "": 10}
    load = WorkSharingLoad(world, 2, tasks, 5.0, swarm=swarm)
    load.start()
    world.run(until_s=BEGIN_S + random.uniform(2, 12))
    world.partition(*({it.number for it in hosts if it.region == name} for name in regions))
    world.run(until_s=world.now_s + 220)
    for host in hosts:
        ready = load.backlog(host).search.ready(host.now.wall_ms, (host.region,))
        assert not list(ready)
    world.heal()
    assert world.run_until(lambda: load.makespan_s is not None, within_s=120)
