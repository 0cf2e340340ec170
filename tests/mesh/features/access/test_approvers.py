"""Who may answer a confirmation, on nodes with different roles."""

import base64

import pytest
import trio

from cli.output import automation, steps
from mesh.core.errors import Denied
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.features.agents.questions import threads_of
from mesh.features.imports.items import Item, pack
from mesh.features.tasks.steering.step_questions import about_to_resume, close_overdue
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.access.confirming import ask, asking, outcome
from tests.mesh.features.access.effects import LIST, QUESTION, new_scene
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


@pytest.mark.parametrize("approver", [False, True])
@pytest.mark.parametrize("word", ["yes", "no"])
async def test_a_validator_answers_and_a_node_with_write_resumes(tmp_path, approver, word):
    async with mesh_of(tmp_path) as mesh:
        anna, manager = mesh.anna, await mesh.join("manager", role="validator")
        task = await asking(anna, approver=approver)
        await mesh.agree(anna, manager)
        await manager.do("answer", "@maria", node=task, text=word)
        await mesh.agree(anna, manager)
        assert list(about_to_resume(anna.node)) == [id_bytes(task)]
        assert list(about_to_resume(manager.node)) == []
        await close_overdue(anna.node)
        shown = await anna.do("show", node=task)
        assert (shown["stage"], await outcome(anna, task, approver=approver)) == ("ready", word)
        signer = f"manager ({manager.node.node_key.hex()[:8]})"
        assert f"{word}; signed by {signer}" in "\n".join(steps.question_lines(shown))


async def test_a_removed_approver_is_told_of_the_revocation(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, manager = mesh.anna, await mesh.join("manager", role="validator")
        task = await asking(anna, approver=True)
        await mesh.agree(anna, manager)
        await anna.do("revoke", who="manager", reason="left the firm", yes=True)
        with trio.fail_after(30):
            while (await manager.do("status"))["member"]:  # noqa: ASYNC110 - no event marks it
                await trio.sleep(0.01)
        with pytest.raises(Denied, match="left the firm"):
            await manager.do("answer", "@maria", node=task, text="yes")


async def test_a_validator_answers_nothing_else_and_an_old_question_holds_nothing_up(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, manager = mesh.anna, await mesh.join("manager", role="validator")
        task = await anna.new("Complaint")
        await anna.do("ask", node=task, text="Which order?")
        await mesh.agree(anna, manager)
        comment = {"type": "answer", "text": "17", "author": "maria"}
        with pytest.raises(Denied):
            await manager.do("answer", node=task, text="17")
        with pytest.raises(Denied):
            await manager.do("update", node=task, add={"comments": comment})
        await anna.do("reopen", node=task)
        await anna.do("claim", "desk", node=task)
        await ask(anna, task)
        await mesh.agree(anna, manager)
        question = (await manager.do("questions"))[-1]["id"]
        await manager.do("answer", node=task, question=question, text="yes")
        await mesh.agree(anna, manager)
        await close_overdue(anna.node)
        assert (await anna.do("show", node=task))["stage"] == "ready"


async def test_a_member_is_refused_until_it_has_approve_from_another_grant(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await mesh.join("other", role="validator", under=await anna.new("Other", kind="project"))
        task = await asking(anna, approver=True)
        await mesh.agree(anna, ben)
        with pytest.raises(Denied) as refusal:
            await ben.do("answer", node=task, text="yes")
        assert "anna (" in refusal.value.hint
        await anna.do("grant", who="ben", role="validator")
        await mesh.agree(anna, ben)
        questions = await ben.do("questions")
        assert [name.split()[0] for name in questions[0]["approvers"]] == ["anna", "ben"]
        assert "APPROVE may say yes: anna (" in automation.questions(questions)
        assert (await ben.do("answer", node=task, text="yes"))["stage"] == "ready"
        await mesh.agree(anna, ben)
        assert await outcome(anna, task, approver=True) == "yes"
        assert await outcome(anna, task, approver=True, text="Refund $3000?") is None

        await anna.do("revoke", who="ben", since="1h", yes=True)
        assert await outcome(anna, task, approver=True) is None


async def test_the_answer_to_a_question_in_words_is_no_yes_to_the_same_call(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await asking(anna)
        call = {"node": task, "key": "call", "era": "0", "text": "Is the sky blue?"}
        await anna.do("steps_question", "desk", **call)
        agent = job_session(1, Process(1, "0"))
        question = (await anna.do("questions"))[-1]["id"]
        await anna.do("answer", agent, node=task, question=question, text="yes")
        assert await outcome(anna, task) is None


async def test_imported_questions_and_answers_are_history(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        scene = await new_scene(anna, "/")

        async def import_comment(**comment):
            item = Item("task", "task", comments=[{"author": "anna", **comment}])
            content = base64.b64encode(pack([item])).decode()
            await anna.do("import_items", content=content, name=LIST, under=scene.home)

        await import_comment(type="question", text=QUESTION, step="0 call", confirmation=True)
        (imported,) = threads_of(anna.node.replica, id_bytes(scene.task))
        await anna.do("answer", node=scene.task, question=imported.question["id"], text="yes")
        assert await outcome(anna, scene.task) is None

        await anna.do("claim", "desk", node=scene.task)
        await ask(anna, scene.task)
        await import_comment(type="answer", text="yes")
        assert len(await anna.do("questions")) == 1
        assert len((await anna.do("show", node=scene.task))["fields"]["comments"]) == 4


async def test_a_second_import_changes_a_task_but_not_its_input(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        scene = await new_scene(anna, "/", input="30")
        item = Item("task", "Renamed", fields={"_input": "3000"})
        content = base64.b64encode(pack([item])).decode()
        await anna.do("import_items", content=content, name=LIST, under=scene.home)
        shown = await anna.do("show", node=scene.task)
        assert (shown["title"], shown["input_preview"]) == ("Renamed", "30")
        assert "keep their inputs" in anna.context.warnings[-1]
