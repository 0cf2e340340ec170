"""The queries behind the web UI: the filtered board, the period summary and the graph."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.features.query.dependency_graph import count_blocked
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until


async def columns(member: Member, **args: Any) -> dict[str, list[str]]:
    result = (await member.do("board", **args))["columns"]
    return {
        name: sorted(card["title"] for card in column["tasks"])
        for name, column in result.items()
        if column["count"]
    }


async def test_the_board_filters_and_has_a_review_column_on_request(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("gate_add", name="look", human=True)
        delivered = await anna.new("Fix the Café page", set={"labels": "web"})
        await anna.new("Write docs", priority="0", set={"assignees": "ben"})
        await anna.do("claim", "agent", node=delivered)
        await anna.do("done", "agent", node=delivered)

        assert "review" not in (await anna.do("board"))["columns"]
        in_review, ready = {"review": ["Fix the Café page"]}, {"ready": ["Write docs"]}
        assert await columns(anna, review=True) == in_review | ready
        for args in ({"label": "WEB"}, {"text": "café"}, {"stage": "review"}):
            assert await columns(anna, review=True, **args) == in_review
        for args in ({"priority": 0}, {"assignee": "ben"}):
            assert await columns(anna, **args) == ready
        assert await columns(anna, label="web", priority=0) == {}

        assert not (await anna.do("board"))["paused"]
        await anna.do("pause", node="/")
        assert (await anna.do("board"))["paused"]


async def test_a_summary_groups_restarted_workers_and_adds_up(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("project", kind="project")
        done, failed, _ = [
            await anna.new(title, under=project, set={"max_retries": 0})
            for title in ("done", "failed", "open")
        ]
        await anna.new("elsewhere")
        for task, session, operation in (
            (done, "@claude=first", "done"),
            (failed, "@claude=second", "fail"),
        ):
            await anna.do("claim", session, node=task)
            await anna.do("usage_record", session, node=task, cost=0.25)
            reason = {"reason": "broken"} if operation == "fail" else {}
            await anna.do(operation, session, node=task, **reason)

        result = await anna.do("period_summary", under=project, steps=4)
        assert [task["title"] for task in result["done"]["tasks"]] == ["done"]
        assert [task["title"] for task in result["failed"]["tasks"]] == ["failed"]
        assert result["duplicated"]["count"] == 0
        (worker,), (machine,) = result["workers"], result["machines"]
        assert (worker["worker"], worker["machine"]) == ("claude", "anna")
        assert (worker["done"], worker["failed"], worker["usage"]["runs"]) == (1, 1, 2)
        assert machine["usage"] == result["usage"] and result["usage"]["cost_usd"] == 0.5
        assert result["series"] == {
            "step_s": 21_600,
            "done": [0, 0, 0, 1],
            "failures": [0, 0, 0, 1],
            "open": [0, 0, 0, 1],
            "cost_usd": [0, 0, 0, 0.5],
        }

        later = await anna.do("period_summary", under=project, since="0s", steps=1)
        assert later["series"]["open"] == [1]


async def test_the_graph_ranks_blockers_and_drops_finished_work(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        base, other = await anna.new("base"), await anna.new("other")
        left, right = [await anna.new(title, after=[base]) for title in ("left", "right")]
        await anna.new("top", after=[left, right, other])
        await anna.new("unrelated")

        result = await anna.do("dependency_graph")
        blocks = {task["title"]: task["blocks"] for task in result["tasks"]}
        assert blocks == {"base": 3, "left": 1, "right": 1, "other": 1, "top": 0}
        assert result["blockers"] == [base, other]

        limited = await anna.do("dependency_graph", limit=3)
        view = {task["id"] for task in limited["tasks"]}
        assert limited["count"] == 5 and len(view) == 3 and base in view
        assert all(set(task["needs"]) <= view for task in limited["tasks"])

        for task in (base, left, right):
            await anna.do("done", node=task)
        assert (await anna.do("dependency_graph"))["count"] == 4
        result = await anna.do("dependency_graph", finished=True)
        assert result["count"] == 5 and result["blockers"] == [other]


async def test_a_member_is_still_listed_after_its_link_has_closed(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        key = (await mesh.join("ben")).node.node_key
        await until(lambda: mesh.anna.node.beats.last_beat(key) is not None)
        await mesh.close("ben")
        (beat,) = await mesh.anna.do("heartbeats")
        assert (beat["node_id"], beat["name"]) == (key.hex(), "ben")
        assert beat["last_heard_s"] >= 0


@pytest.mark.full
@given(st.dictionaries(st.integers(0, 7), st.frozensets(st.integers(0, 7), max_size=3)))
def test_blocked_counts_match_a_search(waits: dict[Any, frozenset[Any]]) -> None:
    def dependants_of(task: int) -> set[int]:
        dependants: set[int] = set()
        while (
            more := {other for other, needs in waits.items() if needs & {task, *dependants}}
            - dependants
        ):
            dependants |= more
        return dependants

    has_cycle = any(task in dependants_of(task) for task in waits)
    counts = count_blocked(waits)
    assert set(counts) == set().union(*waits.values())
    for task, count in counts.items():
        exact = len(dependants_of(task) - {task})
        assert count <= exact if has_cycle else count == exact
