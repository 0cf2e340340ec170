"""What a node does by itself while it runs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mesh.features.tasks import claim_reaper
from mesh.observe.processes import look
from tests.mesh.features.tasks.test_lifecycle import desk


async def test_agents_whose_process_ended_long_ago_leave_the_tree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(tmp_path) as mesh:
        node, here = mesh.context.node, look(os.getpid())
        assert here is not None
        for name, process in (("gone", "1:1"), ("here", here.process.text()), ("own", "")):
            await mesh.do("done", name, node=await mesh.new(name), process=process)
        await claim_reaper.tidy(node)
        assert len(await mesh.do("list", kind="agent")) == 3, "they worked a moment ago"
        monkeypatch.setattr(claim_reaper, "ENDED_S", -1)
        await claim_reaper.tidy(node)
        names = [one["title"].partition(" ")[0] for one in await mesh.do("list", kind="agent")]
        assert names == ["here", "own"]
        assert (await mesh.do("show", node="/gone"))["result"]["by"].startswith("gone at ")
