"""The node prices what workers and programs report, and all its views show that figure."""

from __future__ import annotations

import subprocess

import pytest
import trio

from mesh.api.sdk.usage.spending import Spending, free_models
from mesh.features.monitoring.notices import _usage as notice_of
from tests.mesh.features.policy.spending import budget, mesh, running

__all__ = ["mesh"]

HAIKU, OPUS = "claude-haiku-4-5", "claude-opus-4-8"
PLAIN = {"input_tokens": 100_000, "cache_write_tokens": 0}


async def test_a_dearer_subagent_stops_the_run(mesh, autojump_clock):
    async with mesh(cost=0.6) as it:
        (job,) = await running(it.a)
        assert not await job.spend(100_000, model=HAIKU, spent=[[HAIKU, PLAIN]])
        assert await job.spend(100_000, model=HAIKU, spent=[[HAIKU, PLAIN], [OPUS, PLAIN]])


@pytest.mark.parametrize("cost", [None, 0.1, 2])
async def test_all_views_show_one_figure(mesh, autojump_clock, cost):
    async with mesh(cost=10) as it:
        (job,) = await running(it.a)
        spent = [["", {"cost": 0.1}], [OPUS, PLAIN]]
        await job.do("usage_record", **job.run, input_tokens=200_000, cost=cost, spent=spent)
        await job.stop()
        await trio.sleep(10)
        task, summary = await it.a.do("show", node="/Shop/t0"), await it.a.do("period_summary")
        views = [task, *task["attempts"], summary, *summary["machines"]]
        views += [await it.a.do("show", node="/Shop"), await it.a.do("report")]
        figures = [view["usage"] for view in views] + [await budget(it.a)]
        assert {figure["estimated_cost_usd"] for figure in figures} == {0.6}
        assert sum(summary["series"]["estimated_cost_usd"]) == 0.6
        assert "$0.60" in notice_of(summary["usage"])


@pytest.mark.parametrize(("model", "cost"), [(None, 0), ("local", 0), (OPUS, 2.5)])
async def test_a_custom_agents_tokens_are_free_on_its_free_model(mesh, autojump_clock, model, cost):
    async with mesh(cost=10) as it:
        (job,) = await running(it.a)
        await job.do("worker_meter", **job.run, model="local", cost=0)
        await job.do("usage_record", **job.run, model=model, output_tokens=100_000)
        await job.do("usage_record", **job.run, model="local", cost=0)
        view = await budget(it.a)
        assert (view["estimated_cost_usd"], view["used"]["tokens"]) == (cost, 100_000)


@pytest.fixture
def clone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for words in ("init -q", "config mesh.freeModel local"):
        subprocess.run(["git", *words.split()], check=True)
    free_models.cache_clear()
    yield
    free_models.cache_clear()


async def test_each_call_of_a_program_has_its_own_price(mesh, autojump_clock, clone):
    spending, tokens = Spending(), {"input_tokens": 100_000}
    spending.add("local", {**tokens, "cost": 9})
    spending.add(OPUS, {**tokens, "cache_write_1h_tokens": 100_000})
    with pytest.warns(UserWarning, match=f"mesh.freeModel {HAIKU}"):
        spending.add(HAIKU, {**tokens, "cost": 0})
    async with mesh(cost=10) as it:
        (job,) = await running(it.a)
        report = {"attempt": job.run["attempt"], "spent": spending.spent}
        await job.do("loop_report", runs=[[job.run["node"], report]])
        view = await budget(it.a)
        assert (view["estimated_cost_usd"], view["used"]["tokens"]) == (1.1, 300_000)
