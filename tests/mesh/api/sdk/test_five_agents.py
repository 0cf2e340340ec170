"""The example in docs/reference/python/swarms.md, run as written."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from mesh import connect
from tests import manual
from tests.mesh.api.sdk.serving import served

PAGE = "reference/python/swarms.md"


async def test_each_task_starts_after_its_dependencies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = re.search(
        r"^```python\n(.*?)^```",
        manual.page(PAGE, "## Dependencies and skills"),
        re.MULTILINE | re.DOTALL,
    )
    assert code is not None
    namespace: dict[str, Any] = {"__name__": "five_agents"}
    exec(compile(code[1], PAGE, "exec", dont_inherit=True), namespace)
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
