"""A question that is cancelled after the node has recorded it does not end the worker's loop."""

import anyio
import pytest

import mesh

pytestmark = pytest.mark.integration


async def test_the_loop_goes_on_if_the_response_to_a_question_is_not_read(node_home, jobs):
    timeouts = []

    async def handler(task):
        with anyio.CancelScope() as timeout:
            timeouts.append(timeout)
            return await task.confirm("Go on?")
        return await anyio.sleep_forever()

    async with mesh.connect(home=node_home) as m:
        perform = m.perform

        async def cancelling(operation, arguments):
            response = await perform(operation, arguments)
            if operation == "steps_question" and arguments.get("text"):
                timeouts[0].cancel()
                await anyio.lowlevel.checkpoint()
            return response

        m.perform = cancelling
        task = await m.create("Order", under=jobs)
        await m.serve(handler, under=jobs, until_empty=True, replay=True)
        [question] = await m.questions(under=jobs)
        await m.answer(question, "yes")
        await m.serve(handler, under=jobs, until_empty=True, replay=True)
        assert await m.result(task) is True
