"""The simulated nights. `make breaks` shows that they catch the landing guarantees' seeded bugs."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from attrs import asdict

from mesh.features.index.subtrees import Where
from mesh.worker.git.branches.change import Change
from tests.nights.corrections import Correction
from tests.nights.draw import Options, Task
from tests.nights.faults import FAULTS, draw_faults
from tests.nights.night import Night
from tests.nights.refusals import Refusal
from tests.nights.world import Violation
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


@pytest.mark.parametrize("seed", tiered(range(12), quick=2, full=2))
def test_all_work_lands_once_checked_and_without_wrong_blame(seed, tmp_path):
    night = Night(seed, tmp_path).run()
    assert {view["stage"] for view in night.judge.shown.values()} <= {"done", "cancelled"}


@pytest.mark.slow(shares=3)
def test_new_nights(campaign, tmp_path):
    for seed in campaign():
        (tmp_path / str(seed)).mkdir()
        assert Night(seed, tmp_path / str(seed)).run().faults_left == 0


def test_the_seeds_draw_every_option_and_fault():
    values, kinds = {}, set()
    for seed in range(300):
        options = Options.draw(random := Random(seed))
        kinds |= {kind for _, kind, _ in draw_faults(random, options)}
        for name, value in asdict(options).items():
            values.setdefault(name, set()).add(value)
    assert kinds == set(FAULTS)
    assert all(len(drawn) > 1 for drawn in values.values())


def test_the_seeds_draw_a_costly_task_and_each_way_to_revert(tmp_path):
    nights = [Night(seed, tmp_path) for seed in range(100)]
    assert {it.setup.is_drawn for it in nights if it.costly.is_looping} == {False, True}
    ways = {(it.reverts.verb, it.reverts.is_dropped) for it in nights if it.reverts.is_drawn}
    assert ways == {("reopen", False), ("reopen", True), ("cancel", True)}


@pytest.mark.parametrize("seed", tiered(range(3), quick=0, full=1))
def test_a_night_replays_exactly_in_another_process(seed):
    def trace(hash_seed):
        printed = subprocess.run(
            [sys.executable, "-m", "tests.nights", str(seed)],
            cwd=Path(__file__).parents[2],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        )
        # The last two lines have the CPU time.
        return printed.stdout.splitlines()[:-2]

    first = trace("1")
    assert len(first) > 50
    assert trace("2") == first


def test_a_broken_invariant_is_named_before_the_trace(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.nights.programs.Agent._has_flaw", lambda *_: True)
    monkeypatch.setattr(
        "tests.nights.programs.Agent._answer", lambda agent, *_: agent.at_fault.clear()
    )
    with pytest.raises(
        Violation, match=r"(?s)^only a task's own fault.*agent starts t\d.*Repeat it"
    ):
        Night(0, tmp_path, [], route="push", agent=None).run()


@pytest.mark.slow
def test_a_judge_on_a_stale_checkout_is_noticed(tmp_path, monkeypatch):
    def stale_tip(_workspace, repository, _client):
        return repository.resolve("HEAD"), True

    monkeypatch.setattr("mesh.worker.agents.goal_workspace.GoalWorkspace._tip", stale_tip)
    night = Night(0, tmp_path, [], route="push", agent="custom", merge=False)
    night.goal.is_drawn, night.goal.is_judged, night.goal.flaws = True, True, set()
    with pytest.raises(Violation, match="a met goal has a verdict on the work that landed"):
        night.run()


@pytest.mark.slow
def test_a_landing_under_another_check_without_its_flag_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "mesh.features.reporting.finished.outcomes.differences", lambda *_, **__: []
    )
    night = Night(0, tmp_path, [], route="mesh", has_lander=True, merge=False)
    night.other_checks.is_drawn = True
    with pytest.raises(Violation, match="only a landing under another check is flagged"):
        night.run()


@pytest.mark.full
def test_a_spare_that_keeps_ignored_files_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.git.worktrees.spares._delete_untracked", lambda *_: None)
    night = Night(0, tmp_path, [], route="push", agent=None, merge=False)
    night.reuse.is_drawn = True
    with pytest.raises(Violation, match="a worktree has nothing of another task or check"):
        night.run()


@pytest.mark.slow
def test_a_lander_that_keeps_an_outdated_check_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("cli.worker.following.follow_in_lander", lambda *_: None)
    night = Night(0, tmp_path, [], route="push", agent="custom", merge=False)
    night.project.is_drawn, night.project.change, night.project.at_s = True, "person", 5
    with pytest.raises(Violation, match="a landing has passed the check of the file below it"):
        night.run()


@pytest.mark.slow
def test_a_batch_that_displaces_the_nights_work_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.features.index.subtrees.OUTSIDE_BATCHES", Where("0"))
    night = Night(0, tmp_path, [], route="push", agent="custom", merge=False, has_gate=False)
    with pytest.raises(Violation, match="a batch displaces nothing"):
        night.run()


@pytest.mark.full
def test_a_report_that_misses_finished_work_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.features.reporting.progress.work._is_finished", lambda *_: False)
    monkeypatch.setattr("tests.nights.reports.EVERY_S", 0)
    night = Night(0, tmp_path, [], route="push", agent=None, has_gate=True)
    night.reviews.is_drawn = False
    with pytest.raises(Violation, match=r"the report's counts agree.*waits for a person"):
        night.run()


@pytest.mark.full
def test_unflagged_work_that_has_missed_a_correction_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "mesh.features.reporting.finished.outcomes.missed_corrections", lambda *_: []
    )
    night = Night(0, tmp_path, [], route="push", agent=None, merge=False)
    night.reviews.is_drawn = False
    night.corrections.drawn = [
        Correction(task.title, f"fix-{task.title}-0", "tell", "after", 1, False, 0)
        for task in night.planned
    ]
    with pytest.raises(Violation, match="no work lands unflagged"):
        night.run()


@pytest.mark.slow
def test_an_agents_commit_that_is_flagged_as_left_out_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "mesh.features.reporting.finished.outcomes.left_out_of", lambda *_: [(0, "a commit")]
    )
    night = Night(0, tmp_path, [], route="push", agent=None, merge=False)
    with pytest.raises(Violation, match="only a person's work is flagged as left out"):
        night.run()


@pytest.mark.full
def test_a_revert_that_changes_nothing_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "mesh.worker.git.attempts.revert._since_parent",
        lambda repository, _, last: Change(repository, last, (last,), last),
    )
    night = Night(0, tmp_path, [], route="push", agent=None, merge=False)
    night.reverts.is_drawn = night.reverts.is_open = True
    with pytest.raises(Violation, match=r"^a revert"):
        night.run()


@pytest.mark.full
def test_a_worker_that_exceeds_its_push_rate_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.git.remotes.push_rate.WINDOW_S", 5.0)
    night = Night(0, tmp_path, [], route="push", agent=None, merge=False)
    night.push_rates.rate = 1
    with pytest.raises(Violation, match="no minute has more pushes than the rate"):
        night.run()


@pytest.mark.full
def test_unflagged_work_that_lands_despite_a_rejection_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "mesh.features.reporting.finished.outcomes.overridden_decisions", lambda *_: {}
    )
    monkeypatch.setattr(
        "mesh.features.reporting.finished.outcomes.missed_rejections", lambda *_: []
    )
    night = Night(1, tmp_path, [], route="mesh", has_lander=False, protect=False)
    night.goal.is_drawn = night.reverts.is_drawn = night.reverts.is_open = False
    night.planned[1:], night.reviews.picky = [], set()
    # The work must be reviewed and land on the other side, before the partition ends.
    night.machines[1].ills["down"], night.weakened.ways = 1, {}
    night.refusals.drawn = [Refusal("delivery", "t0", ("review",), 1, True, 0)]
    with pytest.raises(Violation, match="a person's decision stands"):
        night.run()


@pytest.mark.full
@pytest.mark.parametrize(
    ("limit", "brake", "invariant"),
    [(5_000, None, "a hard budget holds"), (10**6, (10, 20, 1), "the brake stops every run")],
)
def test_a_worker_that_does_not_stop_is_noticed(limit, brake, invariant, tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.execution.Execution._stop", lambda *_: None)
    night = Night(0, tmp_path, [], route="push", agent="codex", merge=False)
    night.limits.limit, night.limits.brake = limit, brake
    with pytest.raises(Violation, match=f"^{invariant}"):
        night.run()


@pytest.mark.slow
def test_all_work_lands_after_the_brake_and_a_hard_budget(tmp_path):
    night = Night(0, tmp_path, [], route="push", agent="codex", merge=False)
    night.limits.limit, night.limits.brake = 20_000, (8, 10, 1)
    assert night.run().limits.spent >= 20_000
    assert any("stopped" in line and "paused" in line for line in night.trace)


def costly_night(folder, tasks, seed=0):
    options = {"route": "push", "agent": "custom", "jobs": 1, "merge": False, "until_empty": False}
    night = Night(seed, folder, [], **options)
    night.planned = [Task(f"t{number}", (), False, False, ()) for number in range(tasks)]
    night.goal.is_drawn = night.reverts.is_drawn = night.reverts.is_open = False
    night.costly.is_looping, night.models.fallback = True, None
    night.refusals.drawn = night.corrections.drawn = []
    return night


@pytest.mark.slow
def test_a_costly_task_yields_stops_at_its_limit_and_returns_to_its_session(tmp_path):
    counts = costly_night(tmp_path, 2).run().costly.counts
    assert counts["stopped"] >= 2 and counts["returned"] >= 1


@pytest.mark.full
@pytest.mark.parametrize(
    ("rule", "tasks", "invariant"),
    [
        ("runs.run_stops.work_ahead", 2, "a costly task yields"),
        ("budgets.spending.per_task_micros", 1, "a limit per task holds"),
        ("tasks.claiming.search.awaits_its_machine", 1, "a stopped task returns to its session"),
    ],
)
def test_a_missing_rule_for_costly_tasks_is_noticed(rule, tasks, invariant, tmp_path, monkeypatch):
    answer = None if rule.endswith("work_ahead") else 0
    monkeypatch.setattr(f"mesh.features.{rule}", lambda *_: answer)

    def run_nights():
        # Without its rule, a stopped task returns to its session in about every second night.
        for seed in range(8):
            (folder := tmp_path / str(seed)).mkdir()
            costly_night(folder, tasks, seed).run()

    with pytest.raises(Violation, match=f"^{invariant}"):
        run_nights()


@pytest.mark.slow
def test_a_weakened_test_that_reads_as_checked_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.landing.old_tests._failure", lambda *_, **__: None)
    night = Night(0, tmp_path, [], route="push", agent="custom", merge=False)
    night.project.is_drawn, night.project.values["tests"] = True, ("tests/**",)
    night.weakened.ways = {task.title: "loosens" for task in night.planned}
    with pytest.raises(Violation, match="a weakened test never reads plainly as checked"):
        night.run()


@pytest.mark.parametrize("kind", tiered(("database", "modules"), quick=0, full=1))
def test_a_check_over_a_kept_environment_is_noticed(kind, tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.git.worktrees.environments.Use.gives_verdict", False)
    # In a stack, the second check could begin before the first has left its environment.
    options = {"route": "push", "agent": "custom", "merge": False, "setup": True, "stack": False}
    night = Night(0, tmp_path, [], **options)
    night.project.is_drawn, night.project.change, night.reviews.is_drawn = True, None, False
    # On one machine, the second task's check finds the environment of the first.
    night.planned = [Task("t0", (), False, False, ()), Task("t1", ("t0",), False, False, ())]
    night.goal.is_drawn = night.reverts.is_drawn = night.reverts.is_open = False
    night.machines[1].ills["down"], night.corrections.drawn = 1, []
    night.generated.kind, night.generated.titles = kind, ["t1"]
    with pytest.raises(Violation, match=r"^what reads as checked passes in a fresh clone"):
        night.run()


@pytest.mark.slow
def test_a_lander_without_the_probe_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.landing.old_tests.PROBES_MAX", 0)
    night = Night(0, tmp_path, [], route="push", agent="custom", merge=False)
    night.project.is_drawn, night.project.values["tests"] = True, ("tests/**",)
    night.changed_checks.title, night.changed_checks.way = "t0", "disables"
    with pytest.raises(Violation, match=r"^a weakened check never reads plainly as checked"):
        night.run()
