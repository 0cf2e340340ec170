"""Submitted results, review verdicts, and attempts to bypass them."""

from collections import deque

import pytest

from capability.ops import NS_PLAIN
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.writes import ClaimTask, FinishTask, SetRegister
from mesh.features.agents.claim_views import current_delivery
from mesh.features.landing.stops import record_landing
from mesh.features.tasks.finishing import review
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.replica.state.eviction import prepare_snapshot
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.lifecycle.delivery import LAND
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import from_json, id_bytes
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import single_node

COMPLETE = [["status", "completed"]]


async def deliver(mesh, task, session="ada", **options):
    await mesh.do("claim", session, node=task)
    return await mesh.do("done", session, node=task, result="made", **options)


async def stage(mesh, task):
    return (await mesh.do("show", node=task))["stage"]


async def bypass(member, task):
    """Sign a result as an older node or a custom program would."""
    task_id = id_bytes(task)
    await member.context.node.submit([ClaimTask(task_id, 0), FinishTask(task_id, ok=True)])


async def test_person_rejects_then_approves_a_commit(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="read", human=True)
        task = await mesh.new("x")
        await mesh.new("next", after=[task])
        assert (await deliver(mesh, task, commit="a" * 40))["stage"] == "review"
        [item] = await mesh.do("review")
        assert (item["awaits"], item["commit"], item["result"]) == (["person"], "a" * 40, "made")
        assert await mesh.ready() == []
        assert [task["id"] for task in await mesh.do("list", where="stage = review")] == [task]

        rejected = await mesh.do("review", "eve", node=task, reject="Handle the empty list")
        assert rejected["stage"] == "waiting"
        assert "Handle the empty list" in rejected["fields"]["comments"][-1]["text"]

        await deliver(mesh, task, commit="b" * 40)
        with pytest.raises(Precondition):
            await mesh.do("review", "eve", node=task, approve=True, commit="aaaa")
        done = await mesh.do("review", "eve", node=task, approve=True, commit="bbbb")
        assert (done["stage"], done["result"]["text"]) == ("done", "made")
        assert done["result"]["by"].startswith("ada")
        assert await mesh.ready() == ["next"]
        assert (await mesh.do("gate_list"))["unattested"] == []


@pytest.mark.parametrize("session", ["ada", "@worker-1:12:34", "@claude-code=1f0c"])
async def test_agents_neither_approve_nor_override(tmp_path, session):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="read", human=True)
        task = await mesh.new("x")
        await deliver(mesh, task)
        with pytest.raises(Denied):
            await mesh.do("review", session, node=task, approve=True)
        with pytest.raises(Denied):
            await mesh.do("done", session, node=task, override="trust me")


@pytest.mark.parametrize("order", [("validator", "person"), ("person", "validator")])
async def test_both_verdicts_are_needed(tmp_path, order):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="both", human=True, run="true")
        task = await mesh.new("x")
        check = (await deliver(mesh, task))["checked_by"]["id"]
        with pytest.raises(Denied):
            await mesh.do("gate_verdict", "ada", node=check)
        stages = []
        for reviewer in order:
            if reviewer == "person":
                await mesh.do("review", "eve", node=task, approve=True)
            else:
                await mesh.do("gate_verdict", "val", node=check)
                await mesh.do("done", "val", node=check)
            stages.append(await stage(mesh, task))
        assert stages == ["review", "done"]


async def test_rejection_by_a_person_closes_the_pending_check(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="tests", run="true")
        task = await mesh.new("x")
        check = (await deliver(mesh, task))["checked_by"]["id"]
        await mesh.do("review", "eve", node=task, reject="wrong approach")
        assert await stage(mesh, check) == "done"
        assert (await mesh.do("claim", node=task))["stage"] == "running"


async def test_rejections_use_up_the_retries(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="tests", run="false")
        task = await mesh.new("x", set=[["max_retries", 1]])
        stages = []
        for _ in range(2):
            check = (await deliver(mesh, task))["checked_by"]["id"]
            await mesh.do("gate_verdict", "val", node=check, findings=["red"])
            await mesh.do("done", "val", node=check)
            stages.append(await stage(mesh, task))
        assert stages == ["waiting", "failed"]


