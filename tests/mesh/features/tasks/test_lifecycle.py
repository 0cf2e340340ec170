"""Claiming, completing and releasing tasks on one node."""

from __future__ import annotations

import random
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import Conflict, MeshError, Precondition, UsageError
from mesh.core.writes import AddToSet
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.syntax.text import id_bytes, node_value
from tests.mesh.features.single_node import SingleNode, single_node

pytestmark = pytest.mark.full


async def test_task_has_one_holder_and_completes_once(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("build")
        held = await mesh.do("claim", node=task)
        assert held["status"] == "claimed"
        assert held["claim"] | {"won": True, "lease": "held", "attempt": 1} == held["claim"]
        assert (await mesh.do("claim", node=task))["claim"]["attempt"] == 1, "it is held already"
        for is_person in (False, True):
            with pytest.raises(Conflict, match="is claimed by a at") as caught:
                await mesh.do("done", "b", node=task, person=is_person)
            assert ("--force" in caught.value.hint) == is_person
        assert not (await mesh.do("show", "b", node=task))["claim"]["won"]
        done = await mesh.do("done", node=task, result="as planned")
        assert done["status"] == "completed"
        assert done["result"]["text"] == "as planned"
        assert done["alternates"] == []
        with pytest.raises(Precondition, match="completed"):
            await mesh.do("claim", "b", node=task)


async def test_ready_waits_for_dependencies(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first = await mesh.new("first")
        second = await mesh.new("second", after=[first])
        parent = await mesh.new("whole")
        await mesh.new("part", under=parent)
        assert await mesh.ready() == ["first", "part"]
        with pytest.raises(Precondition, match="waits for") as caught:
            await mesh.do("claim", node=second)
        assert f"mesh dep waive {second[:8]} {first[:8]}" in caught.value.hint
        result = await mesh.do("ready", explain=True)
        assert {task["title"]: task["ready"] for task in result} == {
            "first": True,
            "part": True,
            "second": False,
            "whole": False,
        }
        assert (await mesh.do("show", node=second))["waits_for"] == [first]
        await mesh.do("done", node=first)
        assert await mesh.ready() == ["second", "part"] or await mesh.ready() == ["part", "second"]


async def test_urgent_task_and_its_dependencies_come_first(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.new("ordinary")
        await mesh.new("urgent", priority="1")
        base = await mesh.new("base", priority="4")
        assert await mesh.ready() == ["urgent", "ordinary", "base"]
        await mesh.new("critical", priority="0", after=[base])
        assert await mesh.ready() == ["base", "urgent", "ordinary"]


async def test_claiming_the_next_task_picks_an_unclaimed_one(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for title in "abc":
            await mesh.new(title, set=[["skills", "c"]] if title == "c" else [])
        taken = [await mesh.do("ready", f"agent {n}", claim=True, skills="py") for n in range(3)]
        assert [task and task["title"] for task in taken] == ["a", "b", None]
        assert {agent["name"] for agent in await mesh.do("agents")} == {
            f"agent {n} at {mesh.context.node.name}" for n in range(2)
        }


async def test_failed_task_backs_off_until_retries_run_out(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("flaky", set=[["max_retries", "1"]])
        await mesh.do("claim", node=task)
        failed = await mesh.do("fail", node=task, reason="no network")
        assert failed["status"] == "pending"
        assert await mesh.ready() == []
        assert "is deferred" in (await mesh.do("show", node=task))["why"]
        await mesh.do("claim", node=task)
        assert (await mesh.do("fail", node=task))["status"] == "failed"
        with pytest.raises(Precondition, match="is failed"):
            await mesh.do("claim", node=task)
        await mesh.do("update", node=task, set=[["status", "pending"]])
        assert await mesh.ready() == ["flaky"]


async def test_task_started_by_others_is_not_offered(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x", set=[["status", "doing"], ["assignees", "zoe"]])
        with pytest.raises(Conflict, match="is in_progress, by zoe") as caught:
            await mesh.do("claim", node=task)
        assert "mesh release" in caught.value.hint
        assert (await mesh.do("claim", "zoe", node=task))["claim"]["won"]


async def test_people_comment_on_tasks_of_others(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        view = await mesh.do("comment", node=task, text="It was\nthe cookie")
        view = await mesh.do("comment", "@ana", node=task, text="Or the cake")
        comments = [(comment["author"], comment["text"]) for comment in view["fields"]["comments"]]
        assert comments == [("a at alpha", "It was\nthe cookie"), ("ana at alpha", "Or the cake")]
        with pytest.raises(UsageError, match="comment is empty"):
            await mesh.do("comment", node=task, text=" ")


async def test_released_task_is_offered_immediately(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        with pytest.raises(Precondition, match="no agent has claimed"):
            await mesh.do("release", node=task)
        await mesh.do("claim", node=task)
        with pytest.raises(Conflict):
            await mesh.do("release", "b", node=task)
        assert (await mesh.do("release", node=task))["status"] == "pending"
        assert await mesh.ready() == ["x"]


async def test_force_released_holder_is_notified_and_may_still_deliver(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        await mesh.do("claim", node=task)
        await mesh.do("update", "boss", node=task, set=[["status", "pending"]])
        for operation, more in (("renew", {}), ("progress", {"percent": 5}), ("fail", {})):
            with pytest.raises(Conflict, match="freed"):
                await mesh.do(operation, node=task, **more)
        await mesh.do("claim", "b", node=task)
        assert (await mesh.do("done", node=task))["status"] == "completed"
        late = await mesh.do("done", "b", node=task, result="mine, too")
        assert [result["text"] for result in late["alternates"]] == ["mine, too"]


async def test_a_long_result_is_a_document_and_a_huge_one_is_refused(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        with pytest.raises(UsageError, match="6000000 bytes"):
            await mesh.do("done", node=task, result="ä" * 3_000_000)
        assert (await mesh.do("show", node=task))["status"] == "pending"
        text = "a line\n" * 20_000
        done = await mesh.do("done", node=task, result=text)
        fields = (await mesh.do("show", node=done["result"]["document"]))["fields"]
        parts = ["body", *(f"body_{n}" for n in range(2, 100))]
        assert "".join(fields.get(part, "") for part in parts) == text


async def test_done_claims_the_next_task(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first, other = await mesh.new("one"), await mesh.new("other")
        done = await mesh.do("done", node=first, claim_next=True)
        assert done["next"]["id"] == other and done["next"]["claim"]["won"]
        assert (await mesh.do("done", node=other, claim_next=True))["next"] is None


async def test_dependency_cycle_is_refused(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first = await mesh.new("first")
        second = await mesh.new("second", after=[first])
        third = await mesh.new("third", after=[second])
        with pytest.raises(Precondition, match="wait for itself"):
            await mesh.do("update", node=first, add=[["depends_on", third]])
        with pytest.raises(Precondition, match="wait for itself"):
            await mesh.do("update", node=third, add=[["blocks", first]])
        with pytest.raises(Precondition, match="wait for itself"):
            await mesh.new("part", under=third, after=[third])
        project = await mesh.new("project", kind="project")
        await mesh.new("part", under=project, after=[third])


async def test_cycle_created_during_a_partition_is_reported(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first = await mesh.new("one")
        other = await mesh.new("other", after=[first])
        # Write it directly, like a node that has not yet received the other dependency.
        late = AddToSet(id_bytes(first) or b"", 0, "depends_on", node_value(id_bytes(other) or b""))
        await mesh.context.node.submit([late])
        assert await mesh.ready() == []
        assert "is in a dependency cycle" in (await mesh.do("show", node=first))["why"]


async def test_only_tasks_are_claimed(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        folder = await mesh.new("x", kind="folder")
        with pytest.raises(Precondition, match="only tasks"):
            await mesh.do("claim", node=folder)


async def _random_operation(mesh: SingleNode, rng: random.Random, tasks: list[str]) -> None:
    """Perform a random operation that may change which tasks are ready."""
    task, other = rng.choice(tasks), rng.choice(tasks)
    operations: list[tuple[str, dict[str, Any]]] = [
        ("update", {"add": [["depends_on", other]]}),
        ("update", {"remove": [["depends_on", other]]}),
        ("update", {"add": [["blocks", other]]}),
        ("update", {"set": [["priority", str(rng.randrange(5))]]}),
        ("update", {"set": [["status", rng.choice(["pending", "completed", "blocked"])]]}),
        ("claim", {}),
        ("done", {}),
        ("release", {}),
        ("move", {"under": other}),
        ("move", {"under": "/"}),
        ("archive", {}),
    ]
    name, args = rng.choice(operations)
    with suppress(MeshError):  # Not every operation is valid in every state.
        await mesh.do(name, node=task, **args)


@pytest.mark.parametrize("seed", range(6))
async def test_incremental_state_equals_a_fresh_computation(tmp_path: Path, seed: int) -> None:
    """The incrementally updated backlog equals one that is built from scratch."""
    rng = random.Random(seed)
    async with single_node(tmp_path) as mesh:
        tasks = [await mesh.new(f"{n}") for n in range(8)]
        followed, now_ms = mesh.context.node.tasks, 1 << 45
        for _ in range(60):
            await _random_operation(mesh, rng, tasks)
            if rng.random() < 0.5:
                fresh = Backlog(mesh.context.node.replica.store)
                assert set(followed.search.ready(now_ms)) == set(fresh.search.ready(now_ms))
                assert set(followed.claimed()) == set(fresh.claimed())
                for task in tasks:
                    node = id_bytes(task)
                    assert node is not None
                    assert followed.waits.obstacle(node, now_ms) == fresh.waits.obstacle(
                        node, now_ms
                    )
