"""What a newcomer types first works."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.worknode.lifecycle.stage import STAGE_WORDS
from tests.mesh.features.members import Member, mesh_of


async def titles(member: Member, operation: str, **filters: object) -> str:
    return "".join(sorted(item["title"] for item in await member.do(operation, **filters)))


async def test_ready_and_list_take_the_same_filters_and_any_of_their_values(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("a", priority="0", type="bug", label=["web"], assignee=["me"])
        await anna.new("b", priority="1", type="feature", label=["api"], assignee=["ben"])
        await anna.new("c", priority="2", label=["docs"])
        for filters, expected in (
            ({"priority": ["0", "high"]}, "ab"),
            ({"priority": "2"}, "c"),
            ({"label": ["web", "docs"]}, "ac"),
            ({"label": ["web", "docs"], "type": ["bug", "feature"]}, "a"),
            ({"assignee": ["me", "ben"]}, "ab"),
            ({"unassigned": True}, "c"),
            ({"unassigned": True, "assignee": "me"}, "ac"),
            ({"kind": ["task", "project"], "status": ["open", "done"]}, "abc"),
            ({"where": "priority > 0"}, "bc"),
        ):
            for operation in ("list", "ready"):
                assert await titles(anna, operation, **filters) == expected, (operation, filters)
        assert await titles(anna, "ready", explain=True, label="api") == "b"
        assert (await anna.do("ready", claim=True, label="docs"))["title"] == "c"
        with pytest.raises(UsageError):
            await anna.do("ready", kind="tsak")


async def test_listings_accept_the_words_that_other_output_prints(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        _, claimed, later, stuck, done = [await anna.new(title) for title in "rclsd"]
        await anna.do("claim", node=claimed)
        await anna.do("defer", node=later, until="in 3 days")
        await anna.do("update", node=stuck, set={"status": "blocked"})
        await anna.do("done", node=done)
        for word in await anna.do("backlog"):
            assert await titles(anna, "list", stage=word) == {"waiting": "ls"}.get(word, word[0])
        assert await titles(anna, "list", stage=["Completed", "in progress"]) == "cd"
        assert await titles(anna, "list", status=["running", "done"]) == "cd"
        assert await titles(anna, "list", status="review") == ""
        with pytest.raises(UsageError):
            await anna.do("list", stage="flying")


async def test_a_batch_can_name_parents(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        old = await anna.new("Old")
        plan = [
            {"title": "Child", "parent": "e"},
            {"title": "Epic", "ref": "e", "parent": old, "subtasks": ["Nested"]},
            {"title": "Grandchild", "parent": "Child"},
        ]
        made = await anna.do("batch", plan=json.dumps(plan))
        assert [(await anna.do("show", node=task["id"]))["path"] for task in made] == [
            f"/acme/Old/Epic{rest}" for rest in ("", "/Child", "/Child/Grandchild", "/Nested")
        ]
        for wrong, error in (
            ([{"title": "A", "parent": "B"}, {"title": "B", "parent": "A"}], Precondition),
            ([{"title": "A", "parent": old, "after": old}], Precondition),
            ([{"title": "A", "parent": "Nowhere"}], NotFound),
            ([{"title": "A", "subtasks": [{"title": "B", "parent": old}]}], UsageError),
        ):
            with pytest.raises(error):
                await anna.do("batch", plan=json.dumps(wrong))


async def test_show_lists_attachments(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task, path = await mesh.anna.new("Crash"), tmp_path / "trace.log"
        path.write_text("panic")
        await mesh.anna.do("attach", node=task, files=[str(path)])
        shown = await mesh.anna.do("show", node=task)
        assert [file["name"] for file in shown["files"]] == ["trace.log"]


async def test_deciding_a_question_again_warns(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, warnings = mesh.anna, mesh.anna.context.warnings
        first = await anna.do("decide", question="Which database?", choice="SQLite")
        second = await anna.do(
            "decide", question="Which database?", choice="X", supersedes=first["id"]
        )
        await anna.do("decide", question="Which cache?", choice="None")
        assert warnings == []
        await anna.do("decide", question="which  database", choice="Y")
        assert len(warnings) == 1 and f"--supersedes {second['short']}" in warnings[0]


async def test_an_imported_deferred_task_holds_back_its_subtasks(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        blog = await anna.new("Blog", set={"status": "blocked", "new:source_status": "deferred"})
        await anna.new("Feed", under=blog)
        assert await titles(anna, "ready") == ""
        await anna.do("reopen", node=blog)
        assert await titles(anna, "ready") == "Feed"


async def test_a_condition_takes_the_words_of_the_stage_option(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna

        async def found(**query):
            return {task["title"] for task in await anna.do("list", kind="task", **query)}

        await anna.new("ready")
        for operation in ("claim", "done", "cancel", "pause"):
            await anna.do(operation, node=await anna.new(operation))
        for word in (*STAGE_WORDS, "In Progress"):
            selected = await found(stage=word)
            assert await found(where=f"stage == {word}") == selected
            assert await found(where=f"stage != {word}") == await found() - selected
        assert await found(where="stage = open") == {"ready", "claim", "pause"}

        await anna.new("lead", set={"new:stage": "lead"})
        assert await found(where="stage in (lead, completed)") == {"lead", "done"}
        assert "lead" not in await found(where="stage = open")
        assert anna.context.warnings == []
        with pytest.raises(UsageError, match="'runing' is not a task stage"):
            await found(where="stage = runing")
