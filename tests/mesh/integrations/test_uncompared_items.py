"""Two runs of an agent that differ only in what no later run compares get a warning."""

import pytest

from tests.mesh.integrations.frameworks import PydanticAi
from tests.mesh.integrations.model import plan

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("orders", "warnings"), [("AB", 1), ("AA", 0)])
def test_an_item_that_is_only_in_the_context_is_warned_of(framework, desk, orders, warnings):
    agent = framework()
    option = "deps" if framework is PydanticAi else "context"

    async def handler(_):
        for order in orders:
            await agent.run(plan(), **{option: {"order": order}})

    assert desk.run(handler).stage == "done"
    assert sum("is not compared" in it for it in desk.warnings()) == warnings
