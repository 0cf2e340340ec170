"""The published algorithms reproduce the published payloads; ours runs the same workloads."""

import re
from collections.abc import Sequence
from itertools import product
from pathlib import Path

import pytest

from simulations.literature.experiment import Metrics, run
from simulations.literature.own import CHURN_EVENTS, run_own
from simulations.literature.paper import LITERATURE, PAYLOAD, TOLERANCE
from simulations.literature.report import plans
from simulations.literature.topology import MESH, NODES, TOPOLOGIES, TREE
from simulations.literature.workloads import EVENTS, WORKLOADS
from tests.tiers import tiered

pytestmark = pytest.mark.full


SEED = 1
# Design targets: payload on the mesh, × minimum, without faults and with 5 % restarts a minute.
OURS_MAX = 1.10
CHURNED_MAX = 1.5
ROOT = Path(__file__).parents[3]
#: Seconds, not minutes: the maps and Scuttlebutt's matrices take longer.
QUICK = ("gset", "gcounter")
QUICK_ALGORITHMS = ("state", "delta", "BP", "RR", "BP+RR")


def measured(workload: str, topology: str, algorithm: str) -> Metrics:
    return run(WORKLOADS[workload], TOPOLOGIES[topology], algorithm, seed=SEED)


def check(workload: str, topology: str, algorithms: Sequence[str]) -> None:
    """Check these algorithms' payloads against the paper and against the table in the docs."""
    page = (ROOT / "docs/development/literature.md").read_text(encoding="utf-8")
    line = re.search(rf"^\| {workload} {topology} \|(.*)$", page, re.MULTILINE)
    assert line is not None
    documented = dict(zip(LITERATURE, line[1].split("|"), strict=False))
    for algorithm in algorithms:
        documented_ratio = float(documented[algorithm].split()[0])
        ratio = measured(workload, topology, algorithm).ratio
        assert ratio == pytest.approx(PAYLOAD[workload, topology][algorithm], rel=TOLERANCE)
        assert ratio == pytest.approx(
            documented_ratio, abs=0.051 if documented_ratio >= 10 else 0.0051
        )


@pytest.mark.parametrize("case", tiered(product(QUICK, TOPOLOGIES), quick=0, full=1), ids="-".join)
def test_published_payloads_are_reproduced(case: tuple[str, str]) -> None:
    workload, topology = case
    check(workload, topology, QUICK_ALGORITHMS)


@pytest.mark.slow
@pytest.mark.parametrize("topology", TOPOLOGIES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_all_published_payloads_are_reproduced(workload: str, topology: str) -> None:
    check(workload, topology, LITERATURE)


def test_the_minimum_is_each_event_once_to_every_other_node() -> None:
    assert measured("gset", "tree", "BP+RR").minimum == NODES * EVENTS * (NODES - 1)


def test_a_run_is_a_function_of_its_seed() -> None:
    first, second, third = (run(WORKLOADS["gcounter"], TREE, "BP", seed=seed) for seed in (5, 5, 6))
    assert first == second
    assert first != third


def test_every_algorithm_runs_every_workload() -> None:
    wanted = plans(WORKLOADS, LITERATURE, seed=SEED)
    assert len(wanted) == len(WORKLOADS) * len(TOPOLOGIES) * len(LITERATURE)


def test_our_protocol_delivers_every_write_to_every_host() -> None:
    metrics = run_own(WORKLOADS["gmap10"], MESH, seed=SEED, events=3)
    # Seven keys of each host, three times, to fourteen others.
    assert metrics.minimum == 15 * 7 * 3 * 14
    assert metrics.payload >= metrics.minimum
    assert metrics.restarts == 0
    assert metrics.unsigned_bytes == metrics.sent_bytes - 64 * metrics.entries


@pytest.mark.slow
def test_our_protocol_sends_few_duplicates_on_the_mesh() -> None:
    assert run_own(WORKLOADS["gset"], MESH, seed=SEED).ratio <= OURS_MAX


@pytest.mark.slow
def test_our_protocol_sends_few_duplicates_when_hosts_are_killed() -> None:
    metrics = run_own(WORKLOADS["gset"], MESH, seed=SEED, events=CHURN_EVENTS, is_churned=True)
    assert metrics.restarts == 2
    assert metrics.ratio <= CHURNED_MAX


def test_our_protocol_sends_no_duplicates_over_a_single_path() -> None:
    metrics = run_own(WORKLOADS["gcounter"], TREE, seed=SEED, events=3)
    assert metrics.ratio == 1.0
