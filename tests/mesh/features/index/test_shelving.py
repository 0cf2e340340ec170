"""A node that shelves routine tasks answers as one that does not, also after a restart."""

from __future__ import annotations

import time
from random import Random

import pytest

from mesh.features.index import service, shelving
from mesh.features.index.shelving import CALM_ITEMS, CALM_S, WATCHED_S, Shelving
from mesh.features.policy.spending import spending_on
from mesh.operations.timeslice import TimeSlices
from mesh.testing import Cluster
from mesh.worknode.text import id_bytes
from tests.mesh.features.index.workload import WORDS, disable_backoff, evict, work
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import prune


def test_only_a_busy_node_with_the_setting_shelves_and_not_soon_after_a_query():
    state = Shelving(is_allowed=True)
    state.note_changes(CALM_ITEMS, 0)
    assert not state.is_on(0)
    state.note_changes(CALM_ITEMS + 1, 5)
    assert (state.is_on(5), state.is_on(5 + CALM_S)) == (True, False)
    state.note_query(6)
    state.note_changes(CALM_ITEMS + 1, WATCHED_S)
    assert (state.is_on(WATCHED_S + 5), state.is_on(WATCHED_S + 6)) == (False, True)
    state.is_allowed = False
    assert not state.is_on(WATCHED_S + 6)


class Always(Shelving):
    def is_on(self, _):
        return True


async def background_pass(member):
    index = service.index_of(member.node)
    index.shelving = Always()
    await index.refresh(TimeSlices(member.node), history=False, rounds=1)


async def spent(member):
    """Read the budget as a claim does, which is no query."""
    await member.node.settled()
    [spending] = spending_on(member.node, member.node.replica.store.root)
    assert not spending.is_provisional
    return spending.used


async def answers(member):
    report = await member.do("report")
    counts = {key: report[key] for key in ("by_status", "by_stage", "usage", "finished", "sums")}
    found = [sorted(it["id"] for it in await member.do("search", text=word)) for word in WORDS]
    listed = [(it["id"], it["title"]) for it in await member.do("list", kind="task")]
    return counts, [it["id"] for it in report["last"]], found, sorted(listed)


@pytest.mark.full
@pytest.mark.parametrize("event", ["none", "restart", "pruning"])
@pytest.mark.parametrize("budget_from", [0, 4])
async def test_budgets_stay_exact_and_queries_get_the_same_answers(
    tmp_path, monkeypatch, event, budget_from
):
    disable_backoff(monkeypatch)
    random, items = Random(f"{event} {budget_from}"), []
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        old = await anna.new("old")
        await anna.do("archive", node=old)
        for turn in range(8):
            if turn == budget_from:
                await anna.do("budget_set", node="/", cost=1000.0)
            await work(anna, random, items, 15)
            await anna.node.seal()
            await mesh.agree(anna, ben)
            await background_pass(ben)
            if turn == 5 and event == "restart":
                await evict(ben)
                await mesh.close("ben")
                ben = await mesh.open("ben")
                await mesh.agree(anna, ben)
                await background_pass(ben)
            if turn == 5 and event == "pruning":
                await prune(anna.node, [id_bytes(old)])
                await mesh.agree(anna, ben)
            if turn >= budget_from:
                assert await spent(ben) == await spent(anna)
        assert (await spent(anna)).cost_micros
        assert service.index_of(ben.node).queue_length() > 5
        assert await answers(ben) == await answers(anna)
        assert await spent(ben) == await spent(anna)
        assert service.index_of(ben.node).queue_length() == 0


@pytest.mark.full
@pytest.mark.parametrize("has_channel", [False, True])
def test_a_workers_node_keeps_a_rate_and_catches_up_when_it_is_calm(monkeypatch, has_channel):
    monkeypatch.setattr(shelving, "CALM_ITEMS", 0)
    starts = []

    def handle(task):
        starts.append(time.time())
        task.step("think", time.sleep, 1)

    with Cluster(["office", "worker"], virtual=True) as cluster, cluster.connect("office") as m:
        settings = "lazy_index = true\n" + 'alerts = ["console"]\n' * has_channel
        (cluster.home("worker") / "config.toml").write_text(settings)
        m.set_rate(m.create("Calls", kind="swarm"), "3/10s")
        cluster.converge()
        cluster.start("worker", lambda m: m.serve(handle, under="/Calls", jobs=4))

        async def queued(node):
            return service.index_of(node).queue_length()

        for number in range(15):
            m.create(f"Call {number}", under="/Calls")
        cluster.sleep(60)
        assert len(starts) == 15
        assert all(late - early >= 9.9 for early, late in zip(starts, starts[3:], strict=False))
        assert bool(cluster._running["worker"].call(queued)) != has_channel
        cluster.sleep(CALM_S + 10)
        assert cluster._running["worker"].call(queued) == 0
