"""Other libraries accept the coroutine of a confirmation, and the list of open questions."""

import inspect

import pytest
import yaml

import mesh
from tests.mesh.api.sdk import test_replay
from tests.mesh.api.sdk.test_steps import serve

pytestmark = pytest.mark.integration
approve = test_replay.approve
task = test_replay.task


@test_replay.both_ways
def test_a_confirmation_works_as_a_callback(m, task, approve, replay):
    async def call(callback, *arguments):
        result = callback(*arguments)
        return await result if inspect.iscoroutine(result) else result

    async def handler(run):
        return await call(run.confirm, "Refund $30?")

    approve(handler, replay=replay)
    assert m.result(task) is True


def test_a_question_that_has_been_through_yaml_takes_only_its_own_answer(m, node_home, task):
    def handler(run):
        return [run.confirm("Refund A?"), run.confirm("Refund B?")]

    serve(m, handler, task)
    (question,) = yaml.safe_load(yaml.safe_dump(m.questions(under=task)))
    with mesh.connect(home=node_home, session="ana") as ana:
        ana.answer(question["task"], "yes")
        serve(m, handler, task)
        with pytest.raises(mesh.Precondition):
            ana.answer(question["task"], "yes")
    assert [it["text"] for it in m.questions(under=task)] == ["Refund B?"]
