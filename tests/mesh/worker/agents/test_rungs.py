"""A ladder learns on which rung to start. The judge is the bill of a mock provider."""

from __future__ import annotations

import json
import os
import threading
from random import Random
from string import Template

import pytest

from cli.output.policy import _attempt_lines
from mesh.core.errors import UsageError
from mesh.core.workers import job_session
from mesh.observe.processes import identity
from mesh.worker.agents.driver import AGENTS, AgentDriver
from mesh.worker.agents.models import Models, Role
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE
from mesh.worker.agents.rungs import RUNS_MIN, learned_start
from mesh.worker.agents.transcript import Launch
from mesh.worker.outcome_sender import OutcomeSender
from mesh.worker.protocols import Assignment
from mesh.worker.workspaces import SharedFolder
from tests.mesh.features.landing.proposals import PERSON, nodes
from tests.mesh.worker.steered import InProcess

__all__ = ["nodes"]


class Team:
    """One job with a ladder, and a provider that charges *prices* and reports other names."""

    def __init__(self, nodes, folder):
        self.ana, self.folder, self.bill = nodes.client(PERSON), folder, []
        process, home = identity(os.getpid()), nodes.members.anna.node.home
        session = job_session(1, process)
        self.job = InProcess(home, process, session, threading.Event(), print, print, nodes)
        self.prices = {"small": 0.5, "large": 1.0}
        self.project = self.new_project()

    def new_project(self):
        return self.ana.call("create", {"title": "Shop", "kind": "project"})["id"]

    def new(self, **fields):
        fields = [[name, str(value)] for name, value in fields.items()]
        return self.ana.new("Work", under=self.project, set=fields)

    def attempt(self, task, failing=()):
        """Run *task* once, and return its model."""
        ladders = {("claude", Role.IMPLEMENT): tuple(self.prices)}
        launch, template = Launch(None, ("mesh", "mcp")), Template(DEFAULT_TEMPLATE)
        driver = AgentDriver(AGENTS["claude"], launch, template, models=Models("claude", ladders))
        claimed = self.job.call("claim", {"node": task})
        assignment = Assignment(claimed, claimed["claim"]["attempt"], self.job)
        run = driver.start(assignment, SharedFolder(self.folder))
        model = run.command.environment["MESH_MODEL"]
        self.bill.append(model)
        usage = {f"{model}-2027": {"inputTokens": 9, "costUSD": self.prices[model]}}
        answer = "FAILED: too hard" if model in failing else "DONE: written"
        result = {"result": answer, "total_cost_usd": self.prices[model], "modelUsage": usage}
        events = [{"type": "system", "subtype": "init", "model": f"{model}-2027"}]
        for event in (*events, {"type": "result", **result}):
            run.feed("stdout", json.dumps({**event, "session_id": "one"}) + "\n")
        OutcomeSender(self.job, assignment, run.finish(0), self.folder, has_run=True).run()
        return model

    def work(self, tasks, *, small_lands):
        """Finish *tasks* tasks, of which the small model lands a share. Return what they cost."""
        self.bill.clear()
        for number in range(tasks):
            task = self.new()
            failing = () if number * 3 % 10 < 10 * small_lands else ("small",)
            while self.attempt(task, failing) in failing:
                pass
        return sum(self.prices[model] or 0 for model in self.bill)

    def teach(self):
        """Let the small model fail until the project knows better."""
        for _ in range(RUNS_MIN):
            task = self.new(rung=1)
            assert [self.attempt(task, ["small"]) for _ in range(2)] == ["small", "large"]

    def shown(self, task):
        attempts = self.ana.call("show", {"node": task})["attempts"]
        return [_attempt_lines(attempt)[-1].strip() for attempt in attempts]


@pytest.fixture
def team(nodes, tmp_path):
    return Team(nodes, tmp_path)


