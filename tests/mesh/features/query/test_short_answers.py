"""A short answer reads few items, and equals the one that reading all of them gives."""

from __future__ import annotations

from random import Random

import pytest

from mesh.core.handler_names import skill_of
from mesh.features.index.subtrees import EVERYTHING
from mesh.features.query import activity, listing
from mesh.features.tree import task_history
from mesh.operations import timeslice
from tests.mesh.features.index.workload import disable_backoff, work
from tests.mesh.features.members import mesh_of

LISTS = (
    {"sort": "-created"},
    {"sort": "created", "label": "ui"},
    {"sort": "-created", "fields": "title,priority", "kind": "task"},
    {"sort": "created", "archived": True},
    {"mine": True},
    {"handler": "Sell"},
    {"where": "status = done"},
    {"where": "priority > 0 and status in (Failed, cancelled, pending)"},
    {"where": "status = done or labels = ui"},
    {"where": "not (status = done and kind = task)"},
    {"where": "status != done", "sort": "created"},
)


def counted(monkeypatch, module, name):
    calls, function = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *it: calls.append(it) or function(*it))
    return calls


async def finish(member, count, **options):
    for number in range(count):
        await member.do("done", "bo", node=await member.new(f"filler {number}", **options))


@pytest.mark.full
async def test_lists_and_logs_are_those_of_a_scan(tmp_path, monkeypatch):
    disable_backoff(monkeypatch)
    random, items = Random(1), []
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        items.append(await anna.new("order", set=[["skills", skill_of("Sell")]]))
        await anna.do("done", "bo", node=await anna.new("hers", set=[["assignees", "ada"]]))
        await work(anna, random, items, 150)

        async def answers():
            lists = [await anna.do("list", "ada", limit=7, **options) for options in LISTS]
            return lists, [await anna.do("log", node=item) for item in items[:10]]

        quick = await answers()
        monkeypatch.setattr(listing, "_index_condition", lambda *_: EVERYTHING)
        monkeypatch.setattr(listing, "_sorts_by_index", lambda *_: False)
        monkeypatch.setattr(activity, "_entries_of", lambda *_: None)
        assert quick == await answers()
        assert all(quick[0]) and all(quick[1])


@pytest.mark.parametrize(
    "options",
    [{"sort": "-created"}, {"mine": True}, {"handler": "Sell"}, {"where": "status = pending"}],
)
async def test_a_short_list_reads_few_finished_tasks(tmp_path, monkeypatch, options):
    async with mesh_of(tmp_path) as mesh:
        await finish(mesh.anna, 12)
        fields = [["skills", skill_of("Sell")], ["assignees", "ada"]]
        order = await mesh.anna.new("order", set=fields)
        read, each_view = [], listing.each_view

        def noting(context, candidates, *more, **named):
            return each_view(context, (read.append(it) or it for it in candidates), *more, **named)

        monkeypatch.setattr(listing, "each_view", noting)
        listed = await mesh.anna.do("list", "ada", limit=1, kind="task", **options)
        assert [it["id"] for it in listed] == [order]
        assert len(read) <= 2


async def test_the_log_of_a_task_reads_only_its_entries_however_old(tmp_path, monkeypatch):
    monkeypatch.setattr(activity, "ENTRIES_MAX", 3)
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("old")
        await finish(mesh.anna, 5)
        read = counted(monkeypatch, activity, "_rows")
        assert [it["action"] for it in await mesh.anna.do("log", node=task)] == ["created"]
        assert len(read) == 1


async def test_a_long_list_shows_that_it_advances(tmp_path, monkeypatch):
    monkeypatch.setattr(listing, "_CHECKPOINT_VIEWS", 1)
    monkeypatch.setattr(timeslice, "SLICE_S", 0)
    async with mesh_of(tmp_path) as mesh:
        tasks = [(0, mesh.anna.node.replica.store.root)] * 3
        signs = counted(monkeypatch, timeslice, "report_activity")
        views = listing.each_view(mesh.anna.context, tasks, make=listing.LazyView)
        assert len([view async for view in views]) == 3
        assert signs


async def test_a_large_tenant_has_the_usage_of_a_small_one(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop = await anna.new("Shop", kind="swarm")
        await anna.do("update", node=shop, tenants=True)
        for tenant in "acme", "acme", "acme", "globex":
            task = await anna.new("order", under=shop, tenant=tenant)
            await anna.do("claim", "bo", node=task)
            await anna.do("usage_record", "bo", node=task, input_tokens=7, cost=0.25)
            await anna.do("done", "bo", node=task)
        usage = (await anna.do("tenant_show", under=shop, name="acme"))["usage"]
        monkeypatch.setattr(task_history, "SUMMED_WORKNODES_MAX", 2)
        assert (await anna.do("tenant_show", under=shop, name="acme"))["usage"] == usage
        assert usage["cost_usd"] == 0.75


@pytest.mark.parametrize("operation", ["archive", "cancel"])
async def test_ending_a_project_lets_other_calls_run(tmp_path, monkeypatch, operation):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("Old", kind="project")
        await finish(mesh.anna, 5, under=project)
        monkeypatch.setattr(timeslice, "SLICE_S", 0)
        monkeypatch.setattr(timeslice, "OVERDUE_SLICE_S_MAX", 0)
        pauses = counted(monkeypatch, timeslice, "report_activity")
        await mesh.anna.do(operation, node=project)
        assert len(pauses) >= 5
