"""Task eligibility and ordering."""

from datetime import datetime, time, timedelta

import pytest

from mesh.core.errors import Denied
from mesh.operations.context import Context
from mesh.worknode.backlog.urgency import DAY_MS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import single_node


async def titles(member, session="", **options):
    return [task["title"] for task in await member.do("ready", session, **options)]


async def test_scoped_member_is_offered_only_its_subtree(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        project = await anna.new("web", kind="project")
        await anna.new("urgent", priority="0")
        await anna.new("inside", under=project)
        ben = await members.join("ben", role="worker", under=project, reads_all=True)
        assert await titles(ben) == ["inside"]
        reasons = {task["title"]: task["reason"] for task in await ben.do("ready", explain=True)}
        assert reasons == {"inside": None, "urgent": "no_permission"}
        assert (await ben.do("backlog"))["ready"] == 1
        assert (await ben.do("ready", claim=True))["title"] == "inside"

        observer = await members.join("olga", role="observer")
        assert await titles(observer) == []
        with pytest.raises(Denied):
            await observer.do("ready", claim=True)


async def test_checks_go_only_to_other_validators(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await anna.do("gate_add", name="tests", run="true")
        task = await anna.new("built")
        await anna.new("open")
        await anna.do("claim", "ada", node=task)
        await anna.do("done", "ada", node=task)
        assert await titles(anna, "val") == ["open"]
        assert await titles(anna, "val", skills="validate") == ["Check: built", "open"]
        assert await titles(anna, "val", checks=True) == ["Check: built"]
        assert await titles(anna, "ada", checks=True) == []
        ben = await members.join("ben", role="implementation")
        assert await titles(ben, skills="validate") == ["open"]


async def test_a_validator_without_approve_is_told_so(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await anna.do("gate_add", name="tests", run="true")
        task = await anna.new("built")
        await anna.do("claim", "ada", node=task)
        await anna.do("done", "ada", node=task)
        ben = await members.join("ben", role="member")
        warnings = []
        monkeypatch.setattr(Context, "warn", lambda _, text: warnings.append(text))
        assert await ben.do("ready", checks=True, claim=True) is None
        await ben.do("backlog", checks=True)
        assert ["APPROVE" in text for text in warnings] == [True, True]
        found = {one["title"]: one for one in await ben.do("ready", checks=True, explain=True)}
        check = found["Check: built"]
        assert "APPROVE" in check["why"]
        assert found["built"]["why"] == f"is in review; its open subtasks: {check['short']}"


@pytest.mark.parametrize(
    "change", [("status", "cancelled"), ("not_before", "in 3 days")], ids=lambda pair: pair[0]
)
async def test_ancestor_holds_back_offers_but_not_explicit_claims(tmp_path, change):
    async with single_node(tmp_path) as mesh:
        epic = await mesh.new("epic")
        step = await mesh.new("step", under=await mesh.new("part", under=epic))
        await mesh.do("update", node=epic, set=[list(change)])
        assert await mesh.ready() == []
        assert (await mesh.do("claim", node=step))["stage"] == "running"


async def test_parents_that_wait_for_each_others_children_do_not_deadlock(tmp_path):
    async with single_node(tmp_path) as mesh:
        a, b = await mesh.new("a"), await mesh.new("b")
        a1, b1 = await mesh.new("a1", under=a), await mesh.new("b1", under=b)
        await mesh.new("a2", under=a)
        await mesh.do("dep_add", node=a, on=[b1, a1])
        await mesh.do("dep_add", node=b, on=a1)
        assert sorted(await mesh.ready()) == ["a1", "b1"]


@pytest.mark.parametrize("kind", ["swarm", "task", "root"])
async def test_pause_stops_offers_and_resume_restores_settings(tmp_path, kind):
    async with single_node(tmp_path) as mesh:
        top = "/" if kind == "root" else await mesh.new("top", kind=kind)
        if kind == "swarm":
            await mesh.do("update", node=top, set=[["agents_max", 5]])
        running, waiting = await mesh.new("running", under=top), await mesh.new("x", under=top)
        before = (await mesh.do("show", node=top))["fields"]
        await mesh.do("claim", node=running)
        assert (await mesh.do("pause", node=top))["running"] == 1
        await mesh.do("pause", node=top)
        assert await mesh.ready() == []
        assert (await mesh.do("show", node=waiting))["stage"] == "paused"
        assert (await mesh.do("done", node=running))["stage"] == "done"
        await mesh.do("resume", node=top)
        assert await mesh.ready() == ["x"]
        assert (await mesh.do("show", node=top))["fields"] == before


async def test_pause_can_be_ended_by_setting_the_status(tmp_path):
    async with single_node(tmp_path) as mesh:
        swarm = await mesh.new("swarm", kind="swarm")
        await mesh.new("x", under=swarm)
        await mesh.do("pause", node=swarm)
        await mesh.do("update", node=swarm, set=[["status", "active"]])
        assert await mesh.ready() == ["x"]


async def test_order_follows_the_clock(tmp_path):
    async with single_node(tmp_path) as mesh:
        ids = {
            "due": await mesh.new("due", priority="4", due="in 7 days"),
            "low": await mesh.new("low", priority="3"),
            "later": await mesh.new("later", priority="2", set=[["created_at", "in 36 hours"]]),
        }
        names = {id_bytes(task): name for name, task in ids.items()}
        node = mesh.context.node

        def order(days):
            return [
                names[task] for task in node.tasks.search.ready(node.now().wall_ms + days * DAY_MS)
            ]

        assert order(0) == ["later", "low", "due"]
        assert order(2) == ["low", "later", "due"]
        assert order(6) == ["due", "later", "low"]


async def test_subtasks_keep_their_order_of_creation(tmp_path):
    async with single_node(tmp_path) as mesh:
        epic = await mesh.new("epic")
        names = [f"step {number}" for number in range(12)]
        for name in names:
            await mesh.new(name, under=epic)
        assert await mesh.ready() == names


async def test_not_before_a_day_means_its_start(tmp_path):
    day = datetime.now().astimezone().date() + timedelta(days=2)
    async with single_node(tmp_path) as mesh:
        task = await mesh.do("create", title="x", set=[["not_before", day.isoformat()]])
    start = datetime.fromisoformat(task["fields"]["not_before"])
    assert start == datetime.combine(day, time()).astimezone()
