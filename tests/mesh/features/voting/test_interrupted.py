"""What an answer does to an exclusive task that may be partly or wholly done."""

import pytest

from mesh.core.errors import Denied, Precondition, UsageError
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

        await anna.do(then, node=task, **({"text": "repeat"} if then == "answer" else {}))
        assert (await anna.do("show", node=task))["stage"] == stage
        assert await anna.do("questions") == []


async def test_only_repeat_runs_it_again_and_a_second_time_only_by_the_questions_id(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        # As 0.11.0 words it.
        task = await interrupted(anna, UNKNOWN_OUTCOME.partition(" Only")[0])
        for text in ("yes", "No, it went through already."):
            with pytest.raises(UsageError, match="only `repeat` or `no`"):
                await anna.do("answer", node=task, text=text)
        (question,) = (await anna.do("answer", node=task, text="Repeat."))["questions"]
        assert (question["repeat"], question["answer"]["text"]) == (True, "yes")
        assert await claimed(anna, task)
        await anna.do("ask", node=task, text=UNKNOWN_OUTCOME)

        with pytest.raises(Precondition, match=r"name the question"):
            await anna.do("answer", node=task, text="repeat")
        assert await anna.do("ready") == []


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
            await ben.do("answer", "agent", node=task, text="repeat")
        with pytest.raises(Precondition, match="blocked"):
            await ben.do("done", "agent", node=task)
