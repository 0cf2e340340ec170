"""A caller that may not change a budget may not lower what it has counted."""

import pytest

from mesh.core.errors import Denied
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full

COMMAND = job_session(1, Process(1, "0"))
#: At the rates of an unknown model, these cost $3.
UNPRICED = {"output_tokens": 100_000}


async def shop_with_run(anna, *, hard=True, **usage):
    """Return a task of /Shop/Team on which a worker's command has ended a run."""
    await anna.new("Shop", kind="project")
    await anna.new("Team", kind="project", under="/Shop")
    await anna.do("budget_set", node="/Shop", cost=10, hard=hard)
    task = await anna.new("Task", under="/Shop/Team")
    await anna.do("claim", COMMAND, node=task)
    if usage:
        await anna.do("usage_record", COMMAND, node=task, **usage)
    await anna.do("done", COMMAND, node=task)
    return task


async def counted(member):
    (budget,) = await member.do("budget_show", node="/Shop")
    return budget.get("estimated_cost_usd", budget["used"]["cost_usd"])


@pytest.mark.parametrize(
    ("usage", "lower"),
    [
        ({"cost": 3}, {"cost": 2.999999}),
        (UNPRICED, {"cost": 2.999999}),
        (UNPRICED, {"output_tokens": 99_999}),
        ({"cost": 3, **UNPRICED}, {"cost": 4, "output_tokens": 0}),
    ],
)
async def test_a_command_cannot_lower_its_own_run_below_a_hard_budget(tmp_path, usage, lower):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, **usage)
        with pytest.raises(Denied, match="cannot lower"):
            await anna.do("usage_correct", COMMAND, node=task, **lower)
        await anna.do("usage_correct", COMMAND, node=task, cost=3)
        assert await counted(anna) == 3
        await anna.do("usage_correct", COMMAND, node=task, cost=4)
        assert await counted(anna) == 4
        await anna.do("usage_correct", node=task, cost=1)
        assert await counted(anna) == 1


async def test_a_command_that_may_change_an_ordinary_budget_may_lower_its_count(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await shop_with_run(mesh.anna, hard=False, cost=3)
        await mesh.anna.do("usage_correct", COMMAND, node=task, cost=1)
        assert await counted(mesh.anna) == 1


@pytest.mark.parametrize("usage", [{"cost": 3}, UNPRICED])
async def test_a_commands_correction_hides_no_later_report(tmp_path, usage):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna)
        await anna.do("usage_correct", COMMAND, node=task, cost=0, output_tokens=0)
        await anna.do("usage_record", COMMAND, node=task, **usage)
        assert await counted(anna) == 3


@pytest.mark.parametrize("hard", [False, True])
async def test_plan_on_a_part_of_a_budget_lowers_nothing(tmp_path, hard):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, hard=hard, cost=3)
        ben = await mesh.join("ben", role="coordinator", under="/Shop/Team")
        await ben.do("budget_set", node="/Shop/Team", cost=5)
        with pytest.raises(Denied, match="cannot lower"):
            await ben.do("usage_correct", node=task, cost=0)
        await anna.do("grant", who="ben", on="/Shop", role="coordinator")
        await mesh.agree(anna, ben)
        await ben.do("usage_correct", node=task, cost=0)
        assert await counted(ben) == 0


async def test_a_reported_cost_replaces_an_estimate(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, **UNPRICED)
        assert await counted(anna) == 3
        await anna.do("usage_record", COMMAND, node=task, cost=0.5, **UNPRICED)
        assert await counted(anna) == 0.5


@pytest.mark.parametrize("usage", [{"cost": 3}, UNPRICED])
async def test_a_lower_estimate_replaces_nothing(tmp_path, usage):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, **usage)
        spent = [["", {"output_tokens": 1}]]
        await anna.do("loop_report", COMMAND, runs=[[task, {"attempt": 1, "spent": spent}]])
        await anna.do("usage_record", COMMAND, node=task, output_tokens=1, spent=spent)
        assert await counted(anna) == 3


@pytest.mark.parametrize("cost", [3, 3.5])
async def test_no_estimate_replaces_a_reported_cost_that_is_higher(tmp_path, cost):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, cost=3)
        usage = {"cost": cost, "output_tokens": 1, "priced_tokens": 10**9}
        await anna.do("usage_record", COMMAND, node=task, **usage)
        assert await counted(anna) == 3


@pytest.mark.parametrize("gone_by", ["archive", "prune"])
async def test_a_folder_whose_tasks_are_gone_stays_in_the_budget(tmp_path, gone_by):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await shop_with_run(anna, cost=3)
        if gone_by == "archive":
            await anna.do("archive", COMMAND, node=task)
        else:
            await anna.do("prune", older_than="0s", yes=True)
        assert await anna.do("list", under="/Shop/Team") == []
        with pytest.raises(Denied, match="out of the budget"):
            await anna.do("move", COMMAND, node="/Shop/Team", under="/")
        assert await counted(anna) == 3
        await anna.do("move", node="/Shop/Team", under="/")
        assert await counted(anna) == 0


async def test_a_command_cannot_invalidate_the_runs_of_a_member(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await shop_with_run(anna, cost=3)
        ben = await mesh.join("ben", role="worker")
        task = await ben.new("Other", under="/Shop")
        await ben.do("claim", node=task)
        await ben.do("usage_record", node=task, cost=2)
        await mesh.agree(anna, ben)
        with pytest.raises(Denied, match="hard budget"):
            await anna.do("revoke", COMMAND, who="ben", since="1h", yes=True)
        assert await counted(anna) == 5
        await anna.do("revoke", who="ben", since="1h", yes=True)
        assert await counted(anna) == 3
