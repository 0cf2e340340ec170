"""`stats` counts recent work without holding up other calls."""

import trio

from mesh.features.index.service import current_index
from mesh.features.monitoring.stats import _agents
from tests.mesh.features.single_node import single_node


async def test_other_calls_get_a_turn_between_the_pages_of_stats(tmp_path, monkeypatch):
    yields = []

    async def count_yield(_):
        yields.append(1)

    async with single_node(tmp_path) as mesh:
        for _ in range(5):
            await mesh.do("done", "ada", node=await mesh.new())
            await trio.sleep(0.002)  # A page ends between two milliseconds.
        index = await current_index(mesh.context.node)
        monkeypatch.setattr("mesh.features.monitoring.stats.PAGE_ROWS", 0)
        monkeypatch.setattr("mesh.operations.timeslice.TimeSlices.next", count_yield)
        [agent] = await _agents(mesh.context, index)
    assert agent["completed"] == 5 and len(yields) >= 5
