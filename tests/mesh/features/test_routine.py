"""No answer depends on which items count as routine."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest
from attrs import evolve

from capability.ops import NS_PLAIN
from crdt.cells import REGISTER
from mesh.core.errors import LocalError
from mesh.features.index.items import ItemReader
from mesh.features.tasks.finishing import reconciler
from mesh.replica.enforcement import Enforcement
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.state import routine
from mesh.worknode.syntax.text import id_bytes
from simulations.checkers.caches import wrongly_routine
from simulations.run import Plan, simulate
from simulations.workload import Load
from tests.mesh.features.index.workload import WORDS, disable_backoff, work
from tests.mesh.features.members import mesh_of

FIELDS = (
    ["description", "Über"],
    ["labels", "ui"],
    ["skills", "x"],
    ["priority", 1],
    ["max_duration", "1h"],
    ["max_retries", 0],
    ["due", "2030-01-01"],
)


async def plain_work(member, random, items):
    """Leave plain tasks in each stage. `work` may then do anything to them."""
    for stage in range(4):
        options = {"under": random.choice(items)} if items and random.random() < 0.3 else {}
        with suppress(LocalError):
            task = await member.new(random.choice(WORDS), set=random.sample(FIELDS, 2), **options)
            items.append(task)
            if stage > 0:
                await member.do("claim", "cy", node=task)
            if stage > 1:
                await member.do("usage_record", "cy", node=task, input_tokens=7, cost=0.01)
            if stage > 2:
                result = random.choice(["ok", "long\n" * 999])
                await member.do("done", "cy", node=task, result=result)


def answers(replica, now_ms):
    """Return what a new backlog and a new index would have."""
    records = replica.store.worknodes
    for record in records.hot().values():
        record.routine = None
    backlog = Backlog(replica.store, now_ms, Enforcement(replica))
    reader = ItemReader(replica)
    ready = list(backlog.search.ready(now_ms))
    # That column says whether a task is routine.
    items = {it: evolve(reader.read(it), may_be_held=False) for it in records}
    return ready, backlog.claimed(), {it: (backlog.row(it), items[it]) for it in records}


async def differences(tmp_path, monkeypatch, seed):
    disable_backoff(monkeypatch)
    random, items, found, kinds = Random(seed), [], [], set()
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        await mesh.anna.do("attach", node="/", files=[__file__])
        for _ in range(8):
            await plain_work(mesh.anna, random, items)
            await work(mesh.anna, random, items, 5)
            await node.settled()
            store, now_ms = node.replica.store, node.now().wall_ms
            found += wrongly_routine(store)
            kinds.update(map(routine.routine_kind, store.worknodes.hot().values()))
            with monkeypatch.context() as patch:
                patch.setattr(routine, "FIELDS", {})
                general = answers(node.replica, now_ms)
            if answers(node.replica, now_ms) != general:
                found.append("the answers differ")
    assert kinds == {"", *routine.FIELDS}
    return found


@pytest.mark.parametrize("seed", range(2))
async def test_backlog_and_index_are_as_if_nothing_were_routine(tmp_path, monkeypatch, seed):
    assert await differences(tmp_path, monkeypatch, seed) == []


async def test_a_field_that_is_wrongly_listed_as_routine_is_found(tmp_path, monkeypatch):
    listed = routine.FIELDS["task"] | {(NS_PLAIN, "due", REGISTER)}
    monkeypatch.setitem(routine.FIELDS, "task", listed)
    found = await differences(tmp_path, monkeypatch, seed=0)
    assert "the answers differ" in found
    assert any("differs from the general one" in it for it in found)


@pytest.mark.full
def test_a_simulation_is_as_if_nothing_were_routine(monkeypatch):
    load = Load(regional_agents=2, tasks=(("eu", 20),), work_s=2.0)
    plan = Plan(scenario="routine", nodes=3, minutes=0.5, regions=("eu",), load=load)
    usual = simulate(plan)
    monkeypatch.setattr(routine, "FIELDS", {})
    general = simulate(plan)
    assert (usual.trace_hash, usual.violations) == (general.trace_hash, ())


async def test_the_reconciler_passes_over_routine_tasks_unless_they_run_here(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        finished, notable, own = tasks = [await anna.new("task") for _ in range(3)]
        await anna.do("claim", "ada", node=finished)
        await anna.do("done", "ada", node=finished)
        await anna.do("update", node=notable, set=[["estimate", "5m"]])
        await mesh.agree(anna, ben)
        await ben.do("claim", "bo", node=own)
        ben.node.tasks.refresh()
        settled = reconciler._worth_settling(ben.node, set(map(id_bytes, tasks)))
        assert settled == {id_bytes(notable), id_bytes(own), ben.node.replica.store.root}


async def test_a_routine_task_that_joins_a_cancelled_batch_from_afar_is_cancelled(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        jobs = await anna.new("jobs", kind="swarm")
        await anna.new("first", under=jobs, batch="march")
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        await anna.do("cancel", batch="march", under=jobs)
        await mesh.close("anna")
        ben = await mesh.open("ben")
        late = await ben.new("late", under=jobs, batch="march")
        await mesh.close("ben")
        anna = await mesh.open("anna")
        await reconciler.reconcile(anna.node)
        address = anna.node.listen_addresses[0]
        ben = await mesh.open("ben")
        ben.node._parts.links.try_also([address], anna.node.node_key)
        await mesh.agree(anna, ben)
        assert anna.node.replica.store.notable([id_bytes(late)]) == []
        await reconciler.reconcile(anna.node)
        assert (await anna.do("show", node=late))["status"] == "cancelled"
