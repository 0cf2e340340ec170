"""What an answer does to an exclusive task that may be partly or wholly done."""

import pytest

from mesh.core.errors import Denied, Precondition
from mesh.core.workers import UNKNOWN_OUTCOME
from tests.mesh.features.members import mesh_of
from tests.mesh.features.voting.voters import claimed

pytestmark = pytest.mark.full
#: The node asks the first, and `mesh work` the second.
both_questions = pytest.mark.parametrize(
    "question", [UNKNOWN_OUTCOME, f"{UNKNOWN_OUTCOME}\nkilled"]
)


async def interrupted(anna, question):
    await anna.do("voters_add", who="anna")
    task = await anna.new("Pay", exclusive=True)
    assert await claimed(anna, task)
    await anna.do("ask", node=task, text=question)
    return task


@both_questions
@pytest.mark.parametrize(
    ("then", "stage"), [("done", "done"), ("cancel", "cancelled"), ("answer", "ready")]
)
async def test_no_leaves_it_waiting_for_a_decision(tmp_path, question, then, stage):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await interrupted(anna, question)
        for no in ("no", " No. ", "n"):
            result = await anna.do("answer", node=task, text=no)
            assert (result["stage"], result["answered"]) == ("needs_answer", [])
        assert f"mesh done {result['short']}" in result["hint"]
        assert f"mesh cancel {result['short']}" in result["hint"]
        assert result["hint"] in anna.context.warnings
        assert await anna.do("ready") == []
        assert len(await anna.do("questions")) == 1

        await anna.do(then, node=task, **({"text": "Nothing was paid"} if then == "answer" else {}))
        assert (await anna.do("show", node=task))["stage"] == stage
        assert await anna.do("questions") == []


async def test_no_answers_any_other_question_of_such_a_task(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await interrupted(mesh.anna, "Add a tip?")
        assert (await mesh.anna.do("answer", node=task, text="no"))["stage"] == "ready"


@both_questions
async def test_an_agent_without_approve_can_neither_rerun_nor_finish_it(tmp_path, question):
    async with mesh_of(tmp_path) as mesh:
        task = await interrupted(mesh.anna, question)
        ben = await mesh.join("ben")
        with pytest.raises(Denied, match="APPROVE"):
            await ben.do("answer", "agent", node=task, text="go on")
        with pytest.raises(Precondition, match="blocked"):
            await ben.do("done", "agent", node=task)
