"""A claim of several tasks keeps every limit that their single claims would."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import nullcontext
from datetime import datetime

import pytest

from mesh.features.tasks.claiming import best_claims
from mesh.testing import Cluster
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of


async def take(member, count=10):
    taken = await member.do("loop_take", "program", count=count)
    return [task["title"] for task in taken["tasks"]]


async def swarm_of(member, count, **options):
    swarm = await member.new("Jobs", kind="swarm", **options)
    return swarm, [await member.new(str(number), under=swarm) for number in range(count)]


async def test_the_tasks_come_in_their_order_and_share_one_entry(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        swarm, tasks = await swarm_of(mesh.anna, 4)
        tasks.append(await mesh.anna.new("urgent", under=swarm, priority="0"))
        assert await take(mesh.anna) == ["urgent", "0", "1", "2", "3"]
        store = mesh.anna.node.replica.store
        assert len({store.task_state(id_bytes(task)).holder.hlc for task in tasks}) == 1


@pytest.mark.parametrize("limit", ["budget", "rate", "slots"])
async def test_a_limit_counts_the_earlier_tasks_of_the_list(tmp_path, limit):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm, _ = await swarm_of(anna, 6, set=[["agents_max", "3"]] * (limit == "slots"))
        await anna.new("outside")
        if limit == "budget":
            await anna.do("budget_set", node=swarm, runs=3)
        elif limit == "rate":
            await anna.do("budget_rate", node=swarm, rate="3/1h")
        assert await take(anna) == ["0", "1", "2", "outside"]
        assert await take(anna) == []


async def test_a_list_that_does_not_count_its_earlier_tasks_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(best_claims, "claiming", lambda *_: nullcontext())
    with pytest.RaisesGroup(AssertionError):
        await test_a_limit_counts_the_earlier_tasks_of_the_list(tmp_path, "budget")


async def test_tasks_that_no_single_grant_covers_are_claimed_in_turn(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        east, west = [await anna.new(name, kind="project") for name in ("East", "West")]
        await anna.new("a", under=east)
        await anna.new("b", under=west)
        ben = await mesh.join("ben", under=east, role="worker")
        await anna.do("grant", who="ben", on=west, role="worker")
        await mesh.agree(anna, ben)
        assert [await take(ben), await take(ben)] == [["a"], ["b"]]


@pytest.mark.parametrize("moment", ["submit_claim", "_unstored"])
async def test_a_claim_that_is_lost_at_once_abandons_no_other_of_its_list(
    tmp_path, monkeypatch, moment
):
    async def then_lose_one(*arguments, **options):
        monkeypatch.undo()
        answer = await getattr(best_claims, moment)(*arguments, **options)
        await mesh.anna.do("release", node=tasks[1], force=True)
        await mesh.anna.do("claim", "rival", node=tasks[1])
        return answer

    async with mesh_of(tmp_path) as mesh:
        _, tasks = await swarm_of(mesh.anna, 3)
        monkeypatch.setattr(best_claims, moment, then_lose_one)
        assert await take(mesh.anna) == ["0", "2"]


@pytest.mark.full
def test_three_machines_start_each_task_once_within_its_limits_across_a_split():
    starts = []

    def handle(task):
        claimed_s = datetime.fromisoformat(task["claim"]["since"]).timestamp()
        starts.append((task.title, claimed_s))
        time.sleep(2.002)  # A claim's time is cut to whole milliseconds.

    with Cluster(3, virtual=True) as cluster, cluster.connect("node-1") as m:
        hosts = cluster.names
        for name, settings in (("Narrow", {"agents_max": 4}), ("Slow", {}), ("Free", {})):
            swarm = m.create(name, kind="swarm", set=settings)
            m.set_majority(swarm, hosts)
            for number in range(24):
                m.create(f"{name} {number}", under=swarm)
        m.set_rate("/Slow", "8/10s")
        cluster.converge()
        cluster.partition(hosts[:2], hosts[2:])
        cluster.start(hosts, lambda m: m.serve(handle, under="/", jobs=8))
        cluster.sleep(11)
        cluster.heal()
        cluster.sleep(25)
    assert list(Counter(title for title, _ in starts).values()) == [1] * 72
    for name, most, period_s in ("Narrow", 4, 2), ("Slow", 8, 10):
        times = sorted(at_s for title, at_s in starts if title.startswith(name))
        assert min(b - a for a, b in zip(times, times[most:], strict=False)) >= period_s
