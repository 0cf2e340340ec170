"""The subtrees of `mesh prune ITEM --later` share one pruning."""

from __future__ import annotations

import pytest

from mesh.core.errors import Precondition, UsageError
from mesh.features.pruning import erasures, keeper, service
from tests.mesh.features.pruning.finished_work import finished, kept, mesh, moment, pass_days, prune

__all__ = ["mesh"]


async def postponed(member, title="Customer"):
    """Return an archived project and its items, of which age alone would remove none."""
    project = await member.new(title, kind="project")
    items = [await member.new("inside", kind=kind, under=project) for kind in ("task", "decision")]
    await member.do("archive", node=project)
    await member.do("prune", node=project, later=True, yes=True)
    return [project, *items]


async def waiting(member):
    return (await member.do("status"))["pruning"]["erasures"]


async def next_day(member):
    await moment()
    pass_days(member, 1)
    await service.tend(member.node)


@pytest.mark.parametrize("daily", [None, "0s", "30d"])
async def test_the_erasures_of_a_day_share_one_pruning(mesh, daily):
    anna = mesh.anna
    if daily:
        await prune(anna, older_than=daily, daily=True)
    other = await finished(anna)
    items = [*await postponed(anna, "One"), *await postponed(anna, "Two")]
    await mesh.close("anna")
    anna = await mesh.open("anna")
    await service.tend(anna.node)
    assert kept(anna, *items) == items and await waiting(anna) == 2
    await next_day(anna)
    assert kept(anna, other, *items) == ([] if daily == "0s" else [other])
    await next_day(anna)
    assert anna.node.prunings.own.generation == 1 and await waiting(anna) == 0


async def test_any_pruning_takes_them_and_says_so(mesh):
    items = await postponed(mesh.anna)
    await moment()
    assert (await prune(mesh.anna, older_than="30d"))["erasures"] == 1
    assert not kept(mesh.anna, *items)


async def test_neither_another_erasure_nor_the_end_of_the_daily_pruning_delays_one(mesh):
    anna = mesh.anna
    await prune(anna, older_than="30d", daily=True)
    items = await postponed(anna, "One")
    pass_days(anna, 1)
    await anna.do("prune", off=True)
    items += await postponed(anna, "Two")
    await moment()
    await service.tend(anna.node)
    assert not kept(anna, *items)


@pytest.mark.parametrize("is_archived_again", [False, True])
async def test_restoring_an_item_takes_the_request_back(mesh, is_archived_again):
    anna = mesh.anna
    items = await postponed(anna)
    await anna.do("unarchive", node=items[0])
    if is_archived_again:
        await anna.do("archive", node=items[0])
    await next_day(anna)
    assert kept(anna, *items) == items


async def test_an_erasure_that_is_held_back_is_tried_again(mesh):
    anna = mesh.anna
    project = await anna.new("Customer", kind="project")
    task = await anna.new("needed", under=project)
    outside = await anna.new("outside", after=[task])
    await anna.do("archive", node=project)
    await anna.do("prune", node=project, later=True, yes=True)
    await next_day(anna)
    assert kept(anna, task) and await waiting(anna) == 1
    await anna.do("archive", node=outside)
    await anna.do("prune", node=outside, later=True, yes=True)
    await next_day(anna)
    assert not kept(anna, project, task, outside)


async def test_what_an_immediate_erasure_must_leave_goes_with_the_next_pruning(mesh):
    anna = mesh.anna
    project = await anna.new("Customer", kind="project")
    task = await anna.new("running", under=project)
    await anna.do("claim", "agent", node=task)
    await anna.do("archive", node=project)
    await moment()
    await anna.do("prune", node=project, yes=True, dry_run=True)
    assert (await anna.do("status"))["pruning"] is None
    await anna.do("prune", node=project, yes=True)
    assert kept(anna, task) and await waiting(anna) == 1
    await anna.do("release", "agent", node=task)
    await next_day(anna)
    assert not kept(anna, project, task) and await waiting(anna) == 0


async def test_nothing_waits_of_a_subtree_that_is_restored_during_its_erasure(mesh, monkeypatch):
    anna = mesh.anna
    project = await anna.new("Customer", kind="project")
    task = await anna.new("running", under=project)
    await anna.do("claim", "agent", node=task)
    await anna.do("archive", node=project)
    prune_now = keeper.prune

    async def prune_and_restore(*arguments):
        outcome = await prune_now(*arguments)
        await anna.do("unarchive", node=project)
        return outcome

    with monkeypatch.context() as patch:
        patch.setattr(keeper, "prune", prune_and_restore)
        await anna.do("prune", node=project, yes=True)
    await anna.do("release", "agent", node=task)
    assert erasures.waiting(anna.node) == set()
    await next_day(anna)
    assert kept(anna, project, task) == [project, task]


async def test_only_a_confirmed_request_for_an_archived_item_is_noted(mesh, monkeypatch):
    anna = mesh.anna
    project = await anna.new("Customer", kind="project")
    with pytest.raises(Precondition):
        await anna.do("prune", node=project, later=True, yes=True)
    with pytest.raises(UsageError):
        await anna.do("prune", older_than="30d", later=True, yes=True)
    await anna.do("archive", node=project)
    for options in {}, {"yes": True, "dry_run": True}:
        assert not (await anna.do("prune", node=project, later=True, **options))["done"]
    monkeypatch.setattr(erasures, "ERASURES_MAX", 0)
    with pytest.raises(Precondition):
        await anna.do("prune", node=project, later=True, yes=True)
    assert (await anna.do("status"))["pruning"] is None
