"""A seed repeats a run, whatever the process has done before."""

import os
import random
import time
import uuid

import pytest

from mesh.api.sdk.usage.spending import free_models
from mesh.features.agents import prices
from mesh.testing import Cluster
from mesh.testing.virtual.patches import virtual_time


def test_what_one_package_draws_changes_no_random_bytes_of_another():
    library = {"__name__": "library.ids", "os": os, "uuid": uuid}

    def run(draws):
        with virtual_time(1):
            for _ in range(draws):
                eval("os.urandom(10), uuid.uuid4()", library)
            return uuid.uuid4(), os.urandom(4)

    assert run(draws=0) == run(draws=3)


def test_a_generator_without_a_seed_of_its_own_follows_that_of_the_block():
    def run(seed):
        with virtual_time(seed):
            return random.Random().random(), random.Random(7).random()

    assert run(1) == run(1) != run(2)
    assert run(1)[1] == random.Random(7).random()


@pytest.mark.full
def test_a_slow_import_with_a_little_work_after_it_costs_no_turn(tmp_path, monkeypatch):
    compute = "end_s = time.thread_time() + {}\nwhile time.thread_time() < end_s: pass"
    (tmp_path / "slow_library.py").write_text(f"import time\n{compute.format(0.9)}")
    monkeypatch.syspath_prepend(tmp_path)
    with virtual_time(1) as turns:
        exec(f"import slow_library\n{compute.format(0.4)}", {"time": time})
    assert not turns.real_s


@pytest.mark.full
def test_the_first_run_that_counts_tokens_equals_the_second(monkeypatch):
    def run():
        def handle(task):
            task.spend(model="gpt-4o", input_tokens=1_000, output_tokens=100)
            task.step("reply", time.time)

        with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
            cluster.start(["a", "b"], lambda m: m.serve(handle, under="/", replay=True))
            results = [m.result(m.create("Question"), timeout_s=60) for _ in range(2)]
            return results, cluster.verdict()

    free_models.cache_clear()
    monkeypatch.setattr(prices, "_looked_up", set())
    assert run() == run()
