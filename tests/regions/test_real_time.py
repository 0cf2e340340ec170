"""A silent cut between two regions, in the middle of a batch and in real time."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh.testing import Cluster
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.parametrize("setting", ["share", pytest.param("continue", marks=pytest.mark.slow)])
def test_a_short_silent_cut_repeats_few_calls(setting):
    calls = []

    def summarize(task):
        calls.append(task.input)
        time.sleep(0.3)
        return task.input.upper()

    def serve(name):
        with cluster.connect(name) as m:
            m.serve(summarize, under="/Batch", jobs=2, until_empty=True)

    with ThreadPoolExecutor() as pool, Cluster({"paris": "eu", "ohio": "us"}) as cluster:
        cluster.link("eu", "us", delay="75ms")
        with cluster.connect("paris") as m:
            batch = m.create("Batch", kind="swarm", set={"when_apart": setting})
            tasks = [m.create("Summarize", under=batch, input=f"text {n}") for n in range(40)]
            cluster.converge()
            agents = [pool.submit(serve, name) for name in cluster.names]
            wait_until(lambda: len(calls) >= 20, "half of the calls")

            cluster.link("eu", "us", silent=True)
            cluster.sleep("10s")
            cluster.heal()

            results = [m.result(task, timeout_s=60) for task in tasks]
            for agent in agents:
                agent.result()
    assert results == [f"TEXT {n}" for n in range(40)]
    # Each of the four jobs may repeat the task that it took at the cut.
    assert len(calls) <= 44
