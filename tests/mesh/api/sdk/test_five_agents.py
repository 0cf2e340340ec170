"""The five agents of examples/team."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from mesh import connect
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.serving import served


async def test_each_task_starts_after_its_dependencies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    namespace = runpy.run_path(str(ROOT / "examples/team/team.py"))
    async with served(tmp_path / "a") as home:
        monkeypatch.setenv("MESH_HOME", str(home))
        await namespace["main"]()
        async with connect() as session:
            tasks = await session.list(kind="task")
            results = [(await session.show(task))["result"] for task in tasks]
    texts = {result["by"].partition(" at ")[0]: result["text"] for result in results}
    assert texts == {
        "architect": "architect has read: nothing",
        "back-end": "back-end has read: architect.md",
        "front-end": "front-end has read: architect.md",
        "tester": "tester has read: back-end.md, front-end.md",
        "writer": "writer has read: back-end.md, front-end.md",
    }
