"""SDK aliases for method names that other libraries use."""

from __future__ import annotations

from pathlib import Path

from mesh import connect
from tests.mesh.api.sdk.serving import served


async def test_aliases_behave_like_the_primary_methods(tmp_path: Path) -> None:
    async with served(tmp_path / "a") as home, connect(home=home) as mesh:
        agent = await mesh.create_agent("reviewer", capabilities=["read:projects"])
        assert agent.fields["capabilities"] == ["read:projects"]
        task = await mesh.create("Look at it", set={"assignees": ["reviewer"]})
        await mesh.create("Another")
        result = await mesh.query_tasks(assigned_to=agent, status="pending")
        assert [task.id for task in result] == [task.id]
        assert len(await mesh.query_tasks(status="pending")) == 2

        document = await mesh.create_document("Findings", "all is well")
        assert (await mesh.add_child(task, document))["parent"] == task.id
        assert (await mesh.set_status(task, "COMPLETE")).status == "completed"

        events = mesh.events(types=["node.created"], cursor=0)
        emitted = await mesh.emit_event("review.done", data={"passed": 12}, about=task)
        async with events:
            while (event := await anext(events)).title != "review.done":
                continue
        assert event.node == emitted.id
        async with connect(session="reviewer", home=home) as reviewer:
            other = await reviewer.create("Mine")
            async with await reviewer.claim(other) as held:
                assert held["claim"]["agent"] == agent.id
                assert await reviewer.query_tasks(assigned_to="reviewer", status="claimed")
