"""
What does virtual time cost? `python -m tests.bench.virtual_time [split|idle|day]…`

Each trial has four nodes in two regions, each with a worker of two jobs, and reports CPU time.
Expected: O(simulated seconds) without `leap`, and O(events) with it.
"""

from __future__ import annotations

import argparse
import platform
import time
from contextlib import contextmanager

from mesh.testing import Cluster

NODES = {"eu-1": "eu", "eu-2": "eu", "us-1": "us", "us-2": "us"}
IDLE_S = 60


@contextmanager
def service(handler):
    with Cluster(NODES, virtual=True, seed=1) as cluster, cluster.connect("eu-1") as web:
        web.create("Orders", kind="swarm")
        cluster.converge()
        for region in ("eu", "us"):
            cluster.start(region, lambda m: m.serve(handler, under="/Orders", jobs=2, replay=True))
        yield cluster, web


def order(task):
    task.step("charge", lambda: time.sleep(3))
    return task.step("ship", lambda: time.sleep(20) or time.strftime("%H:%M:%S"))


def split():
    began_s = time.process_time()
    with service(order) as (cluster, web):
        for number in range(20):
            web.create(f"Order {number}", under="/Orders")
        cluster.sleep("30s")
        cluster.link("eu", "us", silent=True)
        cluster.sleep("10m", leap=True)
        cluster.heal()
        repeated = len(cluster.verdict().repeated)
    used_s = time.process_time() - began_s
    return f"a ten-minute split: {used_s:.1f} s, or 1/{600 / used_s:.0f}; {repeated} repeated steps"


def idle():
    with service(order) as (cluster, _):
        # A node does some things only once, in its first minute.
        cluster.sleep("70s")
        began_s = time.process_time()
        cluster.sleep(IDLE_S)
        return f"an idle second: {1_000 * (time.process_time() - began_s) / IDLE_S:.1f} ms"


def day():
    began_s = time.process_time()
    woken = []
    with service(lambda task: woken.append(task.sleep("6h"))) as (cluster, web):
        web.schedule("0 * * * *", "Report", key="report", under="/Orders", timezone="UTC")
        cluster.sleep("24h", leap=True)
    used_s = time.process_time() - began_s
    return f"a day with an hourly schedule: {used_s:.1f} s; {len(woken)} tasks have woken"


TRIALS = {"split": split, "idle": idle, "day": day}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trials", nargs="*", help=", ".join(TRIALS))
    print(f"CPU time with Python {platform.python_version()} on {platform.machine()}")
    names = parser.parse_args().trials or TRIALS
    # The first cluster of a process also imports the node.
    with service(order) as (cluster, web):
        web.create("Order", under="/Orders")
        cluster.sleep("90s")
    for name in names:
        print(TRIALS[name](), flush=True)


if __name__ == "__main__":
    main()
