"""`mesh sim`: JSON output, exit codes and shrinking of failures."""

import errno
import json
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from attrs import evolve

from cli.main import main
from mesh.core.errors import LocalError
from simulations import __main__ as module
from simulations import command
from simulations.checkers import CHECKERS
from simulations.checkers.checker import Checker
from simulations.faults import FAULTS
from simulations.run import Plan, strikes_of
from simulations.scenarios import SCENARIOS, plan_of
from simulations.shrink import command_of, fails, invariant_of, shrink
from simulations.strike import Strike

KEYS = {
    "scenario",
    "seed",
    "trace_hash",
    "violations",
    "converged_after_s",
    "messages",
    "bytes",
    "faults",
}


def run(capsys: pytest.CaptureFixture[str], *arguments: str) -> tuple[int, str]:
    with pytest.raises(SystemExit) as ended:
        main(["sim", *arguments])
    return int(ended.value.code or 0), capsys.readouterr().out


class AlwaysFails(Checker):
    """A checker that always reports a violation."""

    NAME = "failing"

    def quiesced(self) -> None:
        self.fail(self.world.hosts[0], "it is too quiet")


def test_single_run_has_the_stable_json_keys(capsys: pytest.CaptureFixture[str]) -> None:
    code, out = run(capsys, "calm", "--nodes", "2", "--minutes", "0.1", "--json")
    data = json.loads(out)["data"]
    assert code == 0
    assert data.keys() >= KEYS
    assert data["scenario"] == "calm"
    assert data["violations"] == []


def test_many_runs_are_a_list_by_seed(capsys: pytest.CaptureFixture[str]) -> None:
    args = ("calm", "--nodes", "2", "--minutes", "0.1", "--runs", "3", "--seed", "5", "--json")
    data = json.loads(run(capsys, *args)[1])["data"]
    assert [item["seed"] for item in data] == [5, 6, 7]


def test_violation_exits_1_and_prints_the_reproduction_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(CHECKERS, "failing", AlwaysFails)
    with pytest.raises(SystemExit) as ended:
        main(["sim", "split_brain", "--nodes", "2", "--minutes", "0.2"])
    output = capsys.readouterr()
    assert ended.value.code == 1
    assert "VIOLATION failing: n0: it is too quiet (at " in output.out
    assert "mesh sim split_brain --seed 0 --nodes 2 --minutes 0.2" in output.err
    assert "--only none" in output.err


