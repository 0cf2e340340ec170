"""Three machines with four workers each share a real backlog, despite a crash and a partition."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from mesh.features.imports.sample import sample_tracker
from tests import outside_data
from tests.acceptance.conftest import Networks
from tests.acceptance.joining import HEAL_S_MAX, form_mesh
from tests.acceptance.machine import wait_equal
from tests.acceptance.netns import Host
from tests.acceptance.workers import wait_done, workers
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(240)]

#: Long enough for both sides' leases to expire, with one-second heartbeats.
CUT_S = 8.0


def backlog_on(hosts: list[Host], folder: Path) -> list[str]:
    """Form a mesh with one-second heartbeats, import a backlog, and return its open tasks."""
    form_mesh(hosts)
    for host in hosts:
        host.down()
        host.up("--beat", "1")
    path = outside_data.find("tracker/medium.jsonl")
    if path is None:
        path = folder / "sample.jsonl"
        path.write_bytes(sample_tracker(issues=120))
    hosts[0].mesh("import", "beads", str(path))
    wait_equal(hosts, within_s=HEAL_S_MAX)
    found = [task for task in hosts[0].call("list", kind="task") if task["status"] == "pending"]
    assert len(found) > 60
    return [task["id"] for task in found]


def test_each_task_is_done_once(network: Networks, tmp_path: Path) -> None:
    hosts = network(["one", "two", "three"])
    todo = backlog_on(hosts, tmp_path)
    with workers(hosts, "sleep 0.2"):
        shown = wait_done(hosts[0], todo)
    wait_equal(hosts, within_s=HEAL_S_MAX)
    assert [task["short"] for task in shown if task["alternates"]] == []
    assert len({task["result"]["by"].rpartition(" at ")[2] for task in shown}) == 3


def test_all_tasks_complete_despite_a_crash_and_a_partition(
    network: Networks, tmp_path: Path
) -> None:
    hosts = network(["one", "two", "three"])
    todo = backlog_on(hosts, tmp_path)
    first, second, third = hosts
    with workers(hosts, "sleep 1") as running:
        wait_until(lambda: first.call("agents"), "work has begun", within_s=20)
        running[2].kill()
        third.kill()
        second.drop()
        time.sleep(CUT_S)
        second.pass_all()
        shown = wait_done(first, todo)
        wait_equal([first, second], within_s=HEAL_S_MAX)
        again = wait_done(second, todo)
    duplicates = {task["id"]: task["alternates"] for task in shown if task["alternates"]}
    print(f"{len(todo)} tasks, {len(duplicates)} of them done twice")
    assert duplicates == {task["id"]: task["alternates"] for task in again if task["alternates"]}
    # Only tasks claimed around or during the partition run twice, never the whole backlog.
    assert len(duplicates) < len(todo) / 2
    for alternates in duplicates.values():
        assert all(alternate["by"] and alternate["attempt"] for alternate in alternates)
