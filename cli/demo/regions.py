"""The demo's Python swarm: two regions share a backlog, are cut apart, and agree again."""

from __future__ import annotations

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from cli.demo.machines import STEP_TIMEOUT_S, DemoFailed, heading
from mesh.testing import Cluster

REGIONS: Final = ("eu", "us")
#: Tasks for each of the two steps.
TASKS: Final = 20
#: How long the scripted agent takes for a task.
_WORK_S: Final = 0.1


def run() -> None:
    """Run two nodes in this process, each with one agent. Raises DemoFailed."""
    with Cluster({region: region for region in REGIONS}) as cluster:
        heading("1. Two regions have a node and an agent each. Only eu has work, so us steals.")
        with cluster.connect("eu") as session:
            swarm = session.create("EU", kind="swarm", set={"region": "eu"}).id
        _create_tasks(cluster, "eu", swarm, TASKS)
        cluster.converge(STEP_TIMEOUT_S)
        if not _work(cluster)["us"]:
            raise DemoFailed("the idle region took none of the busy region's tasks")
        cluster.converge(STEP_TIMEOUT_S)

        heading("2. The network splits. Each side adds tasks and goes on working.")
        cluster.partition("eu")
        for region in REGIONS:
            _create_tasks(cluster, region, swarm, TASKS // len(REGIONS))
        _work(cluster)
        _show_states(cluster)

        heading("3. The network heals, and both agree again.")
        cluster.heal()
        cluster.converge(STEP_TIMEOUT_S)
        if _show_states(cluster) != {2 * TASKS}:
            raise DemoFailed("a region lacks results after the partition")


def _create_tasks(cluster: Cluster, region: str, swarm: str, count: int) -> None:
    with cluster.connect(region) as session:
        for number in range(count):
            session.create(f"Label review {number} from {region}", under=swarm)


def _work(cluster: Cluster) -> Counter[str]:
    """Run both agents until no task is left, and return how many each has done."""
    done: Counter[str] = Counter()

    def agent(region: str) -> None:
        with cluster.connect(region) as session:
            for task in session.work(until_empty=True):
                with task:
                    time.sleep(_WORK_S)
                    task.result = f"labelled in {region}"
                    done[region] += 1

    with ThreadPoolExecutor() as pool:
        list(pool.map(agent, REGIONS))
    print("     " + ", ".join(f"{region} did {done[region]} tasks" for region in REGIONS))
    return done


def _show_states(cluster: Cluster) -> set[int]:
    """Print what each node has, and return their numbers of completed tasks."""
    counts = set()
    for region in REGIONS:
        with cluster.connect(region) as session:
            count = sum(task.status == "completed" for task in session.list(kind="task"))
            state = session.ask("status")["state_hash"]
        print(f"     {region} knows {count} results, state {state[:16]}", flush=True)
        counts.add(count)
    return counts
