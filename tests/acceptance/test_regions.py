"""Work sharing across three regions, including while a link between regions is down."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.acceptance.conftest import Networks
from tests.acceptance.joining import HEAL_S_MAX, form_mesh
from tests.acceptance.machine import wait_equal
from tests.acceptance.netns import Host
from tests.acceptance.workers import JOBS, wait_done, workers
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(240)]

REGIONS = ("us-east", "us-west", "eu")
#: Tasks that stay queued while all agents of their region are busy.
WAITING = 3
WORK_S = 2.0
#: Partition times in seconds after the first task: during the first claims, the work and the
#: results. The simulator covers twenty such points.
CUTS_S = (0.0, 0.5, 2.2)
#: Long enough for both sides' leases to expire, with one-second heartbeats.
CUT_S = 5.0


def up_in_regions(hosts: Sequence[Host]) -> dict[str, str]:
    """Start one node per region with one-second heartbeats; return each region's swarm id."""
    form_mesh([*hosts])
    for host, region in zip(hosts, REGIONS, strict=True):
        host.down()
        host.up("--beat", "1", "--region", region)
    call = hosts[0].call
    return {
        region: call("create", title=region, kind="swarm", set=[["region", region]])["id"]
        for region in REGIONS
    }


def tasks_in(host: Host, swarm: str, count: int) -> list[str]:
    return [host.call("create", title=f"task {n}", under=swarm)["id"] for n in range(count)]


def starts_in(log: Path) -> dict[str, Counter[str]]:
    """Count the starts of each task by region."""
    found: dict[str, Counter[str]] = {}
    for line in log.read_text().splitlines():
        task, where = line.split()
        found.setdefault(task, Counter())[where] += 1
    return found


def work_command(log: Path) -> str:
    """Return a command that logs which host started which task, then sleeps."""
    return f'echo "$MESH_TASK_ID $(basename "$MESH_HOME")" >> {log}; sleep {WORK_S}'


def test_idle_region_helps_and_each_task_completes_once(network: Networks, tmp_path: Path) -> None:
    """An idle region helps a busy one, with as many agents as a small machine can run."""
    hosts, log = network(REGIONS), tmp_path / "begun"
    swarms = up_in_regions(hosts)
    with workers(hosts, work_command(log)):
        region_of = dict.fromkeys(tasks_in(hosts[1], swarms["us-west"], JOBS), "us-west")
        more = tasks_in(hosts[0], swarms["us-east"], JOBS + WAITING)
        region_of |= dict.fromkeys(more, "us-east")
        wait_done(hosts[0], list(region_of))
    wait_equal(hosts, within_s=HEAL_S_MAX)
    where = starts_in(log)
    assert {task: counts.total() for task, counts in where.items()} == dict.fromkeys(region_of, 1)
    # On a slow machine a task of us-west may wait long enough for help, too.
    taken = Counter(region_of[task] for task, counts in where.items() if counts["eu"])
    assert taken.total() > 0, "it has no task of its own"
    helped = {row["region"]: row["helped"] for row in hosts[2].mesh("regions")}
    assert helped["eu"] == taken


def test_partition_costs_at_most_one_extra_start_and_loses_no_task(
    network: Networks, tmp_path: Path
) -> None:
    hosts, log = network(REGIONS), tmp_path / "begun"
    swarms = up_in_regions(hosts)
    far = hosts[2]
    with workers(hosts, work_command(log)):
        for cut_s in CUTS_S:
            began_s = time.monotonic()
            todo = tasks_in(hosts[0], swarms["us-east"], 3 * JOBS)
            time.sleep(max(0.0, cut_s - (time.monotonic() - began_s)))
            far.drop()
            time.sleep(CUT_S)
            far.pass_all()
            wait_done(hosts[0], todo)
            wait_equal(hosts, within_s=HEAL_S_MAX)
            wait_done(far, todo)
            times = Counter(starts_in(log)[task].total() for task in todo)
            print(f"cut after {cut_s} s: {times[2]} of {len(todo)} tasks were begun twice")
            assert set(times) <= {1, 2}, starts_in(log)


def test_with_share_by_region_each_side_of_a_split_runs_its_own_tasks_once(
    network: Networks, tmp_path: Path
) -> None:
    hosts, log = network(REGIONS), tmp_path / "begun"
    up_in_regions(hosts)
    first, _, far = hosts
    shares = [["when_apart", "share"], ["share_by", "region"]]
    docs = first.call("create", title="Docs", kind="swarm", set=shares)["id"]
    parts = {
        name: first.call("create", title=name, kind="swarm", under=docs, set=[["region", name]])[
            "id"
        ]
        for name in ("eu", "us-east")
    }
    wait_equal(hosts, within_s=HEAL_S_MAX)
    with workers(hosts, work_command(log), "--under", docs):
        wait_until(lambda: all(len(it.call("worker_list")) == 3 for it in hosts), "all are listed")
        for _ in range(3):
            (single,) = tasks_in(first, parts["eu"], 1)
            wait_done(first, [single])
            assert starts_in(log)[single] == {"eu": 1}

        first.call("pause", node=docs)
        tasks = {name: tasks_in(first, part, 4 * JOBS) for name, part in parts.items()}
        wait_equal(hosts, within_s=HEAL_S_MAX)
        far.drop()
        # Both sides begin at the moment of the cut, before either can have noticed it.
        for host in (first, far):
            host.call("resume", node=docs)
        todo = [*tasks["eu"], *tasks["us-east"]]
        wait_until(lambda: starts_in(log).keys() >= {*todo}, "all start while apart", within_s=90)
        far.pass_all()
        wait_done(first, todo)
        wait_equal(hosts, within_s=HEAL_S_MAX)
    starts = starts_in(log)
    assert all(starts[task] == {"eu": 1} for task in tasks["eu"]), starts
    assert all(starts[it] in ({"us-east": 1}, {"us-west": 1}) for it in tasks["us-east"]), starts
