"""An agent of each framework passes its rehearsals, by the count of the model and the tools."""

import pytest

from mesh.testing import rehearsals
from tests.mesh.integrations.desk import Desk, results
from tests.mesh.integrations.model import REFUND

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])
def test_no_request_or_tool_is_repeated(framework, m, model, caplog, is_async):
    desk = Desk(m, model, caplog, replay=True)
    agent = framework(*(desk.async_tools() if is_async else desk.sync_tools()))

    async def run(task):
        return await agent.run(task.input)

    def run_sync(task):
        return agent.run_sync(task.input)

    count = 0
    for rehearsal in rehearsals(run if is_async else run_sync, input=REFUND, error=ConnectionError):
        desk.look_ups.clear()
        desk.refunds.clear()
        paid_before = model.paid
        answer = rehearsal.run()
        count += 1
        assert len(desk.refunds) <= 1, rehearsal
        assert len(desk.look_ups) == len(set(desk.look_ups)), rehearsal
        # A framework may hand a tool's error to the model, which then goes on without that tool.
        if "error" not in str(rehearsal):
            assert results(answer) == ["order 17 is paid", "order 18 is paid", "refunded"]
            assert model.paid - paid_before == 3, rehearsal
    assert count > 14
