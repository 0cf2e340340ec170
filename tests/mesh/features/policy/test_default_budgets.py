"""A budget that is set without further options holds, and only its removal's rights loosen it."""

import pytest
from attrs import evolve

from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.operations.token_scope import tokens_of
from tests.mesh.features.members import Member, browser_secret, mesh_of
from tests.mesh.features.policy.spending import run

COMMAND = job_session(1, Process(1, "0"))


@pytest.mark.parametrize("each_tenant", [False, True])
@pytest.mark.parametrize("was_hard", [False, True])
@pytest.mark.parametrize("option", [{}, {"hard": False}])
async def test_setting_a_budget_keeps_what_it_does_not_name(
    tmp_path, each_tenant, was_hard, option
):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Texts", kind="swarm")
        await anna.do("update", node=swarm, tenants=True)
        where = {"node": swarm, "each_tenant": each_tenant}
        await anna.do("budget_set", **where, cost=1, per="30d", hard=was_hard)
        await anna.do("budget_set", **where, runs=1_000, **option)

        (budget,) = await anna.do("budget_show", node=swarm)
        assert budget["limits"] == {"runs": 1_000, "tokens": None, "cost_usd": 1}
        assert budget["period_s"] == 30 * 86_400
        assert budget.get("hard", False) == (not option)


@pytest.mark.parametrize("hard", [False, True])
async def test_tokens_without_a_cost_use_up_a_limit_in_dollars(tmp_path, hard):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1, hard=hard)
        await run(anna, await anna.new("Paid"), output_tokens=100_000)
        await anna.new("Next")

        assert await anna.do("ready") == []
        (budget,) = await anna.do("budget_show")
        assert (budget["percent"], budget["used"]["cost_usd"]) == (300, 0)


async def test_making_a_budget_ordinary_needs_what_removing_it_needs(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1)
        secret = browser_secret(anna.node, "browser")
        token = tokens_of(anna.node).find(secret, anna.node.now().wall_ms)
        browser = Member(evolve(anna.context, token=token))
        await browser.do("budget_set", node="/", cost=2)

        for member, session in ((browser, ""), (anna, COMMAND)):
            with pytest.raises(Denied):
                await member.do("budget_set", session, node="/", hard=False)
        assert (await anna.do("budget_show"))[0]["hard"]


async def test_a_budget_is_not_made_ordinary_in_name_only_or_at_the_cost_of_a_limit(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await anna.new("App", kind="swarm")
        await anna.do("update", node=app, tenants=True)
        await anna.new("Job", under=app, tenant="acme")
        await anna.do("budget_set", node=app, cost=1, each_tenant=True)
        with pytest.raises(Precondition, match="hard too"):
            await anna.do("budget_set", node="/App/acme", cost=2, hard=False)

        await anna.do("budget_set", node=app, cost=9, per_task=1)
        with pytest.raises(UsageError, match="needs a hard budget"):
            await anna.do("budget_set", node=app, hard=False)
        assert "hard" not in await anna.do("budget_set", node=app, hard=False, per_task=0)
