"""
`python -m tests.bench.width`: short tasks a second past 16 nodes, where not every pair is linked.

All times are the simulator's, since that many real nodes would measure the machine's cores. Each
node has one agent and chooses its own links. Expected: O(nodes) tasks a second.
"""

from __future__ import annotations

import gc

from mesh.core.limits import BEAT_MS
from simulations.latency import REGIONS, wan
from simulations.regional_work import WorkSharingLoad
from simulations.sharing import COLLECT_AFTER
from simulations.world import World

WORK_S = 0.1
TASKS_PER_NODE = 10
NETWORKS = {"one network": ("",), "four regions": REGIONS}


def started(nodes, regions, *, tasks, work_s, seed=0):
    """Return the load of an idle mesh at the moment when its tasks are created."""
    world = World(seed, latency=wan, beat_ms=BEAT_MS)
    world.spawn(nodes, regions=regions, is_open=True)
    world.run(until_s=10)
    load = WorkSharingLoad(world, 1, {"": tasks}, work_s)
    load.starts.only_counts = True
    load.start()
    assert world.run_until(lambda: load.began_s > 0, within_s=60, step_s=0.01)
    return load


def throughput(nodes, regions, seed=0):
    """Return the tasks a second in the middle half and overall, and the share that ran twice."""
    tasks = TASKS_PER_NODE * nodes
    load = started(nodes, regions, tasks=tasks, work_s=WORK_S, seed=seed)

    def reached_s(count):
        assert load.world.run_until(lambda: load.done.total() >= count, within_s=60, step_s=0.005)
        return load.world.now_s - load.began_s

    first_s, third_s, last_s = (reached_s(tasks * share) for share in (0.25, 0.75, 1))
    return tasks / 2 / (third_s - first_s), tasks / last_s, load.starts.restarts / tasks


def burst(nodes, regions, seed=0):
    """With a task for each agent, return the seconds until 95 % run, and the claims per task."""
    load = started(nodes, regions, tasks=nodes, work_s=60, seed=seed)
    world, starts = load.world, load.starts
    assert world.run_until(lambda: len(starts.count) >= 0.95 * nodes, within_s=30, step_s=0.02)
    return world.now_s - load.began_s, (starts.count.total() + load.lost.count) / len(starts.count)


if __name__ == "__main__":
    gc.set_threshold(*COLLECT_AFTER)
    for name, regions in NETWORKS.items():
        for nodes in (16, 20):
            steady, overall, twice = throughput(nodes, regions)
            rates = f"{steady:.0f} tasks a second ({overall:.0f} overall)"
            print(f"{name}, {nodes} nodes: {rates}, {twice:.1%} ran twice")
        took_s, claims = burst(30, regions)
        print(f"{name}, 30 idle nodes: 95% started in {took_s:.1f} s, {claims:.2f} claims a task")
