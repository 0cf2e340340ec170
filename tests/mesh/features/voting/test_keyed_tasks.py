"""Below `exclusive=always`, the creator of a task that stays ordinary is told so."""

import base64
import json

import pytest
from attrs import evolve

from cli.output import tree
from mesh.testing import Cluster
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.full
NOT_EXCLUSIVE = "is not exclusive, although"
ISSUE = json.dumps({"id": "a-1", "title": "Pay", "status": "open"}).encode()
KEYED = {
    "create": {"title": "Order 17", "key": "order 17"},
    "schedule": {"title": "Payroll", "cron": "0 2 * * *", "key": "payroll"},
    "trigger_add": {"type": "cron", "when": "0 2 * * *", "create": "Payroll"},
    "import_beads": {"content": base64.b64encode(ISSUE).decode()},
}


async def warnings_of(member, operation, **arguments):
    caller = Member(evolve(member.context, warnings=[]))
    await caller.do(operation, **arguments)
    return [text for text in caller.context.warnings if NOT_EXCLUSIVE in text]


async def swarm_with(anna, choice, **more):
    return await anna.new("Payments", kind="swarm", set=[["exclusive", choice]], **more)


@pytest.mark.parametrize("operation", KEYED)
async def test_creation_warns_only_below_always_and_needs_no_voters(tmp_path, operation):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        always = await swarm_with(anna, "always")
        below = await anna.new("Europe", kind="project", under=always)
        exempt = await swarm_with(anna, "never", under=always)
        auto = await swarm_with(anna, "auto")
        for parent, count in (always, 1), (below, 1), (exempt, 0), (auto, 0):
            told = await warnings_of(anna, operation, under=parent, **KEYED[operation])
            assert len(told) == count


async def test_other_items_and_other_triggers_get_no_warning(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await swarm_with(anna, "always")
        project = {"title": "Europe", "kind": "project", "key": "eu"}
        assert not await warnings_of(anna, "create", under=swarm, **project)
        notice = {"type": "cron", "when": "0 2 * * *", "notify": ["@anna"], "text": "Look"}
        assert not await warnings_of(anna, "trigger_add", under=swarm, **notice)


async def test_later_setting_names_the_trigger_and_show_names_the_cause(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        swarm = await anna.new("Payments", kind="swarm")
        trigger = await anna.do("schedule", under=swarm, **KEYED["schedule"])
        earlier = await anna.new("earlier", under=swarm)
        assert (await anna.do("show", node=earlier))["not_exclusive"] is None
        (told,) = await warnings_of(anna, "update", node=swarm, set=[["exclusive", "always"]])
        assert trigger["short"] in told
        assert "when the task was created" in (await anna.do("show", node=earlier))["not_exclusive"]
        keyed = await anna.do("show", node=await anna.new("keyed", under=swarm, key="17"))
        assert "a task with a key" in keyed["not_exclusive"]
        assert keyed["not_exclusive"] in "\n".join(tree._task_state(keyed))
        plain = await anna.do("show", node=await anna.new("plain", under=swarm))
        assert (plain["decided_by"], plain["not_exclusive"]) == (["anna"], None)


async def test_subtask_of_a_batch_file_is_exclusive_too(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        swarm = await swarm_with(anna, "always")
        plan = json.dumps([{"title": "Pay", "kind": "subtask"}])
        (task,) = await anna.do("batch", under=swarm, plan=plan)
        assert (await anna.do("show", node=task["id"]))["decided_by"] == ["anna"]


def told(caplog):
    return [
        record.getMessage() for record in caplog.records if NOT_EXCLUSIVE in record.getMessage()
    ]


def test_map_warns_once_and_so_do_a_handlers_child_tasks(caplog):
    def handler(task):
        return task.map("refunds", [1, 2], under=swarm) if task.title == "parent" else 1

    with Cluster(["a"]) as cluster, cluster.connect("a") as m:
        swarm = m.create("Payments", kind="swarm", set={"exclusive": "always"})
        for request in range(3):
            row = {"under": swarm.id, "key": f"map:night:{request}", "batch": "night"}
            m.ask("values_create", tasks=[["row", row]])
        assert len(told(caplog)) == 1
        m.create("parent")
        m.serve(handler, jobs=2, until_empty=True)
        assert len(told(caplog)) == 2


def test_both_sides_of_a_partition_are_told_and_share_one_idempotency_key(caplog):
    keys = []
    with Cluster(["a", "b", "c"]) as cluster, cluster.connect("a") as a, cluster.connect("c") as c:
        a.ask("voters_add", who="a", others=["b", "c"])
        swarm = a.create("Payments", kind="swarm", set={"exclusive": "always"})
        cluster.converge()
        cluster.partition("c")
        for count, side in enumerate([a, c], 1):
            side.create("Order 17", under=swarm, key="order 17")
            assert len(told(caplog)) == count
            side.serve(lambda task: keys.append(task.id), under=swarm, until_empty=True)
    assert len(keys) == 2 and len(set(keys)) == 1
