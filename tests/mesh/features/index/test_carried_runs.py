"""After a redaction or a pruning, budgets are exact at once, although the index is rebuilt."""

from __future__ import annotations

from random import Random

import pytest

from mesh.features.index import service
from mesh.features.policy.spending import spending_on
from mesh.worknode.text import id_bytes
from tests.mesh.features.index.inspecting import SECRET, contents
from tests.mesh.features.index.workload import (
    background_pass,
    disable_backoff,
    evict,
    routine_work,
    work,
)
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import prune

pytestmark = pytest.mark.full


async def paid(member, title, **options):
    task = await member.new(title, **options)
    await member.do("claim", "cy", node=task)
    await member.do("usage_record", "cy", node=task, cost=0.25)
    await member.do("done", "cy", node=task)
    return task


async def used(member):
    await member.node.settled()
    [spending] = spending_on(member.node, member.node.replica.store.root)
    assert not spending.is_provisional
    return spending.used


async def upkeep(member, event):
    leak = await paid(member, "leak", description=SECRET)
    if event == "redaction":
        await member.do("redact", node=leak, secret=SECRET)
    else:
        # The first leaves a stub, since an open task has waited for it.
        needed = await paid(member, "needed")
        await member.new("later", after=[needed])
        await used(member)
        await prune(member.node, [id_bytes(needed), id_bytes(leak)])


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("event", ["redaction", "pruning"])
async def test_a_budget_needs_no_history_and_equals_that_of_a_new_index(
    tmp_path, monkeypatch, event, restarts
):
    disable_backoff(monkeypatch)
    monkeypatch.setattr(service, "SHORT_QUEUE", 0)
    random, items = Random(f"{event} {restarts}"), []
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        oldest = await paid(anna, "oldest")
        running = await anna.new("running")
        await anna.do("claim", "cy", node=running)
        for turn in range(2):
            await work(anna, random, items, 20)
            await routine_work(anna, random, items)
            await used(anna)
            await evict(anna)
            await upkeep(anna, event)
            # As a peer's entries would, this comes before the index has noticed.
            await anna.do("usage_record", "cy", node=running, cost=2.0 + turn)
            await background_pass(anna)
        if restarts:
            await mesh.close("anna")
            anna = await mesh.open("anna")
        carried = await used(anna)
        index = service.index_of(anna.node)
        assert not index.rows("SELECT 1 FROM unheld WHERE id = ?", id_bytes(oldest))
        assert SECRET.encode() not in contents(tmp_path / "anna")
        index.rebuild("a test")
        assert carried == await used(anna)
        assert carried.cost_micros > 1_000_000
