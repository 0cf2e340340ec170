"""A framework's model requests and tools are spans in their task's trace."""

import pytest

from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture
from tests.mesh.integrations.desk import results
from tests.mesh.integrations.frameworks import PydanticAi
from tests.mesh.integrations.refunds import REFUNDED, handler_of

pytestmark = pytest.mark.full


@pytest.mark.parametrize("desk", [True], indirect=True)
def test_the_frameworks_own_spans_nest_below_the_run(spans, desk):  # noqa: F811 - a fixture
    from pydantic_ai.capabilities import Instrumentation

    agent = PydanticAi(*desk.async_tools(), capabilities=[Instrumentation()])
    assert results(desk.finish(handler_of(agent))) == REFUNDED
    assert spans.outcomes() == ["waiting", "done"]
    assert len({it.context.trace_id for it in spans.all()}) == 1
    requests = spans.named("chat")
    assert requests and all(spans.ancestry(it)[1].startswith("process") for it in requests)
    own = {it.name.split()[0] for it in spans.all() if it.instrumentation_scope.name == "mesh"}
    assert own == {"send", "process", "agent.begin", "agent.call"}
