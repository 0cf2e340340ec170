"""The simulation report: a deterministic, self-contained page with metrics beside it."""

import json
import re
from pathlib import Path

import pytest
from attrs import evolve

pytest.importorskip("matplotlib", reason="needs the extra for pictures: pip install -e '.[sim]'")

from simulations import command
from simulations.meters import DOWN
from simulations.report.writing import Measured, measure, write
from simulations.run import Plan, Result, simulate
from simulations.scenarios import plan_of
from simulations.strike import SECOND_US, Strike

pytestmark = pytest.mark.full


STRIKES = (
    Strike(10 * SECOND_US, 15 * SECOND_US, "halves", (0, 1)),
    Strike(12 * SECOND_US, 10 * SECOND_US, "kill", (2,)),
)
PLAN = evolve(plan_of("split_brain", seed=7, nodes=4, minutes=0.6), strikes=STRIKES)


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[Result]]:
    folder = tmp_path_factory.mktemp("report")
    results = [simulate(evolve(PLAN, seed=seed)) for seed in (7, 8)]
    write(folder, measure(PLAN), results)
    return folder, results


@pytest.mark.full
def test_page_loads_no_external_resources(written: tuple[Path, list[Result]]) -> None:
    text = (written[0] / "report.html").read_text()
    assert not re.findall(r"(?:src|href)=\"(?!#|data:)[^\"]*", text)
    assert not re.findall(r"url\((?!#)[^)]*\)|@import", text)
    assert text.count("<svg") == 7


@pytest.mark.full
def test_metering_does_not_affect_the_run(written: tuple[Path, list[Result]]) -> None:
    data = json.loads((written[0] / "report.json").read_text())
    assert data["run"]["result"]["trace_hash"] == written[1][0].trace_hash


def test_the_metrics_match_the_run(written: tuple[Path, list[Result]]) -> None:
    run = json.loads((written[0] / "report.json").read_text())["run"]
    samples = run["samples"]
    seen = dict(zip(samples["at_s"], samples["reach"], strict=True))
    # Members take a second to be admitted and ten to connect; fault times count from there.
    partitioned = next(reach for at_s, reach in seen.items() if at_s > 30)
    assert partitioned == [0, 0, DOWN, 3]
    assert samples["reach"][-1] == [0, 0, 0, 0]
    assert samples["states"][-1] == 1
    assert max(samples["states"]) > 1
    assert run["redundancy"] >= 1.0
    assert run["result"]["faults"] == {"halves": 1, "kill": 1}


@pytest.mark.full
def test_the_same_run_gives_the_same_page(
    written: tuple[Path, list[Result]], tmp_path: Path
) -> None:
    write(tmp_path, measure(PLAN), written[1])
    for name in ("report.html", "report.json"):
        first, second = ((folder / name).read_text() for folder in (tmp_path, written[0]))
        machine = re.compile(r'<p class="note" id="machine">.*?</p>|"machine": {.*?}', re.DOTALL)
        assert machine.sub("", first) == machine.sub("", second)


@pytest.mark.full
def test_initial_entries_are_not_counted_as_transmitted() -> None:
    run = measure(Plan(nodes=6, minutes=0.3, strikes=()))
    entries, founding = run.result.entries, 1 + 5
    # The founder's grants are there from the start; five hosts receive each other entry.
    assert run.meters.received == pytest.approx((entries - founding) * 5, abs=12)
    assert run.meters.carried >= run.meters.received


def test_page_shows_traffic_per_host(written: tuple[Path, list[Result]]) -> None:
    text = (written[0] / "report.html").read_text()
    sent = json.loads((written[0] / "report.json").read_text())["run"]["sent"]
    messages = sorted(item["messages"] for item in sent)
    assert f"min {messages[0]:,}, median" in text
    assert f"max {messages[-1]:,}<" in text