async def test_delivery_with_a_target_completes_only_when_landed(tmp_path):
    async with single_node(tmp_path) as mesh:
        task, context = await mesh.new("x"), mesh.context
        task_id = id_bytes(task)
        await context.submit([SetRegister(task_id, NS_PLAIN, LAND, from_json({"branch": "main"}))])
        assert (await deliver(mesh, task))["stage"] == "landing"
        with pytest.raises(Precondition):
            await mesh.do("claim", node=task)
        await review.claim_delivery(context, task_id)
        assert await stage(mesh, task) == "landing"
        with pytest.raises(Precondition):
            await review.accept_delivery(context, task_id)
        await review.release_delivery(context, task_id)
        assert await stage(mesh, task) == "landing" and await mesh.ready() == []
        document = current_delivery(context.node.replica, task_id).document
        await record_landing(context, task_id, document, {"commit": "c" * 40})
        assert await stage(mesh, task) == "done"


async def test_member_cannot_write_its_way_past_a_gate(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        web = await anna.new("web", kind="project")
        folder = await anna.new("folder", kind="folder", under=web)
        await anna.do("gate_add", name="tests", run="false", on=web, where="labels = code")
        task = await anna.new("x", under=folder, set=[["labels", "code"]])
        ben = await members.join("ben")
        for error, operation, options in [
            (Precondition, "update", {"node": task, "set": COMPLETE}),
            (Precondition, "update", {"node": task, "set": [["delivered", "yes"]]}),
            (Precondition, "done", {"node": task}),
            (Denied, "done", {"node": task, "override": "because"}),
            (Denied, "update", {"node": task, "remove": [["labels", "code"]]}),
            (Denied, "update", {"node": task, "set": [["labels", "docs"]]}),
            (Denied, "move", {"node": task, "under": "/"}),
            (Denied, "move", {"node": folder, "under": "/"}),
        ]:
            with pytest.raises(error):
                await ben.do(operation, **options)
        await ben.do("update", node=task, add=[["labels", "urgent"]])
        await ben.do("move", node=task, under=web)
        await ben.do("archive", node=task)
        with pytest.raises(Precondition):
            await ben.do("update", node=task, set=COMPLETE)
        with pytest.raises(Denied):
            await ben.do("move", node=task, under="/")
        await ben.do("move", node=task, under=web)
        await ben.do("claim", "ada", node=task)
        with pytest.raises(Conflict):
            await ben.do("update", "bob", node=task, set=[["status", "pending"]])


async def test_label_and_status_in_one_update_do_not_pass_a_gate(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="tests", run="false", where="labels = code")
        task = await mesh.new("x")
        with pytest.raises(Precondition):
            await mesh.do("update", node=task, set=COMPLETE, add=[["labels", "code"]])


async def test_overrides_and_exemptions_are_audited(tmp_path):
    async with single_node(tmp_path) as mesh:
        web = await mesh.new("web", kind="project")
        await mesh.do("gate_add", name="tests", run="false", on=web)
        forced, moved = await mesh.new("forced", under=web), await mesh.new("moved", under=web)
        assert (await mesh.do("done", node=forced, override="CI is down"))["stage"] == "done"
        await mesh.do("move", node=moved, under="/")
        assert (await mesh.do("done", node=moved))["stage"] == "done"
        assert "CI is down" in str(await mesh.do("history", node=forced))
        assert "override" in str(await mesh.do("audit", what=forced))
        assert "exempted" in str(await mesh.do("audit", what=moved))
        assert (await mesh.do("gate_list"))["unattested"] == []


async def test_status_cannot_complete_a_task_under_a_plan(tmp_path):
    async with single_node(tmp_path) as mesh:
        await mesh.do("plan_add", phase=["build: src/**"])
        task = await mesh.new("x")
        with pytest.raises(Precondition):
            await mesh.do("update", node=task, set=COMPLETE)
        assert (await mesh.do("done", node=task))["stage"] == "done"


@pytest.mark.parametrize("by_status", [False, True])
async def test_bypassed_result_stays_in_review_on_every_replica(tmp_path, by_status):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await anna.do("gate_add", name="tests", run="false", where="labels = code")
        task = await anna.new("x", set=[["labels", "code"]])
        await anna.new("next", after=[task])
        ben = await members.join("ben")
        if by_status:
            await ben.node.submit([SetRegister(id_bytes(task), *STATUS, "completed")])
        else:
            await bypass(ben, task)
        await members.agree(anna, ben)
        # After a restart the record is read from the snapshot, which marks it as finished.
        await members.close("ben")
        ben = await members.open("ben")
        for member in (anna, ben):
            assert await member.do("ready") == []
            assert await stage(member, task) == "review"
            assert [row["id"] for row in await member.do("review")] == [task]
            assert (await member.do("report"))["percent"] == 0
        assert [task["id"] for task in (await anna.do("gate_list"))["unattested"]] == [task]
        assert (await anna.do("review", node=task, approve=True))["stage"] == "done"
        assert [task["title"] for task in await anna.do("ready")] == ["next"]


async def test_record_marked_as_finished_still_blocks_while_in_review(tmp_path, monkeypatch):
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="tests", run="false")
        task = await mesh.new("x")
        await mesh.new("next", after=[task])
        await bypass(mesh, task)
        node = mesh.context.node
        deque(prepare_snapshot(node.replica.entry_store), maxlen=0)
        # As after an upgrade: the snapshots of 0.1.0 do not list such tasks.
        node.replica.store.still_indexed.clear()
        backlog = Backlog(node.replica.store, enforcement=node.tasks.enforcement)
        assert list(backlog.search.ready(node.now().wall_ms)) == []


