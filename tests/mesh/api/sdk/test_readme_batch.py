"""The README's batch with a paid call and a budget, but no further option, on a bad day."""

import asyncio
import time
from collections import Counter

import pytest

from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]

HOSTS = ["hub", "second", "third"]
REVIEWS = [f"Review {number}" for number in range(130)]
JOBS = 4
CALL_S = 15
CALL_USD = 0.01
#: The budget is used up while a machine is cut off.
CALLS_MAX = 80
#: The manual's bound: what each job spends in two heartbeats, and the calls that a kill cuts off.
EXCESS_MAX = JOBS * len(HOSTS) * 30 // CALL_S + JOBS


def test_a_deployment_a_kill_and_a_split_keep_the_bill_within_the_bound():
    async def count_words(task):
        bill.append(task.input)
        await asyncio.sleep(CALL_S)
        await task.spend(cost=CALL_USD)
        return {"words": len(task.input.split())}

    async def main(m):
        swarm = await m.create("Reviews", kind="swarm", key="reviews")
        serving = asyncio.create_task(m.serve(count_words, under=swarm, jobs=JOBS))
        async for done in m.map(REVIEWS, under=swarm, key="reviews"):
            results[done.input] = done.result
        serving.cancel()

    def repeats():
        return sum(count - 1 for count in Counter(bill).values())

    bill, results = [], {}
    with Cluster(HOSTS, virtual=True) as cluster, cluster.connect("hub") as m:
        swarm = m.create("Reviews", kind="swarm", key="reviews")
        m.set_budget(swarm, cost=CALLS_MAX * CALL_USD)
        cluster.converge()
        cluster.start(HOSTS, main)
        for host in HOSTS:
            cluster.sleep(CALL_S / 3)
            cluster.stop(host)
            cluster.restart(host)
        assert bill and repeats() == 0

        cluster.sleep(CALL_S / 3)
        cluster.kill("third")
        cluster.restart("third")
        cluster.sleep(CALL_S)
        assert 0 < repeats() <= JOBS
        assert len(bill) < CALLS_MAX

        cluster.partition("second")
        cluster.sleep("2m")
        cluster.heal()
        cluster.sleep("45s")
        assert CALLS_MAX <= len(bill) <= CALLS_MAX + EXCESS_MAX < len(REVIEWS)

        m.set_budget(swarm, cost=100)
        until_s = time.time() + 300
        while len(results) < len(REVIEWS) and time.time() < until_s:
            cluster.sleep(CALL_S)
    assert results == {review: {"words": 2} for review in REVIEWS}
