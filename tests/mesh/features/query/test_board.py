"""The board puts every task in one column, with a reason."""

from __future__ import annotations

from pathlib import Path

from tests.mesh.features.single_node import single_node


async def test_each_task_has_the_right_column_and_reason(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("shop", kind="project")
        first = await mesh.new("first", under=project, priority="0")
        second = await mesh.new("second", under=project, after=[first])
        failed = await mesh.new("failed", set=[["max_retries", 0]])
        later = await mesh.new("later", set=[["not_before", "in 1 day"]])
        done, gone = await mesh.new("done"), await mesh.new("gone")
        await mesh.do("claim", node=failed)
        await mesh.do("fail", node=failed, reason="no disk space")
        await mesh.do("done", "b", node=done, result="merged")
        await mesh.do("assign", node=later, who="ada")
        await mesh.do("archive", node=gone)
        marked = await mesh.new("marked", set=[["status", "in progress"]])

        board = (await mesh.do("board"))["columns"]
        cards = {
            name: {task["id"]: task for task in column["tasks"]} for name, column in board.items()
        }
        assert {name: set(column_cards) for name, column_cards in cards.items()} == {
            "stuck": {failed},
            "waiting": {second, later},
            "ready": {first},
            "claimed": {marked},
            "ended": {done},
        }
        assert cards["stuck"][failed]["error"] == "no disk space"
        assert cards["waiting"][second]["waits_for"] == [{"id": first, "title": "first"}]
        assert cards["ready"][first]["parent"] == "shop"
        assert cards["ended"][done]["who"].startswith("b at ")
        assert cards["ended"][done]["result"] == "merged"
        assert cards["waiting"][later]["assignees"] == ["ada"]
        assert (await mesh.do("show", node=first))["needed_by"] == [second]
        (failure,) = [
            change for change in await mesh.do("history", node=failed) if change["did"] == "fail"
        ]
        assert failure["text"] == "no disk space"

        await mesh.do("claim", node=first)
        columns = (await mesh.do("board", under=project, state="claimed"))["columns"]
        assert {name: column["count"] for name, column in columns.items()} == {
            "stuck": 0,
            "waiting": 1,
            "ready": 0,
            "claimed": 1,
            "ended": 0,
        }
        assert columns["claimed"]["tasks"][0]["who"].startswith("a at ")
        assert columns["waiting"]["tasks"] == [], "the cards of one column were asked for"


async def test_counts_match_the_backlog(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        tasks = [await mesh.new(str(number)) for number in range(8)]
        await mesh.do("update", node=tasks[0], set=[["status", "blocked"]])
        await mesh.do("update", node=tasks[1], set=[["status", "blocked"]])
        await mesh.do("update", node=tasks[1], add=[["depends_on", tasks[2]]])
        await mesh.do("update", node=tasks[3], set=[["not_before", "in 1 day"]])
        await mesh.do("update", node=tasks[4], set=[["expires_after", "0s"]])
        await mesh.do("claim", node=tasks[5])
        await mesh.do("update", node=tasks[6], set=[["status", "cancelled"]])
        count, board = await mesh.do("backlog"), (await mesh.do("board", limit=1))["columns"]
        assert board["stuck"]["count"] == count["stuck"] == 2
        assert board["waiting"]["count"] == count["waiting"] + count["later"] == 2
        assert board["ready"]["count"] == count["ready"] == 2
        assert board["claimed"]["count"] == count["claimed"] == 1
        assert board["ended"]["count"] == 1
        assert [len(column["tasks"]) for column in board.values()] == [1, 1, 1, 1, 1]