@pytest.fixture
def without_exploring(monkeypatch):
    monkeypatch.setattr("mesh.worker.agents.rungs.EXPLORING_EVERY", 2**64)


@pytest.mark.full
def test_100_tasks_cost_less_if_the_cheap_model_lands_one_in_five(team):
    from_the_first_rung = 100 * 0.5 + 80 * 1.0
    assert team.work(100, small_lands=0.2) < from_the_first_rung


@pytest.mark.full
def test_100_tasks_cost_no_more_if_the_cheap_model_lands_nine_in_ten(team):
    assert team.work(100, small_lands=0.9) == 100 * 0.5 + 10 * 1.0


@pytest.mark.slow
def test_the_start_comes_down_again_once_the_cheap_model_has_improved(team):
    team.work(30, small_lands=0)
    team.work(150, small_lands=1)
    assert team.work(10, small_lands=1) == 5


@pytest.mark.usefixtures("without_exploring")
def test_show_says_why_and_a_persons_rung_wins(team):
    first = team.new()
    assert team.attempt(first, ["small"]) == "small"
    team.teach()
    learned, named = team.new(), team.new(rung="small")
    assert [team.attempt(task) for task in (learned, named, first)] == ["large", "small", "large"]
    assert team.shown(learned) == [
        "rung 2: by recent tasks, a landed one costs $1.06 from rung 1, $1.00 from rung 2"
    ]
    assert team.shown(named) == ["rung 1: the task sets rung=small"]
    assert team.shown(first)[1].startswith("rung 2, up from rung 1: too few recent runs")


@pytest.mark.usefixtures("without_exploring")
def test_a_task_never_returns_to_a_lower_rung(team):
    team.prices["huge"] = 9.0
    team.teach()
    task = team.new()
    assert team.attempt(task, ["large"]) == "large"
    assert team.attempt(team.new(rung=1)) == "small"
    assert team.attempt(team.new()) == "small"
    assert team.attempt(task) == "huge"


@pytest.mark.usefixtures("without_exploring")
def test_figures_belong_to_one_project_and_one_model(team):
    team.teach()
    taught, team.project = team.project, team.new_project()
    assert team.attempt(team.new()) == "small"
    team.project, team.prices = taught, {"newer": 0.5, "large": 1.0}
    assert team.attempt(team.new()) == "newer"


@pytest.mark.usefixtures("without_exploring")
@pytest.mark.parametrize("price", [0, None])
def test_a_free_model_or_one_without_a_price_is_never_skipped(team, price):
    team.prices["small"] = price
    # A budget charges an unknown model at the rates of a leading one.
    team.ana.call("budget_set", {"node": team.project, "cost": 100})
    team.prices["large"] = 0.00001
    team.teach()
    assert team.attempt(team.new()) == "small"


def test_the_emergency_rung_is_the_last_of_any_ladder(team):
    team.prices["huge"] = 9.0
    assert team.attempt(team.new(rung="top")) == "huge"


def test_a_malformed_rung_is_refused(team):
    task = team.new()
    team.job.call("claim", {"node": task})
    with pytest.raises(UsageError):
        team.job.call("usage_record", {"node": task, "rung": [["number", 0]]})


def record(runs, landed, price):
    return {"runs": runs, "landed": landed, "cost_usd": runs * price}


def test_one_task_in_ten_starts_on_some_lower_rung():
    records = [record(20, 0, 0.5), record(20, 0, 0.6), record(20, 20, 1)]
    starts = [learned_start(records, draw=draw).rung for draw in range(1_000)]
    assert [starts.count(rung) for rung in range(3)] == [50, 50, 900]


def test_bad_luck_does_not_move_a_good_cheap_model():
    random = Random(0)
    for _ in range(500):
        landed = 0
        for runs in range(1, 101):
            landed += random.random() < 0.9
            failed = runs - landed
            records = [record(runs, landed, 0.5), record(failed, failed, 1)]
            assert learned_start(records, draw=1).rung == 0
