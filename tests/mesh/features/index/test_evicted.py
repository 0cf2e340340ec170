"""Rules that depend on finished tasks still see them once they have left memory."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.features.automation.runner import Runner
from mesh.features.index import indexer, service, subtrees
from tests.mesh.features.index.workload import evict
from tests.mesh.features.members import mesh_of


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesh.worknode.state.finished_tasks.PAGE_TASKS", 1)


async def test_trigger_catches_up_on_an_evicted_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.triggers.triggers.SETTLE_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("trigger_add", type="event", when="status = done", create="Ship {title}")
        await anna.do("done", node=await anna.new("cart"))
        await evict(anna)
        runner = Runner(anna.node)
        while await runner.step():
            pass
        assert "Ship cart" in await anna.titles()


@pytest.mark.parametrize("is_indexed", [False, True])
async def test_phase_of_evicted_tasks_is_complete(tmp_path: Path, is_indexed: bool) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("plan_add", phase=["design: a/**", "build: b/**", "ship: c/**"], auto=True)
        await anna.do("done", node=await anna.new("Sketch", label=["design"]))
        await evict(anna)
        if is_indexed:
            await service.current_index(anna.node)
        assert (await anna.do("plan_show"))[0]["phase"] == "build"


async def test_large_listing_waits_for_the_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(indexer, "SHORT_QUEUE", 0)
    monkeypatch.setattr(subtrees, "_WALKED_MAX", 0)
    monkeypatch.delattr(subtrees, "walk")
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.do("done", node=await mesh.anna.new("cart"))
        await evict(mesh.anna)
        assert "cart" in await mesh.anna.titles()
