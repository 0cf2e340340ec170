"""Filtered lists, reports and SQL queries over one small tree."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from cli.output import query as queries
from cli.output import tree
from mesh.core.errors import Conflict, Unavailable, UsageError
from mesh.features.query.reports import parse_period_start
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import SingleNode, single_node

pytestmark = pytest.mark.full


NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)"


async def create_project(mesh: SingleNode) -> str:
    """Create a project with three tasks; an agent has finished one, and a person another."""
    project = await mesh.new("shop", kind="project")
    for title, priority in (("=1+1", 0), ("pay", 3), ("ship", 1)):
        fields = [["priority", priority], ["labels", f"{title},web"], ["estimate", 60]]
        await mesh.new(title, under=project, set=fields, key=title)
    await mesh.new("sale", kind="deal", under=project, set=[["amount", "12.50"]])
    await mesh.do("done", "bot", node="/shop/pay")
    await mesh.do("update", node="/shop/ship", set=[["status", "done"]])
    return project


async def test_list_filters_and_sorts(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await create_project(mesh)

        async def titles(**args: object) -> list[str]:
            return [task["title"] for task in await mesh.do("list", under="/shop", **args)]

        assert await titles(where="kind = task", sort="priority") == ["=1+1", "ship", "pay"]
        assert await titles(where="kind = task", sort="-priority", limit=1) == ["pay"]
        assert await titles(label="web", priority="high") == ["ship"]
        assert await titles(where="status = done or title = '=1+1'", priority="0") == ["=1+1"]
        (result,) = await mesh.do("list", label="pay", fields="title,priority")
        assert set(result) == {"id", "short", "title", "priority"}
        with pytest.raises(UsageError, match="has a field 'lable'"):
            await titles(where="lable = x")


async def test_a_report_names_finished_and_failed_tasks(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        broken, good = await mesh.new("broken", set={"max_retries": 0}), await mesh.new("good")
        await mesh.do("claim", "bot", node=broken)
        await mesh.do("fail", "bot", node=broken, reason="no ink\nat all")
        await mesh.do("done", "bot", node=good)
        lines = queries.report(await mesh.do("report")).splitlines()
        assert lines[lines.index("done: 1") + 1].split() == [good[:8], "good"]
        assert f"    {broken[:8]}  broken: no ink at all" in lines


async def test_show_and_report_give_the_running_time_of_a_reviewed_task(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("gate_add", name="read", human=True)
        task = await mesh.new("slow")
        await mesh.do("claim", "bot", node=task)
        await mesh.do("usage_record", "bot", node=task, seconds=90)
        await mesh.do("done", "bot", node=task, result="First line\nSecond line")
        await mesh.do("review", node=task, approve=True, person=True)
        view, report = await mesh.do("show", node=task), await mesh.do("report")
        assert view["took_s"] == view["usage"]["seconds"] == report["last"][0]["took_s"] == 90
        text = tree.show(view)
        assert view["children"] == 1 and "  children  0" in text, "the result is not a subtask"
        assert '  result    includes "First line" (full text: mesh show ' in text


async def test_a_report_agrees_with_sql(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await create_project(mesh)
        result = await mesh.do("report", node=project, since="this week")
        assert (result["tasks"], result["finished"], result["percent"]) == (3, 2, 67)
        assert result["sums"] == {"amount": 12.5}
        assert sorted((group["is_agent"], group["finished"]) for group in result["by"]) == [
            (False, 1),
            (True, 1),
        ]
        query = "SELECT status, count(*) FROM tasks GROUP BY status"
        assert dict((await mesh.do("sql", query=query))["rows"]) == result["by_status"]


async def test_a_report_tells_agents_from_people_on_exclusive_tasks(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        for session, is_person in (("ada", False), ("@bob", True)):
            for is_exclusive in (False, True):
                task = await anna.new("task", exclusive=is_exclusive)
                await anna.do("claim", session, node=task, person=is_person)
                await anna.do("done", session, node=task, person=is_person)
        groups = (await anna.do("report"))["by"]
        assert sorted((group["who"], group["is_agent"], group["finished"]) for group in groups) == [
            ("ada at anna", True, 2),
            ("bob at anna", False, 2),
        ]


async def test_sql_counts_depth_from_the_root(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.new("child", under=await mesh.new("parent"))
        result = await mesh.do("sql", query="SELECT depth FROM worknodes ORDER BY depth")
        assert [depth for (depth,) in result["rows"]] == [0, 1, 2]


async def test_sql_is_read_only_and_terminates(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_node(tmp_path) as mesh:
        await create_project(mesh)
        for query in ("DELETE FROM worknodes", "ATTACH 'x' AS y", "SELECT 1; SELECT 2", "PRAGMA x"):
            with pytest.raises(UsageError, match="SQLite rejected"):
                await mesh.do("sql", query=query)
        monkeypatch.setattr("mesh.features.query.sql.QUERY_S_MAX", 0.1)
        endless = (
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT sum(i) FROM n"
        )
        with pytest.raises(Unavailable, match="took longer"):
            await mesh.do("sql", query=endless)


@pytest.mark.integration
@pytest.mark.parametrize(
    "query",
    [
        "WITH RECURSIVE c(x) AS (SELECT 'ab' UNION ALL SELECT x || x FROM c) SELECT max(x) FROM c",
        f"{NUMBERS} SELECT zeroblob(1000000) FROM n",
        f"{NUMBERS} SELECT zeroblob(1000000) || i AS x FROM n ORDER BY x",
    ],
    ids=["value", "result", "sort"],
)
async def test_sql_has_a_memory_limit(tmp_path: Path, query: str) -> None:
    async with single_node(tmp_path) as mesh:
        with pytest.raises(UsageError, match="MiB of memory"):
            await mesh.do("sql", query=query)
        assert (await mesh.do("sql", query="SELECT 1e999, x'00ff'"))["rows"] == [["inf", "00ff"]]


async def test_tables_are_saved_for_other_tools(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await create_project(mesh)
        path = tmp_path / "tree.db"
        assert (await mesh.do("sql", save=str(path)))["file"] == str(path)
        with closing(sqlite3.connect(path)) as database:
            rows = database.execute("SELECT title FROM tasks WHERE priority = 0").fetchall()
        assert rows == [("=1+1",)]
        with pytest.raises(Conflict, match="exists"):
            await mesh.do("sql", save=str(path))
        with pytest.raises(UsageError, match="cannot be combined"):
            await mesh.do("sql", query="SELECT 1", save=str(path))


@pytest.mark.parametrize(
    ("text", "expected_s"),
    [
        ("today", 1_799_971_200),
        ("this week", 1_799_625_600),
        ("last week", 1_799_020_800),
        ("this month", 1_798_761_600),
        ("Last month", 1_796_083_200),
        ("7d", 1_799_395_200),
        ("last 7 days", 1_799_395_200),
        ("2027-01-10", 1_799_539_200),
        ("yesterday", 1_799_884_800),
        ("monday", 1_799_625_600),
        ("last Fri", 1_799_366_400),
    ],
)
def test_time_spans_start_at_the_expected_boundary(text: str, expected_s: int) -> None:
    assert parse_period_start(text, 1_800_000_000_000) == expected_s * 1_000
