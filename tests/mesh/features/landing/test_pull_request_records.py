"""What the node records of pull requests, and who may write to the forge."""

from __future__ import annotations

import json

import pytest

from mesh.core.errors import Conflict
from mesh.features.landing import forge_writer
from mesh.features.tasks.finishing.reconciler import reconcile
from tests.mesh.features.landing.proposals import TREE, proposed
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import (
    REPOSITORY,
    commit_of,
    merge_of,
)
from tests.work import counted

pytestmark = pytest.mark.integration


@pytest.fixture
async def anna(tmp_path):
    async with mesh_of(tmp_path) as members:
        yield members.anna


async def merge(member, task, tree=TREE):
    commits = {"commit": merge_of(task), "head": commit_of(task)}
    await member.do("pull_request_merged", "lander", node=task, branch="main", tree=tree, **commits)


@pytest.mark.parametrize(
    ("outcome", "tree", "status"),
    [("passed", TREE, "checked"), ("passed", "d" * 40, "merged"), ("unchecked", TREE, "merged")],
)
async def test_a_merge_is_checked_only_if_its_tree_has_passed(anna, outcome, tree, status):
    task = await proposed(anna, outcome=outcome)
    await merge(anna, task, tree)
    assert (await anna.do("show", node=task))["landing"]["status"] == status


async def test_a_record_shows_its_base_and_the_task_below(anna):
    first = await proposed(anna, base="main")
    second = await proposed(anna, "Add b", number=8, base="mesh/a.pr", below=first, below_number=7)
    lower, upper = [await anna.do("show", node=task) for task in (first, second)]
    assert (lower["pull_request"]["base"], lower["pull_request"]["stacked_on"]) == ("main", None)
    assert upper["pull_request"]["base"] == "mesh/a.pr"
    assert upper["pull_request"]["stacked_on"] == {"id": first, "short": first[:8], "number": 7}
    assert "#8 (on #7, " in upper["wait"]["message"]


async def test_feedback_on_one_delivery_is_returned_once(anna):
    task = await proposed(anna)
    feedback = {"node": task, "commit": commit_of(task), "feedback": ["More."]}
    await anna.do("pull_request_return", "lander", **feedback)
    with pytest.raises(Conflict):
        await anna.do("pull_request_return", "other", **feedback)
    assert (await anna.do("show", node=task))["stage"] == "ready"


async def test_only_a_web_address_becomes_a_link(anna):
    task = await proposed(anna, url="javascript:alert(1)")
    assert (await anna.do("show", node=task))["pull_request"]["url"] == ""


async def test_a_writer_keeps_its_duty_until_it_is_gone_or_outranked(anna, monkeypatch):
    async def asks(session, **more):
        duty = {"repository": REPOSITORY, "duty": "main"}
        return (await anna.do("forge_writer", session, **duty, **more))["is_mine"]

    assert await asks("killed", process="1:never")
    assert [await asks("first"), await asks("second"), await asks("first")] == [True, False, True]
    assert await asks("second", merges=True) and not await asks("first", merges=True)
    assert await asks("first", take_over=True)
    monkeypatch.setattr(forge_writer, "EXPIRE_MS", 0)
    assert await asks("second")


async def test_a_poll_does_not_read_the_tasks_without_a_pull_request(anna):
    task, calls = await proposed(anna), []
    for _ in range(2):
        await anna.do("batch", plan=json.dumps([{"title": "other"}] * 100))
        await anna.do("pull_request_tasks", repository=REPOSITORY)
        with counted() as work:
            assert [
                found["id"] for found in await anna.do("pull_request_tasks", repository=REPOSITORY)
            ] == [task]
        calls.append(work.calls)
    assert calls[1] < calls[0] + 100


@pytest.mark.parametrize(
    ("then", "status"), [("", "pending"), ("cancel", "cancelled"), ("done", "completed")]
)
async def test_a_late_record_of_a_merge_does_not_undo_a_reopening(tmp_path, then, status):
    async with mesh_of(tmp_path) as mesh:
        task = await proposed(mesh.anna)
        await mesh.agree(mesh.anna, await mesh.join("ben"))
        await mesh.close("ben")
        await merge(mesh.anna, task)
        await mesh.anna.do("reopen", node=task)
        if then:
            await mesh.anna.do(then, node=task, **({"override": "Fine"} if then == "done" else {}))
        await mesh.close("anna")
        await merge(ben := await mesh.open("ben"), task)
        anna = await mesh.open("anna")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await mesh.agree(anna, ben)
        for member in (anna, ben):
            await reconcile(member.node)
            assert (await member.do("show", node=task))["status"] == status
