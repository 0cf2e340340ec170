"""Other libraries accept the coroutine of a confirmation, and the list of open questions."""

import inspect

import pytest
import yaml

import mesh
from tests.mesh.api.sdk.stepping import approve, both_ways, serve, task

pytestmark = pytest.mark.integration
__all__ = ["approve", "task"]


@both_ways
def test_a_confirmation_works_as_a_callback(m, task, approve, replay):
    async def call(callback, *arguments):
        result = callback(*arguments)
        return await result if inspect.iscoroutine(result) else result

    async def handler(run):
        return await call(run.confirm, "Refund $30?")

    approve(handler, replay=replay)
    assert m.result(task) is True


@pytest.mark.parametrize("dump", [yaml.safe_dump, yaml.dump])
def test_yaml_writes_the_questions_which_take_only_their_own_answers(m, node_home, task, dump):
    def handler(run):
        return [run.confirm("Refund A?"), run.confirm("Refund B?")]

    serve(m, handler, task)
    (question,) = m.questions(under=task)
    (copy,) = yaml.safe_load(dump([question]))
    assert copy == question
    with mesh.connect(home=node_home, session="ana") as ana:
        ana.answer(question["task"], "yes")
        serve(m, handler, task)
        for stale in (question["task"], copy):
            with pytest.raises(mesh.Precondition):
                ana.answer(stale, "yes")
    assert [it["text"] for it in m.questions(under=task)] == ["Refund B?"]
