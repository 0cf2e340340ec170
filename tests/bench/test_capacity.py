"""The capacity benchmark still runs, and the node accepts its replayed traffic."""

import xml.etree.ElementTree as ET

import pytest

from tests.bench.capacity import report
from tests.bench.capacity.homes import aged_home
from tests.bench.capacity.nodes import CURRENT, Node
from tests.bench.capacity.trial import Plan, next_hold, next_machines, run_trial
from tests.bench.capacity.workload import DESIGN, SERVE, Result, Trial
from tests.bench.replica_cost.__main__ import compare
from tests.bench.replica_cost.node import Load
from tests.released.release import LATEST

_WORK = {
    "aged_tasks": 9,
    "entries_per_task": 2,
    "replayed": (1, 1),
    "local": (1, 1),
    "copies": 1,
}


def _step(machines, *, limit, is_held=False):
    lag_s = 0.9 if machines <= limit else 1.1
    figures = {"entries_per_s": 9, "cpu": 0.5, "generator_cpu": 0.1, "memory_bytes": 2**20}
    return Result(machines=machines, lag_s=lag_s, delay_s=0.01, is_held=is_held, **figures)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_replayed_landings_complete_their_tasks_in_the_home_and_on_the_running_node(tmp_path):
    aged = aged_home(tmp_path, CURRENT, "land", 20, recorded=4)
    assert aged.tasks == 24
    trial = run_trial(aged, tmp_path, Plan(seconds=1, machines=[2], jobs=2))
    assert [step.agents for step in trial.steps] == [200]
    # Each machine has at least played the recording's setup, which lands four tasks.
    assert trial.replayed[0] >= 8


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_node_copies_its_share_of_the_files_of_replayed_python_agents(tmp_path):
    aged = aged_home(tmp_path, CURRENT, SERVE, 20, recorded=4)
    with Node(aged.path).running() as node:
        assert [it["hard"] for it in node.ask("budget_show")] == [True]
    trial = run_trial(aged, tmp_path, Plan(seconds=12, machines=[3], jobs=2))
    assert trial.replayed[0] >= 0.8 * trial.replayed[1]
    assert trial.copies > 0


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", [CURRENT, LATEST])
def test_the_node_takes_the_progress_and_costs_of_machines_that_share_its_backlog(
    tmp_path, version
):
    aged = aged_home(tmp_path, version, DESIGN, 20, recorded=4)
    trial = run_trial(aged, tmp_path, Plan(seconds=6, machines=[3], jobs=2))
    assert trial.replayed[0] >= 0.8 * trial.replayed[1]
    relayed, sent = trial.gossip
    assert sent >= 15
    assert relayed >= 0.9 * sent


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_cost_of_a_replica_is_measured_for_each_variant(tmp_path):
    aged = aged_home(tmp_path, CURRENT, "kilobyte", 20, recorded=4)
    costs = compare(
        dict.fromkeys((CURRENT, LATEST), aged),
        Load(machines=3, seconds=10, slow=0.4, agents=100),
        tmp_path,
    )
    assert len(costs) == 2
    for cost in costs.values():
        # Four machines, including the node's, complete 67 tasks in that time.
        assert 40 < cost.tasks < 100
        assert min(cost.task_s, cost.look_s) > 0


@pytest.mark.parametrize("limit", [0, 1, 3, 4, 40, 399, 500])
@pytest.mark.parametrize("near", [4, 60])
def test_the_search_ends_near_the_limit(limit, near):
    steps = []
    while (machines := next_machines(steps, near, 399)) is not None:
        steps.append(_step(machines, limit=limit))
        assert len(steps) < 16
    served = max((step.agents for step in steps if step.keeps_up), default=0)
    assert served <= 100 * min(limit, 399) <= 1.05 * served


@pytest.mark.parametrize("limit", [1, 12, 55, 69, 80, 95, 100])
def test_the_holds_find_the_limit_to_within_five_percent(limit):
    steps = [_step(machines, limit=100) for machines in (74, 100, 104)]
    while machines := next_hold(steps):
        steps.append(_step(machines, limit=limit, is_held=True))
        assert len(steps) < 15
    served = max(step.machines for step in steps if step.is_held and step.keeps_up)
    assert served <= limit <= 1.05 * served
    assert f"| a | {100 * served:,} |" in report.tables({"a": Trial(steps=steps, **_WORK)})


def test_the_report_names_the_last_step_within_the_limit():
    results = {
        name: Trial(steps=[_step(machines, limit=limit) for machines in (1, 10, 20)], **_WORK)
        for name, limit in (("a & b", 10), ("slow", 0))
    }
    assert "| a & b | 1,000 | 2,000 |" in report.tables(results)
    assert "| slow | none | 100 |" in report.tables(results)
    assert "a & b: 1,000" in ET.fromstring(report.svg(results)).itertext()
