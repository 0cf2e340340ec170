"""Queue behaviour: dependencies, handover, limits and failed tasks."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from mesh.core.errors import BackPressure, Conflict, Precondition, UsageError
from mesh.features.runs.claim_reaper import release_dead_claims
from tests.mesh.features.single_node import single_node


async def test_dependency_applies_until_it_is_waived(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        build, ship = await mesh.new("build", set=[["max_retries", 0]]), await mesh.new("ship")
        assert (await mesh.do("dep_add", node=ship, on=build))["waits_for"] == [build]
        await mesh.do("claim", node=build)
        await mesh.do("fail", node=build, reason="no disk")
        assert "(failed)" in (await mesh.do("show", node=ship))["why"]
        assert (await mesh.do("dep_waive", node=ship, on=build))["why"] is None
        tree = await mesh.do("dep_tree", node=ship)
        assert [(task["depth"], task["is_open"], task["waived"]) for task in tree] == [
            (0, True, False),
            (1, True, True),
        ]
        assert (await mesh.do("dep_add", node=ship, on=build))["waits_for"] == [build]
        assert (await mesh.do("dep_remove", node=ship, on=build))["waits_for"] == []
        with pytest.raises(Precondition, match="does not depend"):
            await mesh.do("dep_remove", node=ship, on=build)


@pytest.mark.parametrize("kind", ["project", "folder"])
async def test_waiver_on_a_container_frees_the_tasks_below_it(tmp_path: Path, kind: str) -> None:
    async with single_node(tmp_path) as mesh:
        build, release = await mesh.new("build"), await mesh.new("release", kind=kind)
        ship = await mesh.new("ship", under=release)
        for operation, stage in (
            ("dep_add", "waiting"),
            ("dep_waive", "ready"),
            ("dep_waive", "ready"),
            ("dep_add", "waiting"),
        ):
            await mesh.do(operation, node=release, on=build)
            assert (await mesh.do("show", node=ship))["stage"] == stage


async def test_dependency_declared_by_the_other_task_is_removed_too(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        second = await mesh.new("second")
        first = await mesh.new("first", set=[["blocks", [second]]])
        assert (await mesh.do("show", node=second))["waits_for"] == [first]
        assert (await mesh.do("dep_remove", node=second, on=first))["waits_for"] == []


async def test_dependants_get_the_results_of_their_dependencies(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        design = await mesh.new("design")
        build = await mesh.new("build", after=[design])
        text = "use SQLite\n" + "because " * 5_000
        await mesh.do("done", node=design, result=text)
        await mesh.new("sketch", kind="artefact", under=design, set=[["body", "boxes"]])
        result = await mesh.do("artifacts", node=build)
        assert {task["kind"]: task["text"] for task in result} == {
            "result": text,
            "artefact": "boxes",
        }
        assert {task["task"]["title"] for task in result} == {"design"}


async def test_assigning_to_me_uses_the_callers_name(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("milk")
        result = await mesh.do("assign", "@ana", node=task, who="me")
        assert result["fields"]["assignees"] == ["ana"]
        assert [task["id"] for task in await mesh.do("list", "@ana", mine=True)] == [task]
        assert await mesh.do("list", "@bert", mine=True) == []


async def test_permanently_failed_task_can_be_requeued(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("project", kind="project")
        task = await mesh.new("flaky", under=project, set=[["max_retries", 0]])
        await mesh.new("late", under=project, set=[["expires_after", 0]])
        await mesh.do("claim", node=task)
        await mesh.do("fail", node=task)
        assert await mesh.ready() == []
        result = await mesh.do("redrive", node=project)
        assert sorted(task["title"] for task in result) == ["flaky", "late"]
        assert sorted(await mesh.ready()) == ["flaky", "late"]
        assert await mesh.do("redrive") == []
        with pytest.raises(Precondition, match="neither failed nor expired"):
            await mesh.do("redrive", node=task)


async def test_handover_notifies_the_recipient(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task, other = await mesh.new("draft"), await mesh.new("other")
        await mesh.do("claim", "b", node=other)
        await mesh.do("claim", node=task)
        with pytest.raises(Conflict):
            await mesh.do("handoff", "b", node=task, to="a")
        await mesh.do("handoff", node=task, to="b", note="see the branch")
        assert await mesh.ready() == [], "b has it first"
        (message,) = await mesh.do("inbox", "b")
        assert "see the branch" in message["text"]
        assert (await mesh.do("claim", "b", node=task))["claim"]["won"]
        mine = await mesh.do("list", "b", mine=True)
        assert {task["title"] for task in mine} == {"draft", "other"}


async def test_a_coordinator_takes_a_task_from_its_holder(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("stuck")
        await mesh.do("claim", "b", node=task)
        with pytest.raises(Conflict):
            await mesh.do("release", node=task)
        assert (await mesh.do("release", node=task, force=True))["status"] == "pending"
        with pytest.raises(Conflict, match="has ended"):
            await mesh.do("renew", "b", node=task)


async def test_swarm_capacity_is_enforced(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        limits = [["tasks_max", 2], ["agents_max", 1], ["depth_max", 1]]
        swarm = await mesh.new("swarm", kind="swarm", set=limits)
        first, second = await mesh.new("1", under=swarm), await mesh.new("2", under=swarm)
        with pytest.raises(BackPressure, match="2 open tasks"):
            await mesh.new("3", under=swarm)
        with pytest.raises(Precondition, match="1 levels"):
            await mesh.new("note", kind="document", under=first)
        await mesh.do("claim", node=first)
        assert await mesh.ready() == []
        with pytest.raises(BackPressure, match="free slot"):
            await mesh.do("claim", "b", node=second)
        await mesh.do("done", node=first)
        assert await mesh.ready() == ["2"]
        await mesh.new("3", under=swarm)


async def test_hung_agent_loses_its_task(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("endless", set=[["max_duration", 0]])
        await mesh.do("claim", node=task)
        await trio.sleep(0.002)
        await release_dead_claims(mesh.context.node)
        view = await mesh.do("show", node=task)
        assert (view["claim"]["lease"], view["claim"]["told"]) == ("over", "failed")


async def test_waiting_caller_gets_an_immediate_answer_or_reason(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first = await mesh.new("first")
        second = await mesh.new("second", after=[first])
        assert not (await mesh.do("wait", node=first))["reached"]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: mesh.do("done", node=first))
            result = await mesh.do("wait", "b", node=second, seconds=20, **{"for": "ready"})
        assert result["reached"]
        with pytest.raises(Precondition, match="status completed"):
            await mesh.do("wait", node=first, **{"for": "cancelled"})
        with pytest.raises(UsageError, match="not a known status"):
            await mesh.do("wait", node=first, **{"for": "compleatly"})


async def test_task_duration_is_estimated_from_siblings(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("project", kind="project")
        for number in range(3):
            task = await mesh.new(str(number), under=project, set=[["estimate", 60]])
            assert (await mesh.do("show", node=task))["expected_s"] is None
            await mesh.do("claim", node=task)
            await mesh.do("done", node=task)
            assert (await mesh.do("show", node=task))["took_s"] == 0
        last = await mesh.new("last", under=project)
        assert (await mesh.do("show", node=last))["expected_s"] == 0
