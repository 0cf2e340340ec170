"""A refused task that was begun without strict replay waits for a person."""

import pytest

import mesh
from tests.mesh.api.sdk.stepping import failure, serve, task

pytestmark = pytest.mark.integration
__all__ = ["task"]


def changing(paid):
    def handler(task):
        task.step("pay", paid.append, task.attempt)
        task.confirm("Go on?")
        task.step("ship", paid.append, "ship")

    return handler


def answer(m, task, text):
    [question] = m.questions(under=task)
    m.answer(question, text)
    return question["text"]


@pytest.mark.parametrize(
    ("text", "options", "stage"),
    [("yes", {}, "done"), ("no", {}, "failed"), ("no", {"replay": False}, "done")],
)
def test_a_person_decides_whether_it_goes_on(m, task, text, options, stage):
    handler = changing(paid := [])
    serve(m, handler, task, replay=False)
    answer(m, task, "yes")
    serve(m, handler, task)
    assert (m.show(task).stage, paid) == ("needs_answer", [1])
    assert "other arguments" in answer(m, task, text)
    serve(m, handler, task, **options)
    assert (m.show(task).stage, paid) == (stage, [1, "ship"] if stage == "done" else [1])
    assert m.show(task)["flags"] == []


def test_a_task_that_was_begun_strictly_fails(m, task):
    handler = changing([])
    serve(m, handler, task)
    answer(m, task, "yes")
    serve(m, handler, task)
    assert "other arguments" in failure(m, task)


@pytest.mark.parametrize(("begins_strictly", "stage"), [(True, "failed"), (False, "needs_answer")])
def test_a_claimed_block_is_strict_too(m, task, begins_strictly, stage):
    handler = changing(paid := [])
    serve(m, handler, task, replay=begins_strictly)
    answer(m, task, "yes")
    with m.claim(task) as claimed, pytest.raises(mesh.Fail, match="other arguments"):
        handler(claimed)
    assert (m.show(task).stage, paid) == (stage, [1])
