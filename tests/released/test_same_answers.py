"""Queries give the last release's answers on the same home, although the index holds tasks."""

from __future__ import annotations

import shutil
from random import Random

import pytest
import trio

from mesh.features.index import service
from tests.bench.capacity.nodes import Node
from tests.mesh.features.index.workload import (
    WORDS,
    background_pass,
    disable_backoff,
    routine_work,
    work,
)
from tests.mesh.features.members import mesh_of
from tests.released.release import LATEST
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.full]

_SUMS = ("by_status", "by_stage", "usage", "finished", "sums")


async def answers(ask):
    """Ask first what needs no held row, since any other query writes them all."""
    status = await ask("status")
    found = {
        "state": (status["state_hash"], status["duplicates"]),
        "health": {it["check"]: it["ok"] for it in await ask("health")},
    }
    stats = await ask("stats")
    agents = [(it["name"], it["completed"], it["mean_s"]) for it in stats["agents"]]
    found["metrics"] = stats["tasks"], stats["duplicates"], agents
    report = await ask("report")
    found["report"] = [report[key] for key in _SUMS], [it["id"] for it in report["last"]]
    found["budgets"] = [it["used"] for it in await ask("budget_show", node="/")]
    for word in WORDS:
        found[f"search {word}"] = [it["id"] for it in await ask("search", text=word)]
    for options in {}, {"kind": "task"}, {"status": "completed"}, {"label": ["Über"]}:
        listed = await ask("list", **options)
        found[f"list {options}"] = [(it["id"], it["title"], it["status"]) for it in listed]
    return found


@pytest.mark.parametrize("seed", tiered(range(6), quick=0, full=1))
async def test_a_home_gives_the_releases_answers(tmp_path, monkeypatch, seed):
    disable_backoff(monkeypatch)
    random, items = Random(seed), []
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        for _ in range(6):
            await work(anna, random, items, 10)
            await routine_work(anna, random, items)
            await background_pass(anna)
        await anna.node.seal()
        assert service.index_of(anna.node).has_held
        current = await answers(anna.do)
        await mesh.close("anna")
    with Node(shutil.copytree(tmp_path / "anna", tmp_path / "old"), LATEST).running() as old:

        async def ask(operation, **arguments):
            return await trio.to_thread.run_sync(lambda: old.ask(operation, **arguments))

        await ask("search", text="index")
        released = await answers(ask)
    # This version may have further checks.
    current["health"] = {name: current["health"][name] for name in released["health"]}
    assert current == released