def test_json_includes_the_reproduction_commands(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    args = ("split_brain", "--nodes", "2", "--minutes", "0.2", "--json")
    passing = json.loads(run(capsys, *args)[1])["data"]
    monkeypatch.setitem(CHECKERS, "failing", AlwaysFails)
    broken = json.loads(run(capsys, *args)[1])["data"]
    reproduction = "python -m simulations split_brain --seed 0 --nodes 2 --minutes 0.2"
    assert (passing["command"], broken["command"]) == (reproduction, reproduction)
    assert "smallest" not in passing and broken["smallest"] == f"{reproduction} --only none"


@pytest.mark.full
@pytest.mark.parametrize("report", [False, True])
def test_a_crash_is_a_violation_with_a_reproduction_command(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    report: bool,
) -> None:
    def recover(_world: object) -> float:
        raise AssertionError("a stale entry")

    if report:
        pytest.importorskip("matplotlib")
    monkeypatch.setattr("simulations.run.recover", recover)
    args = ("--report", str(tmp_path)) if report else ()
    with pytest.raises(SystemExit) as ended:
        main(["sim", "calm", "--nodes", "2", "--minutes", "0.1", "--runs", "2", *args])
    out, err = capsys.readouterr()
    assert ended.value.code == 1
    assert out.count("VIOLATION crash: AssertionError at test_command.py:") == 2
    assert "to reproduce: mesh sim calm --seed 1 --nodes 2" in err


@pytest.mark.parametrize(
    "args",
    [("--faults", "gremlins"), ("--only", "x"), ("split_brain", "--only", "7"), ("nosuch",)],
)
def test_invalid_argument_is_reported(
    args: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["sim", *args])
    assert ended.value.code == 2
    assert args[-1] in capsys.readouterr().err


def test_a_long_run_reports_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    messages: list[str] = []
    request = command.Request(*([None] * 12), report="")  # type: ignore[arg-type]
    plan = plan_of("calm", nodes=2, minutes=0.5)
    (result,) = command.run_all(request, [plan], progress=messages.append)
    assert messages[:2] == ["0.0 of 0.5 virtual minutes", "0.1 of 0.5 virtual minutes"]
    monkeypatch.setattr("simulations.shrink.attempt", lambda _plan: result)
    messages.clear()
    broken = evolve(result, violations=("tree: n1: a cycle",))
    command.explain(plan_of("split_brain", nodes=2), broken, print, messages.append)
    assert messages == ["looking for the fewest faults: run 1 of at most 60"]


def test_shrinking_keeps_only_the_relevant_faults() -> None:
    strikes = tuple(Strike(at, 0, "kill", (0,)) for at in range(20))
    plan = Plan(strikes=strikes)
    small = shrink(plan, is_failing=lambda p: {3, 17} <= set(p.only or ()))
    assert small.only == (3, 17)


def parsed(args: Sequence[str]) -> list[Plan]:
    @click.command()
    @command.options
    def parse(**options: object) -> command.Request:
        return command.Request(**options)  # type: ignore[arg-type]

    return command.plans_of(parse.main(list(args), standalone_mode=False))


def test_shrinking_preserves_the_violated_invariant(monkeypatch: pytest.MonkeyPatch) -> None:
    # Faults 1 and 2 break "tree"; without them no fault takes effect, which is another failure.
    def attempt(plan: Plan) -> SimpleNamespace:
        only = set(plan.only or ())
        violation = "tree: n1: a cycle" if {1, 2} <= only else "coverage: all: none took effect"
        return SimpleNamespace(violations=(violation,) if only else ())

    monkeypatch.setattr("simulations.shrink.attempt", attempt)
    plan = Plan(strikes=tuple(Strike(at, 0, "kill", (0,)) for at in range(8)))
    invariants = [invariant_of("tree: n1: a cycle")]
    assert invariants == ["tree"]
    small = shrink(plan, is_failing=partial(fails, invariants=invariants))
    assert small.only == (1, 2)


def test_invariants_of_workloads_are_not_confused_when_shrinking() -> None:
    names = ["files", "started once", "no idle agents"]
    assert [invariant_of(f"{name}: n1: it failed") for name in names] == names


@pytest.mark.parametrize("name", ["everything", "hunt"])
def test_plan_round_trips_through_its_command(name: str) -> None:
    plan = evolve(plan_of(name, seed=8, nodes=5, minutes=2), all_kinds=True, only=(0, 2))
    assert parsed(command_of(plan).split()[3:]) == [plan]


@pytest.mark.parametrize("name", ["everything", "split_brain", "calm"])
@pytest.mark.parametrize(
    "args",
    ["", "--faults none", "--overlay full", "--overlay tree", "--minutes 1.2345678", "--only none"],
)
def test_the_reproduction_command_includes_overridden_defaults(name: str, args: str) -> None:
    plans = parsed([name, *args.split()])
    reproduced = parsed(command_of(plans[0]).split()[3:])
    assert [evolve(plan, faults=()) for plan in reproduced] == [evolve(plans[0], faults=())]
    assert strikes_of(reproduced[0]) == strikes_of(plans[0])


def test_each_of_many_runs_is_the_plan_of_its_own_seed() -> None:
    plans = parsed(["hunt", "--runs", "12", "--seed", "3"])
    assert plans == [plan_of("hunt", seed=seed) for seed in range(3, 15)]


def test_fault_missing_from_one_seed_is_reported() -> None:
    with pytest.raises(click.BadParameter, match="range in '70'; seed 0 schedules faults 0 to 59"):
        parsed(["everything", "--runs", "3", "--only", "70"])
    last = len(strikes_of(plan_of("everything", seed=3))) - 1
    with pytest.raises(click.BadParameter, match="seed 4 schedules"):
        parsed(["everything", "--runs", "2", "--seed", "3", "--only", str(last)])


def test_hunt_derives_its_load_only_from_the_seed() -> None:
    loads = [plan_of("hunt", seed=seed).load for seed in range(40)]
    assert loads == [plan_of("hunt", seed=seed).load for seed in range(40)]
    assert {load.local_per_s * load.at_once for load in loads} == {1.0, 0.3, 0.1}
    assert {load.at_once for load in loads} == {1, 8}
    assert {plan_of("everything", seed=seed).load.local_per_s for seed in range(40)} == {1.0}


def test_schedule_depends_only_on_the_seed() -> None:
    plan = plan_of("everything", seed=4)
    assert strikes_of(plan) == strikes_of(plan)
    assert strikes_of(plan) != strikes_of(evolve(plan, seed=5))


def test_help_lists_every_scenario_and_fault_unwrapped(
    capsys: pytest.CaptureFixture[str],
) -> None:
    code, out = run(capsys, "--help")
    assert code == 0 and {*SCENARIOS, *FAULTS} <= set(out.replace(",", " ").split())
    assert max(map(len, out.splitlines())) <= 80


@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_every_scenario_injects_faults_into_existing_hosts(name: str) -> None:
    plan = plan_of(name, nodes=4, minutes=1.0)
    for strike in strikes_of(plan):
        assert all(0 <= host < 4 for host in strike.hosts)
        assert 0 <= strike.at_us <= 60_000_000


@pytest.mark.parametrize("below", ["", "below"])
def test_an_unwritable_report_folder_is_reported_before_the_runs(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    below: str,
) -> None:
    monkeypatch.setattr(command, "find_spec", lambda name: name)
    monkeypatch.setattr(command, "run_all", None)
    taken = tmp_path / "taken"
    taken.touch()
    with pytest.raises(SystemExit) as ended:
        main(["sim", "calm", "--report", str(taken / below)])
    out, err = capsys.readouterr()
    assert (ended.value.code, out, err.count("\n")) == (2, "", 1)
    assert err.startswith(f"mesh: --report {taken / below}: ")
    assert "name a writable folder" in err


def test_full_disk_while_writing_the_report_is_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(command, "write", full)
    plan = plan_of("calm", seed=0, nodes=2, minutes=0.1)
    request = command.Request(*([None] * 12), report=str(tmp_path))  # type: ignore[arg-type]
    with pytest.raises(
        click.ClickException, match="No space left on device; name a writable folder"
    ):
        command.write_report(request, [plan], [])


def test_the_module_has_the_exit_codes_of_the_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(command, "find_spec", lambda name: name)
    (tmp_path / "taken").touch()
    with pytest.raises(SystemExit) as ended:
        module.run(["calm", "--report", str(tmp_path / "taken")])
    assert ended.value.code == 2
    assert "name a writable folder" in capsys.readouterr().err

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(command, "plans_of", interrupted)
    with pytest.raises(SystemExit) as ended:
        module.run(["calm"])
    assert ended.value.code == LocalError.exit_code
