"""The tasks of one map, in the report and with `--batch`; schedules; and `agents_max`."""

import asyncio
import itertools
import json
from collections import Counter

import pytest

import mesh
from cli.output.query import report
from mesh.api.sdk import mapping
from mesh.features.reporting.progress import batches
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.testing import Cluster
from mesh.triggers.effects import Cause, effects
from mesh.triggers.trigger import read_trigger
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.api.sdk.embedding import running
from tests.mesh.api.sdk.serving import stages

pytestmark = pytest.mark.integration


@pytest.fixture
def _small_windows(monkeypatch):
    monkeypatch.setattr(mapping, "OPEN_MAX", 10)
    monkeypatch.setattr(mapping, "BATCH_TASKS", 5)


def begun(m, inputs, under, key):
    """Return a map that has created its first tasks, of which one is done."""
    first = m.create(f"{key} 0", under=under, key=f"map:{key}:0", input=0)
    m.done(m.claim(first))
    outcomes = m.map(inputs, under=under, key=key)
    next(outcomes)
    return outcomes


def label(task):
    task.spend(cost=0.5)
    if task.input in {3, 5}:
        raise mesh.Fail(f"order {task.input} is unknown")
    if task.input == 7:
        raise mesh.Fail("the text is empty")


def run_all(m, jobs, key, handler=label):
    async def main():
        serving = asyncio.create_task(
            asyncio.to_thread(list, m.map(range(10), under=jobs, key=key))
        )
        while not serving.done():
            await asyncio.to_thread(m.serve, handler, under=jobs, until_empty=True)

    asyncio.run(main())


def test_the_report_has_a_batchs_counts_cost_and_causes(m, jobs):
    run_all(m, jobs, "march")
    m.create("No part of it", under=jobs)
    found = m.ask("report", node=jobs)
    [batch] = found["batches"]
    counts = [batch[name] for name in ("size", "tasks", "done", "failed", "open", "cost_usd")]
    assert (counts, batch["progress"]["ended"][-1]) == ([10, 10, 7, 3, 0, 5], 10)
    causes = [(it["count"], it["reason"][-10:]) for it in batch["failures"]]
    assert causes == [(2, "is unknown"), (1, "t is empty")]
    assert "batch march in Jobs: 7 of 10 done, 3 failed" in report(found)


@pytest.mark.usefixtures("_small_windows")
def test_the_size_counts_the_inputs_that_have_no_task_yet(m, jobs):
    outcomes = m.map(range(100), under=jobs, key="march")

    async def first():
        waiting = asyncio.create_task(asyncio.to_thread(next, outcomes))
        task = await asyncio.to_thread(next, m.work(under=jobs))
        with task:
            task.spend(cost=0.25)
        await waiting

    asyncio.run(first())
    [batch] = m.ask("report", node=jobs)["batches"]
    assert (batch["size"], batch["done"], batch["expected_cost_usd"]) == (100, 1, 25)
    assert batch["tasks"] < 20 and batch["left_s"] > 0


def test_the_report_names_retries_and_a_run_that_hangs(m, jobs, monkeypatch):
    monkeypatch.setattr(batches, "_OVERDUE_FACTOR", 0)
    monkeypatch.setattr(batches, "_OVERDUE_MS_MIN", 0)
    done, hanging, failing = (
        m.claim(m.ask("create", title="x", under=jobs, batch="may", batch_size=3)["id"])
        for _ in "abc"
    )
    m.done(done)
    m.fail(failing, reason="the reply is empty")
    text = report(m.ask("report", node=jobs))
    assert "1 of 3 done, 1 retrying" in text and "the reply is empty" in text
    assert f"mesh release --force {hanging.short}" in text
    assert "left" not in text and done.short not in text


def test_a_batchs_failures_run_again_and_no_others(m, jobs):
    for key in ("march", "april"):
        run_all(m, jobs, key)
    assert len(m.redrive(jobs, batch="march")) == 3
    m.serve(lambda _: None, under=jobs, until_empty=True)
    by_batch = {
        key: Counter(stages(m, m.list(under=jobs, batch=key))) for key in ("march", "april")
    }
    assert by_batch == {"march": {"done": 10}, "april": {"done": 7, "failed": 3}}


