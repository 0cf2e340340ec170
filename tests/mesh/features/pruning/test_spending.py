"""Budgets and rates count the runs of pruned tasks, each once."""

from __future__ import annotations

import random

import pytest

from capability.data_body import build_data, encode_data
from capability.ops import OP_CLAIM, Claim, Op
from crdt.codec import encode
from mesh.core.inputs import Confirm
from mesh.features.budgets import pruned_spending
from mesh.features.budgets.pruned_spending import NOTE, Amounts, Charge, read_note, spending_notes
from mesh.replica.pruning.choice import Floors
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of
from tests.mesh.features.policy.spending import run
from tests.mesh.features.pruning.apart import away, back, prune
from tests.mesh.node.pruned import agree
from tests.waiting import until

DAY_MS = 86_400_000


async def used(member, item="/"):
    amounts = (await member.do("budget_show", node=item))[0]["used"]
    return amounts["runs"], amounts["cost_usd"]


async def test_budgets_and_rates_read_the_same_after_each_pruning(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop = await anna.new("Shop", kind="project")
        web = await anna.new("Web", kind="project", under=shop)
        await anna.do("budget_set", node="/", cost=100, per="total")
        await anna.do("budget_set", node=shop, runs=3, hard=True)
        for usage in ({"cost": 1}, {"input_tokens": 900}, {"agent": "codex"}):
            await run(anna, await anna.new("Task", under=web), **usage)
            await run(anna, await anna.new("Elsewhere"), cost=10)
            before = await anna.do("budget_show")
            await prune(anna)
            assert await anna.do("list", kind="task") == []
            assert await anna.do("budget_show") == before
        await anna.do("budget_set", node=web, cost=5)
        assert await used(anna, web) == (3, 1)
        assert (await anna.do("budget_rate", node=web, rate="5/1h"))[0]["used"] == 3
        await anna.do("archive", node=web)
        await prune(anna)
        assert not anna.node.replica.store.exists(id_bytes(web))
        assert await anna.do("budget_show") == before
        await anna.new("One too many", under=shop)
        assert await anna.do("ready") == []


async def test_a_report_during_the_pruning_is_left_to_the_stub(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, replica = mesh.anna, mesh.anna.node.replica
        await run(anna, task := await anna.new("Task"), cost=1)
        floors = Floors.of(replica.entry_store)
        await anna.do("usage_record", node=task, attempt=1, cost=5)
        notes = await anna.node.pruner.work(spending_notes(replica, floors, {id_bytes(task)}, 0))
        (charge,) = read_note(notes[NOTE])[replica.store.root]
        assert charge.amounts == Amounts(runs=1, cost_micros=1_000_000)


@pytest.mark.full
async def test_late_usage_counts_once(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=100)
        tasks = ended, running, unseen = [await anna.new(title) for title in "abc"]
        ben = await mesh.join("ben")
        for task in (ended, running):
            await ben.do("claim", "bot", node=task)
            await ben.do("usage_record", "bot", node=task, cost=1)
        async with away(mesh, ben) as ben:
            await run(ben, ended, cost=3)
            await run(ben, unseen, cost=10)
        for task in tasks:
            await anna.do("cancel", node=task)
        await prune(anna)
        assert await used(anna) == (2, 2)
        ben = await back(mesh)
        assert await used(anna) == await used(ben) == (3, 14)
        await ben.do("usage_record", "bot", node=running, cost=21)
        await ben.do("done", "bot", node=running)
        await mesh.agree(anna, ben)
        assert await used(anna) == (3, 34)
        for task in tasks:
            await anna.do("close", node=task)
        await prune(anna)
        assert not any(anna.node.replica.store.exists(id_bytes(task)) for task in tasks)
        assert await used(anna) == (3, 34)


@pytest.mark.full
async def test_a_late_run_counts_if_a_second_pruning_precedes_its_stub(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=100)
        task = await anna.new("Task")
        async with away(mesh, await mesh.join("ben")) as ben:
            await run(ben, task, cost=3)
        await anna.do("cancel", node=task)
        await prune(anna)
        ben = await mesh.open("ben")
        async with ben.node.pruner.lock:
            await until(lambda: id_bytes(task) in anna.node.replica.entry_store.fold.waiting)
            await ben.node.request(Confirm)
            await until(ben.node.peers_with_own_log)
            await prune(anna)
            await until(lambda: anna.node.prunings.own in ben.node.prunings.offers.values())
        await agree(anna.node, ben.node)
        assert await used(anna) == await used(ben) == (1, 3)


async def test_a_restated_claim_does_not_count_its_usage_again(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, replica = mesh.anna, mesh.anna.node.replica
        await anna.do("budget_set", node="/", cost=100)
        await anna.do("claim", "bot", node=(task := await anna.new("Task")))
        await anna.do("usage_record", "bot", node=task, cost=3)
        claim = replica.store.task_state(id_bytes(task)).holder
        await anna.do("release", "bot", node=task)
        op = Op(OP_CLAIM, 0, id_bytes(task), (), Claim(claim.attempt, claim.value))
        replica.stubs.append(encode_data(build_data([op], session=claim.session)))
        await anna.new("The next write takes the stubs with it")
        await until(lambda: not replica.stubs)
        assert (await used(anna))[1] == 3


def test_sums_stay_small_and_never_free_a_budget_early(monkeypatch):
    monkeypatch.setattr(pruned_spending, "EXACT_RUNS", 10)
    rng, scope, times, charges = random.Random(1), bytes(16), [], []
    for now_ms in range(100 * DAY_MS, 1_001 * DAY_MS, 100 * DAY_MS):
        new = [now_ms - rng.randrange(100 * DAY_MS) for _ in range(1_000)]
        times += new
        sums = pruned_spending._Sums(now_ms, lambda _: 7 * DAY_MS)
        for charge in [*charges, *(Charge(at_ms, Amounts(1)) for at_ms in new)]:
            sums.add(scope, charge)
        charges = read_note(sums.encode())[scope]
    assert len(charges) < 800
    for days in (1, 7, 30, 365, 1_000):
        since_ms, slack_ms = now_ms - days * DAY_MS, days * DAY_MS // 63 if days > 7 else 0
        counted = sum(it.amounts.runs for it in charges if it.at_ms > since_ms)
        assert counted >= sum(at_ms > since_ms for at_ms in times)
        assert counted <= sum(at_ms > since_ms - slack_ms for at_ms in times)


def test_a_damaged_note_gives_only_well_formed_charges():
    rng, note = random.Random(2), encode([(bytes(16), [tuple(range(7))] * 3)])
    for _ in range(1_000):
        damaged = bytearray(note)
        damaged[rng.randrange(len(note))] = rng.randrange(256)
        for charges in read_note(bytes(damaged)).values():
            assert all(type(n) is int for it in charges for n in (it.at_ms, *it.amounts))
