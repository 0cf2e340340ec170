"""Usage per attempt, its sums, and budgets."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from attrs import evolve

from mesh.core.errors import Denied, MeshError, Precondition, UsageError
from mesh.features.budgets.spending import _Ledger
from mesh.features.monitoring.checks import CHECKS
from mesh.node.node import Node
from tests.mesh.features.members import mesh_of
from tests.mesh.features.policy.spending import run

pytestmark = pytest.mark.full


async def test_attempts_and_their_usage_are_summed_in_show_and_report(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        task, other = [await anna.new(title, under=project) for title in ("One", "Two")]
        await run(anna, task, "fail", input_tokens=100, cost=0.1, seconds=2, agent_session="s1")
        await run(anna, task, "release", output_tokens=10, cost=0.2, seconds=3)
        await run(anna, task, cached_tokens=1, seconds=4)
        await run(anna, other, cost=1, seconds=1)

        view = await anna.do("show", node=task)
        assert [
            (attempt["outcome"], attempt["reason"], attempt["agent_session"])
            for attempt in view["attempts"]
        ] == [
            ("failed", "no libfoo", "s1"),
            ("released", None, None),
            ("done", None, None),
        ]
        assert view["failure"] == "no libfoo"
        assert view["usage"] == {
            "runs": 3,
            "seconds": 9,
            "tokens": 111,
            "input_tokens": 100,
            "cached_tokens": 1,
            "output_tokens": 10,
            "cost_usd": 0.3,
            "unpriced_runs": 1,
        }
        total = (await anna.do("report", node=project))["usage"]
        assert (total["runs"], total["cost_usd"]) == (4, 1.3)
        assert (await anna.do("show", node=project))["usage"] == total
        assert (await anna.do("report", until="2020-01-01"))["usage"]["runs"] == 0


async def test_a_report_is_idempotent_never_lowers_and_is_the_claimants(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("Task")
        await run(anna, task, input_tokens=100)
        written = len(await anna.do("history", node=task))
        for tokens in (100, 0):
            recorded = await anna.do("usage_record", node=task, attempt=1, input_tokens=tokens)
            assert recorded["usage"]["tokens"] == 100
        assert len(await anna.do("history", node=task)) == written
        await mesh.agree(anna, ben)
        with pytest.raises(Precondition, match="did not run on this node"):
            await ben.do("usage_record", node=task, attempt=1, cost=5)


async def test_concurrent_attempts_keep_their_own_usage(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Task")
        await mesh.join("ben")
        await mesh.close("ben")
        await run(mesh.anna, task, cost=1)
        await mesh.close("anna")
        ben = await mesh.open("ben")
        await run(ben, task, cost=2)
        anna = await mesh.open("anna")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await mesh.agree(anna, ben)
        view = await anna.do("show", node=task)
        assert [
            (attempt["outcome"], attempt["usage"]["cost_usd"]) for attempt in view["attempts"]
        ] == [
            ("done", 1),
            ("duplicate", 2),
        ]


async def test_a_budget_warns_at_80_percent_and_frees_up_after_its_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    (check,) = (check for check in CHECKS if check.name == "budgets")
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        await anna.do("budget_set", node=project, cost=1, tokens=10_000, per="8h")
        for cost, state in ((0.79, "ok"), (0.01, "warning"), (0.2, "exhausted")):
            await run(anna, await anna.new("Task", under=project), cost=cost)
            (budget,) = await anna.do("budget_show")
            assert budget["state"] == state
            assert bool(await check.probe(anna.node, "")) == (state != "ok")
        assert (budget["percent"], budget["used"]["cost_usd"]) == (100, 1)

        later = evolve(anna.node.now(), wall_ms=anna.node.now().wall_ms + 8 * 3_600_000 + 60_000)
        with monkeypatch.context() as patch:
            patch.setattr(Node, "now", lambda _: later)
            (budget,) = await anna.do("budget_show", node=project)
        assert (budget["state"], budget["used"]["runs"]) == ("ok", 0)


async def test_an_exhausted_budget_stops_claims_but_not_reviews(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        task, later = [await anna.new(title, under=project) for title in ("One", "Two")]
        await anna.do("gate_add", name="look", human=True, on=project)
        await anna.do("budget_set", node=project, runs=2)
        await run(anna, task, cost=1)
        assert (await anna.do("show", node=task))["attempts"][0]["outcome"] == "delivered"
        await anna.do("review", "@anna", node=task, reject="Too slow")
        await run(anna, task, cost=2)

        assert await anna.do("ready", "bot", claim=True) is None
        with pytest.raises(MeshError, match="budget"):
            await anna.do("claim", "bot", node=later)
        await anna.do("review", "@anna", node=task, approve=True)
        view = await anna.do("show", node=task)
        assert [attempt["outcome"] for attempt in view["attempts"]] == ["rejected", "done"]
        assert "Too slow" in view["attempts"][0]["reason"]
        assert view["budgets"][0]["used"] == {"runs": 2, "tokens": 0, "cost_usd": 3}

        await anna.do("budget_set", node=project, runs=3)
        assert (await anna.do("ready", "bot", claim=True))["id"] == later


async def test_a_validators_check_is_not_a_run(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Task")
        await mesh.anna.do("gate_add", name="tests", run="true")
        await mesh.anna.do("claim", "bot", node=task)
        check = (await mesh.anna.do("done", "bot", node=task))["checked_by"]["id"]
        await mesh.anna.do("claim", "validator", node=check)
        assert (await mesh.anna.do("report"))["usage"]["runs"] == 1


async def test_only_a_planner_changes_a_budget(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("Shop", kind="project")
        for bad in ({}, {"runs": 1, "per": "fortnightly"}, {"runs": 1, "per": "0s"}, {"cost": -1}):
            with pytest.raises(UsageError):
                await mesh.anna.do("budget_set", node=project, **bad)
        await mesh.anna.do("budget_set", node=project, runs=1)
        ben = await mesh.join("ben", role="worker")
        with pytest.raises(Denied):
            await ben.do("budget_set", node=project, runs=100)
        await mesh.anna.do("budget_remove", node=project)
        assert await mesh.anna.do("budget_show") == []


async def test_running_totals_equal_a_fresh_count_after_moves_and_archiving(tmp_path: Path):
    rng = random.Random(31)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        projects = [await anna.new(title, kind="project") for title in "AB"]
        for project in projects:
            await anna.do("budget_set", node=project, tokens=10**6)
        folder = await anna.new("Folder", kind="folder", under=projects[0])
        tasks, spent = [], 0
        for _ in range(25):
            action = rng.choice(["run", "run", "move", "archive"])
            if action == "run":
                tasks.append(await anna.new("Task", under=rng.choice([*projects, folder])))
                await run(anna, tasks[-1], input_tokens=(tokens := rng.randrange(1, 1_000)))
                spent += tokens
            elif action == "move":
                await anna.do("move", node=rng.choice([folder, *tasks]), under=rng.choice(projects))
            elif tasks:
                await anna.do("archive", node=tasks.pop(rng.randrange(len(tasks))))
            running = await anna.do("budget_show")
            assert sum(budget["used"]["tokens"] for budget in running) == spent
            ledger = anna.node.services.get(_Ledger)
            anna.node.services.remove(_Ledger)
            assert await anna.do("budget_show") == running
            anna.node.services.add(ledger)
