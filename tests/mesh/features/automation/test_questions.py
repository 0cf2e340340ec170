"""Asking parks a task and notifies people; answering resumes it with the dialogue."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.features.monitoring.open_questions import open_questions
from tests.mesh.features.access.confirming import asking
from tests.mesh.features.members import mesh_of


async def test_a_question_parks_the_task_until_it_is_answered_on_another_node(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("Add login", set=[["max_retries", 0]])
        await anna.do("claim", "bot", node=task)
        await anna.do("ask", "bot", node=task, text="Are guests allowed?")
        await mesh.agree(anna, ben)

        assert await ben.do("ready", "other", claim=True) is None
        (question,) = await ben.do("questions")
        assert (question["task"]["id"], question["text"]) == (task, "Are guests allowed?")
        (message,) = await ben.do("inbox", keep=True)
        assert "Are guests allowed?" in message["text"] and "mesh answer" in message["text"]
        assert (await ben.do("prime", "@ben"))["messages"]
        assert not (await ben.do("prime", "@codex=1"))["messages"]

        await ben.do("answer", node=task, text="Read-only")
        await mesh.agree(anna, ben)
        assert await anna.do("questions") == await ben.do("inbox") == []
        assert (await anna.do("ready", "bot", claim=True))["id"] == task
        brief = await anna.do("brief", node=task)
        (question,) = brief["questions"]
        assert (question["attempt"], question["answer"]["text"]) == (1, "Read-only")
        assert [(attempt["outcome"], attempt["reason"]) for attempt in brief["attempts"]] == [
            ("asked", "Are guests allowed?"),
            ("running", None),
        ]
        assert brief["escalations"] == []


async def test_the_notice_of_each_question_has_the_command_for_that_one(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        task = await asking(mesh.anna, text="Refund?")
        await mesh.anna.do("ask", node=task, text="Which port?")
        refund, port = await mesh.anna.do("questions")
        notices = await open_questions(mesh.anna.node, "")
    assert [it.remedy.partition(" --question ")[2] for it in notices] == [
        f"{refund['id']} yes (or no)",
        f"{port['id']} TEXT",
    ]


async def test_a_repeated_question_does_not_park_the_task_again(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Add login")
        await anna.do("claim", "bot", node=task)
        for _ in range(2):
            await anna.do("ask", "bot", node=task, text="Guests?")
        await anna.do("answer", node=task, text="No")
        again = await anna.do("ask", "bot", node=task, text="Guests?")
        assert (again["status"], len(again["questions"])) == ("pending", 1)


async def test_invalid_questions_and_answers_are_refused(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, project = await anna.new("Task"), await anna.new("Project", kind="project")
        await anna.do("claim", "bot", node=task)
        with pytest.raises(Conflict, match="is claimed by bot"):
            await anna.do("ask", "other", node=task, text="Why?")
        with pytest.raises(UsageError, match="is empty"):
            await anna.do("ask", "bot", node=task, text=" ")
        with pytest.raises(Precondition, match="no open question"):
            await anna.do("answer", node=task, text="Yes")
        with pytest.raises(Precondition, match="only tasks"):
            await anna.do("ask", node=project, text="Why?")
        await anna.do("done", "bot", node=task)
        with pytest.raises(Precondition, match="is completed"):
            await anna.do("ask", "bot", node=task, text="Why?")


async def test_an_answer_does_not_revive_a_cancelled_task(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Task")
        await mesh.anna.do("ask", node=task, text="Still needed?")
        await mesh.anna.do("update", node=task, set=[["status", "cancelled"]])
        assert (await mesh.anna.do("answer", node=task, text="No"))["status"] == "cancelled"


async def test_open_escalations_show_on_the_task(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Task")
        await anna.do("escalation_set", whom=["@anna"])
        alert = await anna.do("escalate", node=task, reason="Are guests allowed?")
        (view,) = (await anna.do("show", node=task))["escalations"]
        assert view["title"] == "Are guests allowed?"
        await anna.do("escalation_end", alert=alert["id"])
        assert (await anna.do("show", node=task))["escalations"] == []
