"""An error in a background task stops neither the node nor its other tasks."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from mesh.api.background import RESTART_DELAY_S, run_with_restart
from tests.mesh.features.single_node import single_node


async def test_failed_task_is_logged_and_restarted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ran: list[float] = []

    async def run() -> None:
        ran.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        if len(ran) == 1:
            raise ZeroDivisionError("by itself")

    async with single_node(tmp_path) as mesh:
        monkeypatch.setattr("mesh.api.background.RESTART_DELAY_S", 0.01)
        with trio.fail_after(RESTART_DELAY_S):
            await run_with_restart(mesh.context.node, "a test", run)
        await mesh.new("the node goes on")
    assert len(ran) == 2
    assert "beside.failed" in (tmp_path / "a" / "node.log").read_text()
