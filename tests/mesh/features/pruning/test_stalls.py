"""Around a pruning, the node does not read all of its tasks without a pause."""

from functools import partial

import pytest

from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import run_check
from mesh.features.pruning.readiness import require_ready
from mesh.features.reporting.waiting import unknown_calls
from mesh.operations.timeslice import READ_BATCH
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.backlog.order import Order
from mesh.worknode.state import statehash
from mesh.worknode.syntax.text import id_text
from tests.mesh.features.pruning.finished_work import finished, mesh, prune
from tests.mesh.node.pruned import check_backlog

__all__ = ["mesh"]


async def test_the_keepers_readiness_hashes_no_task(mesh, monkeypatch):
    await mesh.anna.new("changed")
    hashed = []
    monkeypatch.setattr(statehash, "leaf", lambda _, item: hashed.append(item))
    await require_ready(mesh.anna.node)
    monkeypatch.undo()
    assert hashed == []


@pytest.mark.full
async def test_each_health_check_reads_the_open_tasks_in_batches(mesh, monkeypatch):
    anna = mesh.anna
    for number in range(3 * READ_BATCH):
        await anna.new(f"open {number}")
    refresh = Backlog.refresh
    read_at_once = {}

    def counting(backlog, *most):
        waiting = len(backlog._changed)
        is_done = refresh(backlog, *most)
        read = waiting - len(backlog._changed)
        read_at_once[check.name] = max(read, read_at_once.get(check.name, 0))
        return is_done

    for check in CHECKS:
        await finished(anna)
        assert (await prune(anna))["done"]
        # As after a start, no backlog is at hand.
        anna.node.pruner.take_backlog()
        anna.node._tasks = None
        with monkeypatch.context() as patch:
            patch.setattr(Backlog, "refresh", counting)
            await run_check(anna.node, check, "")
    assert read_at_once["workers"] == READ_BATCH
    assert [name for name, read in read_at_once.items() if read > READ_BATCH] == []


async def test_the_first_claim_after_a_pruning_reads_no_other_open_task(mesh, monkeypatch):
    anna = mesh.anna
    gated = await anna.new("Gated", kind="project")
    await anna.do("gate_add", on=gated, name="review", human=True)
    in_review = await finished(anna, under=gated)
    await finished(anna)
    first, *others = [await anna.new(f"open {number}") for number in range(20)]
    await anna.do("claim", "cy", node=others.pop())
    read, read_row = [], Backlog._read

    def recorded(backlog, item):
        read.append(id_text(item))
        return read_row(backlog, item)

    anna.node.pruner.after_swap.append(partial(monkeypatch.setattr, Backlog, "_read", recorded))
    assert (await prune(anna))["done"]
    assert (await anna.do("ready", "bo", claim=True))["id"] == first
    assert set(read).isdisjoint(others)
    assert (await anna.do("show", node=in_review))["stage"] == "review"
    check_backlog(anna.node)


async def test_no_open_task_is_searched_for_unknown_calls_again(mesh, monkeypatch):
    anna = mesh.anna
    waiting = await anna.new("waiting", set=[["max_duration", "1h"], ["expires_after", "1d"]])
    unknown_calls.with_due_calls(anna.node)
    await finished(anna)
    assert (await prune(anna))["done"]
    read = []
    monkeypatch.setattr(unknown_calls, "unsettled_calls", lambda _, it: read.append(id_text(it)))
    assert unknown_calls.with_due_calls(anna.node) == []
    assert waiting not in read


async def test_a_backlog_that_loads_in_steps_sorts_each_task_once(mesh, monkeypatch):
    swarm = await mesh.anna.new("Desk", kind="swarm")
    tasks = [await mesh.anna.new(f"open {number}", under=swarm) for number in range(40)]
    placed, place = [], Order.place

    def recorded(order, task, *rest):
        placed.append(id_text(task))
        return place(order, task, *rest)

    monkeypatch.setattr(Order, "place", recorded)
    backlog = Backlog(mesh.anna.node.replica.store)
    assert len(list(backlog.load(1))) >= len(tasks) - 1
    assert sorted(it for it in placed if it in tasks) == sorted(tasks)
