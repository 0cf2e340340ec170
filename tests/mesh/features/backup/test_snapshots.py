"""Snapshot scheduling on a running node."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from mesh.core.inputs import LOCAL
from mesh.core.writes import SetRegister
from mesh.features.backup import snapshots
from mesh.node.node import open_node
from mesh.worknode.lookup.reading import register
from mesh.worknode.state.store import PROGRESS
from tests.mesh.node.nodes import create, founded


@pytest.mark.full
@pytest.mark.parametrize(
    ("limits", "saved"),
    [
        ({"PAUSE_FACTOR": 0, "PAUSE_S_MIN": 0}, 600),
        ({"PAUSE_FACTOR": 10**9, "PAUSE_S_MIN": 0}, 300),
        ({"PAUSE_FACTOR": 0, "PAUSE_S_MIN": 10**9}, 300),
        ({"PAUSE_FACTOR": 0, "PAUSE_S_MIN": 10**9, "BUSY_ENTRIES_MAX": 300}, 600),
    ],
)
async def test_snapshots_bound_the_log_tail_and_are_rate_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limits: dict[str, int], saved: int
) -> None:
    monkeypatch.setattr(snapshots, "TAIL_ENTRIES_MAX", 300)
    for name, value in limits.items():
        monkeypatch.setattr(snapshots, name, value)
    async with open_node(founded(tmp_path / "a"), listen=(), mdns=False) as node:
        scheduler = snapshots.SnapshotScheduler(node)
        for number in range(2, 601):
            await create(node, str(number))
            await scheduler.save_if_due()
            if number < 600:
                assert node.replica.snapshot_n == (0 if number < 300 else 300)
        assert node.replica.snapshot_n == saved


@pytest.mark.parametrize(("busy_rounds", "rounds"), [(0, 1), (1, 2), (99, snapshots.ROUNDS_MAX)])
async def test_a_snapshot_is_prepared_again_while_many_entries_come_meanwhile(
    tmp_path, monkeypatch, busy_rounds, rounds
):
    monkeypatch.setattr(snapshots, "TAIL_ENTRIES_MAX", 1)
    monkeypatch.setattr(snapshots, "UNPREPARED_MAX", 0)
    begun = []

    def prepare(entry_store):
        begun.append(entry_store)
        yield

    async def write_meanwhile(slices):
        if not slices.is_background and len(begun) <= busy_rounds:
            await create(slices.node, "meanwhile")

    monkeypatch.setattr(snapshots, "prepare_snapshot", prepare)
    monkeypatch.setattr(snapshots.TimeSlices, "next", write_meanwhile)
    async with open_node(founded(tmp_path / "a"), listen=(), mdns=False) as node:
        await create(node, "first")
        await snapshots.SnapshotScheduler(node).save_if_due()
        assert len(begun) == rounds


@pytest.mark.full
async def test_a_periodic_snapshot_keeps_progress_reports_out_of_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "TAIL_ENTRIES_MAX", 300)
    async with open_node(founded(tmp_path / "a"), listen=(), mdns=False) as node:
        for number in range(2, 301):
            await create(node, str(number))
        root = node.replica.store.root
        await node.submit([SetRegister(root, *PROGRESS, 40)], level=LOCAL)
        await snapshots.SnapshotScheduler(node).save_if_due()
        assert node.replica.snapshot_n == node.replica.table.last == 300
        # A copy of the files is what a crash would leave.
        shutil.copytree(node.home.path, tmp_path / "crashed")
    async with open_node(tmp_path / "crashed", listen=(), mdns=False) as node:
        assert register(node.replica, root, *PROGRESS) == 40
