"""Work sharing when one of eight regions has all the tasks: the others help promptly."""

from __future__ import annotations

from random import Random

import pytest

from simulations.checkers.starts import LOST_SHARE_MAX
from simulations.sharing import (
    REGIONS,
    SharingResult,
    check_outcome,
    region_latency,
    settled_world,
    share,
)


@pytest.mark.full
@pytest.mark.parametrize("work_s", [3.0, 30.0])
def test_eight_regions_finish_the_tasks_of_one_within_the_limit(work_s: float) -> None:
    run = share(nodes=REGIONS, agents=4, tasks=96, work_s=work_s)
    assert run.best_s < run.took_s <= run.bound_s
    assert run.avoidable_lost_claims <= LOST_SHARE_MAX * run.tasks
    assert run.begun_again == 0


def test_a_run_reports_progress() -> None:
    lines: list[str] = []
    share(nodes=2, agents=2, tasks=4, work_s=3.0, echo=lines.append)
    assert lines[0].startswith("0 s: 0 tasks started")
    assert lines[-1].startswith("2 nodes, 4 agents, 4 tasks of 3 s")


def test_a_task_that_is_not_done_fails_the_run() -> None:
    with pytest.raises(AssertionError, match="0 of 1 tasks done"):
        check_outcome(settled_world(2, seed=0), 1)


@pytest.mark.full
def test_chart_includes_each_run() -> None:
    charts = pytest.importorskip("simulations.report.charts")
    runs = [
        SharingResult(8, 64, 64 * per_agent, 3.0, 4.0 * per_agent, 5, 5, 0, 1.0, 1.0, 1.0, 1)
        for per_agent in (1, 2)
    ]
    assert charts.sharing(runs).count("<use") >= 4


def test_latency_is_high_between_regions_and_low_within_one() -> None:
    random = Random(1)
    assert 40_000 < region_latency("a", "b", random) < 60_000
    assert region_latency("a", "a", random) < 40_000
