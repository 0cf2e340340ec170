"""Two runs of an agent that differ only in what no later run compares are objected to."""

import pytest

from tests.mesh.integrations.frameworks import PydanticAi
from tests.mesh.integrations.model import plan

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("orders", ["AB", "AA"])
def test_an_item_that_is_only_in_the_context_is_objected_to(framework, desk, orders):
    agent = framework()
    option = "deps" if framework is PydanticAi else "context"

    async def handler(_):
        for order in orders:
            await agent.run(plan(), **{option: {"order": order}})

    if orders == "AA":
        desk.finish(handler)
    else:
        assert "is not compared" in desk.objection(handler)
