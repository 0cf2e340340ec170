"""Around a pruning, the node does not read all of its tasks without a pause."""

import pytest

from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import run_check
from mesh.features.pruning.readiness import require_ready
from mesh.operations.timeslice import READ_BATCH
from mesh.worknode import statehash
from mesh.worknode.backlog import Backlog
from tests.mesh.features.pruning.finished_work import finished, mesh, prune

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
        with monkeypatch.context() as patch:
            patch.setattr(Backlog, "refresh", counting)
            await run_check(anna.node, check, "")
    assert read_at_once["workers"] == READ_BATCH
    assert [name for name, read in read_at_once.items() if read > READ_BATCH] == []
