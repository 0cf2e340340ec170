"""People count the runs of agents. The claims of landers are neither runs nor duplicates."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.output.tree import show
from mesh.core.writes import ClaimTask
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.reporting.deliveries import accept, as_lander, deliver, delivered

pytestmark = pytest.mark.integration


async def test_runs_are_numbered_without_gaps_and_attempts_keep_theirs(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await delivered(anna, "task")
        await as_lander(anna, "claim", task)
        await as_lander(anna, "release", task)
        await as_lander(anna, "reject", task, reason="the check failed")
        await deliver(anna, task)
        await as_lander(anna, "reject", task, reason="it conflicts", cause="conflict")
        running = await anna.do("claim", node=task, session="agent")
        assert (await anna.do("show", node=task))["attempts"][-1]["outcome"] == "running"
        assert running["claim"]["attempt"] == 6
        await deliver(anna, task)
        await accept(anna, task)
        shown = await anna.do("show", node=task)
    runs = [(run["run"], run["attempt"], run["outcome"]) for run in shown["attempts"]]
    assert runs == [(1, 1, "rejected"), (2, 4, "returned"), (3, 6, "done")]
    assert shown["usage"]["runs"] == 3
    assert "3. done" in show(shown)
    assert "--attempt 6" in show(shown)


@pytest.mark.parametrize(("is_delivered", "duplicates"), [(True, 0), (False, 1)])
async def test_only_a_takeover_of_a_run_is_a_duplicate(
    tmp_path: Path, is_delivered: bool, duplicates: int
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, node = mesh.anna, mesh.anna.node
        task = await (delivered(anna, "task") if is_delivered else anna.new("task"))
        task_id = resolve(node.replica, task)
        await node.submit([ClaimTask(task_id, 0)], session="first")
        holder = node.replica.store.task_state(task_id).holder
        await node.submit([ClaimTask(task_id, 0, over=holder.at)], session="second")
        report = await anna.do("report")
    assert (report["duplicates"], report["usage"]["runs"]) == (duplicates, 1 + duplicates)


async def test_two_landers_of_one_delivery_make_one_run(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await delivered(anna, "task")
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        await accept(anna, task)
        async with open_node(tmp_path / "ben", listen=(), mdns=False, is_offline=True) as node:
            await accept(Member(Context(node, is_running=True)), task)
        ben = await mesh.open("ben")
        await mesh.agree(anna, ben)
        shown, report = await ben.do("show", node=task), await ben.do("report")
    assert [run["outcome"] for run in shown["attempts"]] == ["done"]
    assert (shown["alternates"], report["duplicates"], report["usage"]["runs"]) == ([], 0, 1)