@pytest.mark.usefixtures("_small_windows")
def test_a_cancelled_batch_creates_no_further_tasks(m, jobs):
    other, outcomes = m.create("Other", under=jobs), begun(m, itertools.count(), jobs, "endless")
    count = m.cancel(jobs, batch="endless")["batch"]["cancelled"]
    assert [done.stage for done in outcomes] == ["cancelled"] * count
    again = [done.stage for done in m.map(itertools.count(), under=jobs, key="endless")]
    assert Counter(again) == {"done": 1, "cancelled": count}
    assert stages(m, [other]) == ["ready"]


async def test_a_task_that_arrives_after_the_cancellation_is_cancelled_unless_reopened(tmp_path):
    async with running(tmp_path) as node:
        await node.ask("create", title="early", batch="march")
        await node.cancel(batch="march")
        late = await node.ask("create", title="late", batch="march")
        await reconcile(node)
        assert (await node.show(late["id"])).stage == "cancelled"
        await node.ask("reopen", node=late["id"])
        await reconcile(node)
        assert (await node.show(late["id"])).stage == "ready"


def test_an_unknown_or_ambiguous_batch_is_refused(m):
    for _ in range(2):
        m.ask("create", title="x", batch="twice", under=m.create("Jobs", kind="swarm").id)
    with pytest.raises(mesh.UsageError, match="2 items have a batch"):
        m.cancel(batch="twice")
    with pytest.raises(mesh.NotFound, match="no batch"):
        m.redrive(batch="never")
    with pytest.raises(mesh.UsageError, match="either"):
        m.cancel()


def test_the_key_input_of_mesh_batch_is_refused(m, jobs):
    with pytest.raises(mesh.UsageError, match="custom field"):
        m.ask("batch", plan=json.dumps([{"title": "x", "input": 1}]), under=jobs)
    (task,) = m.ask("batch", plan=json.dumps([{"title": "x", "new:input": 1}]), under=jobs)
    assert m.show(task["id"]).fields["input"] == 1


def test_a_schedule_is_replaced_by_its_key(m, jobs):
    def schedules():
        return [(it["title"], it["when"]) for it in m.ask("trigger_list")]

    first = m.schedule("0 9 * * *", "Digest", key="digest", under=jobs)
    m.schedule("0 9 * * *", "Digest", key="digest", under=jobs)
    assert m.show(first)["updated"] == m.show(first)["created"]
    m.schedule("0 7 * * *", "Early", key="digest", under=jobs, timezone="Europe/Berlin")
    assert schedules() == [("Early", "0 7 * * *")]
    m.ask("trigger_remove", node=first.id)
    m.schedule("0 8 * * *", "Again", key="digest", under=jobs)
    assert schedules() == [("Again", "0 8 * * *")]
    with pytest.raises(mesh.UsageError, match="that of a schedule may have"):
        m.schedule("0 8 * * *", "Long", key="long", input="x" * 20_000)


async def test_a_scheduled_task_has_its_input(tmp_path):
    async with running(tmp_path) as node:
        trigger = await node.schedule("0 9 * * *", "Digest {date}", key="d", input={"to": "{id}"})
        replica = node.replica
        [effect] = effects(replica, read_trigger(replica, id_bytes(trigger.id)), Cause("", 0))
        await node.submit(effect.writes)
        task = await anext(node.work())
        assert (task.title[:9], task.input) == ("Digest 19", {"to": "{id}"})


@pytest.mark.parametrize("limit", [1, 2])
def test_agents_max_holds_between_connected_machines(limit):
    async def handler(_):
        running.append(1)
        most.append(len(running))
        await asyncio.sleep(0.03)
        running.pop()

    async def main():
        async with cluster.connect("a") as a, cluster.connect("b") as b, cluster.connect("c") as c:
            swarm = await a.create("Acme", kind="swarm", set={"agents_max": limit})
            await asyncio.to_thread(cluster.converge)
            loops = [asyncio.create_task(m.serve(handler, under=swarm, jobs=4)) for m in (a, b, c)]
            assert {done.stage async for done in a.map(range(20), under=swarm)} == {"done"}
            for loop in loops:
                loop.cancel()
            await asyncio.wait(loops)

    running, most = [], []
    with Cluster(["a", "b", "c"]) as cluster:
        asyncio.run(main())
    assert (len(most), max(most)) == (20, limit)
