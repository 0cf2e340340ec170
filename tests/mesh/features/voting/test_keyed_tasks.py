"""Below `exclusive=always`, a task is exclusive or refused; and an exclusive task has no retry."""

import base64
import json

import pytest

import mesh as sdk
from cli.output import tree
from mesh.core.errors import NotExclusive
from mesh.testing import Cluster
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full
ISSUE = json.dumps({"id": "a-1", "title": "Pay", "status": "open"}).encode()
KEYED = {
    "create": {"title": "Order 17", "key": "order 17"},
    "schedule": {"title": "Payroll", "cron": "0 2 * * *", "key": "payroll"},
    "trigger_add": {"type": "cron", "when": "0 2 * * *", "create": "Payroll"},
    "import_beads": {"content": base64.b64encode(ISSUE).decode()},
}
ALWAYS = [["exclusive", "always"]]


async def swarm_with(anna, choice, **more):
    return await anna.new("Payments", kind="swarm", set=[["exclusive", choice]], **more)


@pytest.mark.parametrize("operation", KEYED)
async def test_creation_is_refused_only_below_always(tmp_path, operation):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        always = await swarm_with(anna, "always")
        below = await anna.new("Europe", kind="project", under=always)
        for parent in always, below:
            with pytest.raises(NotExclusive) as refused:
                await anna.do(operation, under=parent, **KEYED[operation])
            assert "`once` step" in refused.value.hint
        assert await anna.do("list", kind="task") == await anna.do("trigger_list") == []
        for parent in await swarm_with(anna, "never", under=always), await swarm_with(anna, "auto"):
            await anna.do(operation, under=parent, **KEYED[operation])


async def test_other_items_and_other_triggers_are_accepted(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await swarm_with(anna, "always")
        assert await anna.new("Europe", kind="project", key="eu", under=swarm)
        notice = {"type": "cron", "when": "0 2 * * *", "notify": ["@anna"], "text": "Look"}
        assert (await anna.do("trigger_add", under=swarm, **notice))["problem"] is None


async def test_a_trigger_refuses_a_later_setting_and_is_suspended_if_it_gets_below_one(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Payments", kind="swarm")
        payroll = await anna.new("Payroll", kind="swarm", under=swarm)
        trigger = await anna.do("schedule", under=payroll, **KEYED["schedule"])
        with pytest.raises(NotExclusive, match=trigger["short"]):
            await anna.do("update", node=swarm, set=ALWAYS)

        await anna.do("update", node=payroll, set=[["exclusive", "never"]])
        await anna.do("update", node=swarm, set=ALWAYS)
        assert (await anna.do("trigger_list"))[0]["problem"] is None

        await anna.do("update", node=payroll, set=[["exclusive", ""]])
        (listed,) = await anna.do("trigger_list")
        assert listed["problem"].startswith("suspended") and listed["next"] is None


async def test_earlier_tasks_stay_ordinary_and_show_names_the_cause(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        swarm = await anna.new("Payments", kind="swarm")
        earlier = await anna.new("earlier", under=swarm)
        await anna.new("keyed", under=swarm, key="17")
        assert (await anna.do("show", node=earlier))["not_exclusive"] is None
        await anna.do("update", node=swarm, set=ALWAYS)
        assert "when the task was created" in (await anna.do("show", node=earlier))["not_exclusive"]
        keyed = await anna.do("show", node=await anna.new("keyed", under=swarm, key="17"))
        assert "a task with a key" in keyed["not_exclusive"]
        assert keyed["not_exclusive"] in "\n".join(tree._task_state(keyed))
        plain = await anna.do("show", node=await anna.new("plain", under=swarm))
        assert (plain["decided_by"], plain["not_exclusive"]) == (["anna"], None)


@pytest.mark.parametrize("is_requested", [False, True])
@pytest.mark.parametrize("fields", [[], [["max_retries", 1]]])
async def test_an_exclusive_task_has_only_the_retries_that_it_names(tmp_path, is_requested, fields):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        swarm = await swarm_with(anna, "never" if is_requested else "always")
        task = await anna.new("Pay", under=swarm, exclusive=is_requested, set=fields)
        await anna.do("claim", node=task)
        await anna.do("fail", node=task, reason="the bank's reply was lost")
        assert ((await anna.do("show", node=task))["stage"] == "failed") == (not fields)


async def test_subtask_of_a_batch_file_is_exclusive_too(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        swarm = await swarm_with(anna, "always")
        plan = json.dumps([{"title": "Pay", "kind": "subtask"}])
        (task,) = await anna.do("batch", under=swarm, plan=plan)
        assert (await anna.do("show", node=task["id"]))["decided_by"] == ["anna"]


def test_a_map_is_refused_and_a_handler_that_maps_there_waits_for_a_person():
    def handler(task):
        if task.title != "parent":
            return 1
        task.step("charge", charges.append, 1)
        return task.map("refunds", [1, 2], under=swarm)

    charges = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        swarm = m.create("Payments", kind="swarm", set={"exclusive": "always"})
        with pytest.raises(sdk.Precondition, match="cannot be exclusive"):
            list(m.map([1], under=swarm))
        parent = m.create("parent", retries=0)
        m.serve(handler, under="/", jobs=2, until_empty=True)
        assert m.show(parent).stage == "needs_answer"

        m.update(swarm, set={"exclusive": "never"})
        m.answer(parent, "go on")
        m.serve(handler, under="/", jobs=2, until_empty=True)
        assert (m.result(parent, timeout_s=0), charges) == ([1, 1], [1])