async def test_later_move_label_or_gate_reopens_nothing(tmp_path):
    async with single_node(tmp_path) as mesh:
        web = await mesh.new("web", kind="project")
        await mesh.do("gate_add", name="tests", run="false", on=web, where="labels != docs")
        moved = await mesh.new("moved")
        relabelled = await mesh.new("relabelled", under=web, set=[["labels", "docs"]])
        for task in (moved, relabelled):
            await mesh.do("done", node=task)
        await mesh.do("move", node=moved, under=web)
        await mesh.do("update", node=relabelled, remove=[["labels", "docs"]])
        await mesh.do("gate_add", name="late", human=True)
        assert [await stage(mesh, task) for task in (moved, relabelled)] == ["done", "done"]
        assert len((await mesh.do("gate_list"))["unattested"]) == 2


async def delivered_apart(members, *, is_checked, releases=0):
    """Let anna and then ben deliver one task in a partition; return anna, the task, her check."""
    anna = members.anna
    await anna.do("gate_add", name="tests", run="true", human=True)
    task = await anna.new("x")
    await members.join("ben")
    await members.close("ben")
    check = (await deliver(anna, task, commit="a" * 40))["checked_by"]["id"]
    await anna.do("claim", "val", node=check)
    if is_checked:
        await anna.do("gate_verdict", "val", node=check)
        await anna.do("done", "val", node=check)
    await members.close("anna")
    ben = await members.open("ben")
    for operation in ("claim", "release") * releases:
        await ben.do(operation, "ada", node=task)
    await deliver(ben, task, commit="b" * 40)
    anna = await members.open("anna")
    await anna.node.find(ben.node.listen_addresses[0], "user")
    await members.agree(anna, ben)
    return anna, task, check


async def test_the_check_of_a_replaced_delivery_can_end(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, task, check = await delivered_apart(members, is_checked=False, releases=1)
        await anna.do("gate_verdict", "val", node=check, commit="a" * 40)
        assert (await anna.do("done", "val", node=check))["stage"] == "done"
        assert await stage(anna, task) == "review"


async def test_a_check_that_ended_for_a_replaced_delivery_is_offered_again_once(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, task, check = await delivered_apart(members, is_checked=True)
        assert (await stage(anna, task), await stage(anna, check)) == ("review", "done")
        await reconcile(anna.node)
        assert await stage(anna, check) == "ready"
        assert (await anna.do("gate_check", node=check))["commit"] == "b" * 40
        await bypass(anna, check)
        await reconcile(anna.node)
        assert await stage(anna, check) == "done"


async def test_partition_results_concurrent_with_a_gate_stay_done_and_duplicates_show(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task, twice = await anna.new("x"), await anna.new("twice")
        await members.join("ben")
        await members.close("ben")
        await anna.do("done", node=twice)
        await anna.do("gate_add", name="tests", run="false")
        await members.close("anna")
        ben = await members.open("ben")
        await ben.do("done", node=[task, twice])
        anna = await members.open("anna")
        await anna.node.find(ben.node.listen_addresses[0], "user")
        await members.agree(anna, ben)
        for member in (anna, ben):
            assert await stage(member, task) == "done"
            assert task in [task["id"] for task in (await member.do("gate_list"))["unattested"]]
            [duplicate] = (await member.do("report"))["duplicated"]
            assert (duplicate["id"], duplicate["why"]) == (twice, "finished twice")
            assert (await member.do("status"))["duplicates"] == 1