@pytest.mark.full
def test_single_run_is_measured_while_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[Plan] = []
    monkeypatch.setattr(
        command,
        "measure",
        lambda plan, **_: calls.append(plan) or measure(plan),  # type: ignore[func-returns-value]
    )
    plan = Plan(nodes=2, minutes=0.1, strikes=())
    request = command.Request(*([None] * 12), report=str(tmp_path))  # type: ignore[arg-type]
    measured: list[Measured] = []
    results = list(command.run_all(request, [plan], measured))
    assert command.write_report(request, [plan], results, measured).exists()
    assert calls == [plan]


@pytest.mark.full
def test_text_from_a_run_is_escaped(tmp_path: Path) -> None:
    run = measure(Plan(nodes=2, minutes=0.1, strikes=()))
    write(tmp_path, run, [evolve(run.result, violations=("<b>x</b>",))])
    text = (tmp_path / "report.html").read_text()
    assert "<b>x</b>" not in text
    assert "&lt;b&gt;x&lt;/b&gt;" in text


def test_a_run_that_ends_at_once_has_a_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise AssertionError("no genesis")

    monkeypatch.setattr("simulations.homes.create_founder", fail)
    run = measure(Plan(nodes=2, minutes=0.1, strikes=()))
    write(tmp_path, run, [run.result])
    assert "no genesis" in (tmp_path / "report.html").read_text()


def test_link_flapping_between_samples_is_not_shown_as_healthy() -> None:
    strike = Strike(SECOND_US, 50 * SECOND_US, "flapping", (0, 1), 20)
    run = measure(Plan(nodes=2, minutes=1, strikes=(strike,)))
    partitioned = [s for s in run.meters.samples if 13 < s.at_s < 61]
    assert len(partitioned) > 100 and all(sample.reach == [0, 1] for sample in partitioned)
    assert run.meters.samples[-1].reach == [0, 0]


@pytest.mark.full
def test_byzantine_hosts_are_excluded_from_the_metrics() -> None:
    strike = Strike(SECOND_US, 50 * SECOND_US, "withholds", (1,))
    run = measure(Plan(nodes=4, minutes=1, strikes=(strike,)))
    assert run.result.violations == ()
    assert run.meters.samples[-1].frontiers == 1


@pytest.mark.full
def test_regional_fault_names_its_hosts(tmp_path: Path) -> None:
    run = measure(plan_of("region_loss", nodes=6, minutes=0.5))
    write(tmp_path, run, [run.result])
    (strike,) = json.loads((tmp_path / "report.json").read_text())["run"]["strikes"]
    assert strike["hosts"] == [2, 5]
    assert "n2, n5" in (tmp_path / "report.html").read_text()


@pytest.mark.full
def test_a_violation_shows_its_seed_and_later_faults_are_not_charted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def begin(*_: object) -> None:
        raise AssertionError("no such host")

    monkeypatch.setattr("simulations.faults.processes.Pause.begin", begin)
    strikes = (Strike(SECOND_US, 0, "pause", (0,)), Strike(9 * SECOND_US, 0, "kill", (1,)))
    run = measure(Plan(seed=3, nodes=2, minutes=0.5, strikes=strikes))
    write(tmp_path, run, [run.result])
    text = (tmp_path / "report.html").read_text()
    assert "seed 3: crash: AssertionError" in text
    assert "pause × 0" in text and "kill × 0" not in text


@pytest.mark.full
def test_run_reports_how_long_hosts_diverged() -> None:
    strike = Strike(10 * SECOND_US, 30 * SECOND_US, "isolated", (0,))
    result = simulate(Plan(nodes=4, minutes=1, strikes=(strike,)))
    assert 25 <= result.apart_longest_s <= 31
    assert result.apart_longest_s <= result.apart_s <= 45
    assert (result.began_s, result.healed_s) == (11.0, 71.0)
    expected = f"diverged for {result.apart_s} s, at most {result.apart_longest_s} s in a row"
    assert expected in command.format_result(result)
