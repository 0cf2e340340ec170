"""`stats` counts recent work without holding up other calls."""

from mesh.features.monitoring.stats import _agents
from tests.mesh.features.tasks.test_lifecycle import single_node


async def test_other_calls_get_a_turn_between_the_tasks_of_stats(tmp_path, monkeypatch):
    yields = []

    async def count_yield(_):
        yields.append(1)

    async with single_node(tmp_path) as mesh:
        for _ in range(5):
            await mesh.do("done", "ada", node=await mesh.new())
        monkeypatch.setattr("mesh.operations.timeslice.TimeSlices.next", count_yield)
        [agent] = await _agents(mesh.context)
    assert agent["completed"] == 5 and len(yields) >= 5
