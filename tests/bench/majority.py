"""
What does a majority cost? The round trips of a step, and the time until a takeover.

Three hosts run in virtual time, in which only the links take time. So a duration divided by the
links' round trip is a count, and the same on every machine.
Expected: one round trip more than by default, two for a `once` step, and no later takeover.
"""

from __future__ import annotations

import time
from contextlib import contextmanager
from statistics import mean
from typing import Final

import mesh
from mesh.testing import Cluster
from tests.bench.measure import Results, Row

HOSTS: Final = ["a", "b", "c"]
ROUND_TRIP_S: Final = 0.1
STEPS: Final = 50
#: A takeover's time depends on how long before its death a host has sent its last heartbeat.
DEATHS_AFTER_S: Final = (1, 4, 7, 10, 13)


def plain(number):
    return number


@mesh.step(name="once {number}", once=True)
def once(number):
    return number


@contextmanager
def service(handler, *, has_majority, workers=HOSTS, jobs=1):
    with Cluster(HOSTS, virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        swarm = m.create("Service", kind="swarm")
        m.set_majority(swarm, HOSTS if has_majority else [])
        cluster.link(HOSTS, HOSTS, delay=ROUND_TRIP_S / 2)
        cluster.converge()
        for node in workers:
            cluster.start(
                node,
                lambda m, node=node: m.serve(
                    lambda task: handler(task, node), under="/Service", jobs=jobs, replay=True
                ),
            )
        cluster.sleep(40)
        yield cluster, m


def round_trips(function, *, has_majority, jobs=1):
    """Return the mean round trips of a step, while *jobs* tasks run on one host."""
    durations_s = []

    def handler(task, _):
        for number in range(STEPS):
            # Model calls take their time, so the jobs do not keep in step.
            time.sleep(1 + task.input * number % 7 / 31)
            began_s = time.monotonic()
            task.step(f"step {number}", function, number)
            durations_s.append(time.monotonic() - began_s)

    with service(handler, has_majority=has_majority, workers=["a"], jobs=jobs) as (_, m):
        list(m.map(range(jobs), under="/Service"))
    assert len(durations_s) == STEPS * jobs
    return round(mean(durations_s) / ROUND_TRIP_S, 2)


def takeover_s(death_after_s, *, has_majority):
    """Return the time from a host's death until another has started its task."""
    starts = []

    def handler(_, node):
        starts.append((node, time.monotonic()))
        if len(starts) == 1:
            time.sleep(60)

    with service(handler, has_majority=has_majority) as (cluster, m):
        m.create("Job", under="/Service")
        cluster.sleep(death_after_s)
        cluster.kill(starts[0][0])
        killed_s = time.monotonic()
        while len(starts) < 2:
            cluster.sleep(1)
        return starts[1][1] - killed_s


def run_benchmark() -> Results:
    rows = []
    for jobs in (1, 8):
        for system, function, has_majority, target in (
            ("default", plain, False, ""),
            ("majority", plain, True, "≤ 1 more"),
            ("majority, once", once, True, "≤ 2 more"),
        ):
            count = round_trips(function, has_majority=has_majority, jobs=jobs)
            rows.append(Row("a step", system, f"jobs={jobs}", count, "round trips", target))
    for system, has_majority in (("default", False), ("majority", True)):
        times_s = [takeover_s(it, has_majority=has_majority) for it in DEATHS_AFTER_S]
        target = "as by default" if has_majority else ""
        rows.append(Row("a takeover", system, f"{len(times_s)} deaths", mean(times_s), "s", target))
    return Results(tuple(rows))
