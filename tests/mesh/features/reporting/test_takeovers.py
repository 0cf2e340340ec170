"""`mesh why` says when a silent machine's task will be taken over."""

from __future__ import annotations

import pytest
import trio

from cli.output import tasks
from mesh.worknode.syntax.text import parse_nanoseconds
from tests.mesh.features.policy.spending import mesh, running  # noqa: F401 - a fixture


@pytest.mark.full
async def test_the_predicted_time_is_when_the_task_is_offered(mesh, autojump_clock):  # noqa: F811
    async with mesh("ab") as it:
        (job,) = await running(it.b)
        task, node = job.run["node"], it.a.calls.node
        await trio.sleep(20)
        assert (await it.a.do("why", node=task))[0]["takeover"] is None
        it.network.partitions += 1
        await trio.sleep(30)
        lines = await it.a.do("why", node=task)
        assert "b has been silent for" in tasks.why(lines)
        left_s = parse_nanoseconds(lines[0]["takeover"]["at"]) / 1e9 - node.now().wall_ms / 1e3
        await trio.sleep(left_s - 2)
        assert await it.a.do("ready") == []
        await trio.sleep(4)
        assert [ready["id"] for ready in await it.a.do("ready")] == [task]
