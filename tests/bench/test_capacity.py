"""The capacity benchmark still runs, and the node accepts its recorded traffic."""

import xml.etree.ElementTree as ET

import pytest

from tests.bench.capacity import report, sqlite_file, workload
from tests.bench.capacity.__main__ import measure
from tests.bench.capacity.workload import Result


@pytest.mark.slow
@pytest.mark.parametrize("system", ["current", "release", "sdk"])
def test_a_short_run_relays_the_traffic_of_another_machine(system):
    (run,) = measure(system, 2.0, [1])
    assert run.agents == 200
    assert run.entries_per_s > 0 and run.log_bytes_per_report > 0
    assert run.relayed > 0


def test_the_sqlite_baseline_runs_the_load(tmp_path):
    run = sqlite_file.measure(tmp_path / "tasks.db", 1, seconds=0.7, report_s=0.5)
    assert run.agents == 2 * workload.AGENTS
    assert run.claim_s > 0 and run.delay_s > 0


def test_the_report_names_the_last_run_within_the_limit():
    figures = {"claim_s": 0.1, "claim_p99_s": 0.2, "cpu": 0.5, "disk_bytes_per_task": 900}
    runs = [
        Result(machines=0, delay_s=0.01, **figures),
        Result(machines=9, delay_s=0.01, lag_s=0.9, **figures),
        Result(machines=19, delay_s=0.01, lag_s=1.1, **figures),
    ]
    results = {"a & b": runs, "slow agents": [Result(machines=0, delay_s=2.0, **figures)]}
    assert "| a & b | 1,000 | 2,000 |" in report.tables(results)
    assert "| slow agents | none | 100 |" in report.tables(results)
    assert "a & b: 1,000" in ET.fromstring(report.svg(results)).itertext()
