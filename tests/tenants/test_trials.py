"""Tenants among real nodes, judged by the handlers' own ledger and by the bytes in the homes."""

import json
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import ExitStack

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge
from tests.tenants.service import NODES, holders_of, peak

pytestmark = [pytest.mark.slow, pytest.mark.integration, pytest.mark.timeout(900)]

WORKER = """
import asyncio, json, os, sys, time
import mesh

class Revoked(Exception):
    status_code = 401

async def handle(task):
    line = {"tenant": task.tenant, "lock": task.get("lock"), "task": task.id, "start": time.time()}
    try:
        await asyncio.sleep(0.2)
        if task.tenant == "broken":
            raise Revoked("the key was revoked")
        if line["lock"]:
            await task.sleep(1, name="approval")
        await task.spend(cost=0.5 if task.tenant == "spender" else 0.001, last=True)
        line["is_done"] = True
    finally:
        # Three processes share the file, and `print` may write the line's end separately.
        os.write(1, json.dumps(line | {"end": time.time()}).encode() + b"\\n")

async def main():
    async with mesh.connect(home=sys.argv[1]) as m:
        await m.serve(handle, under="/App", jobs=4, replay=True)

asyncio.run(main())
"""


@pytest.fixture
def machines(tmp_path):
    with ExitStack() as stack:
        first, *others = found = [Machine(tmp_path / name) for name in NODES]
        for machine in found:
            stack.callback(machine.end)
        first.ok("init", "--name", "acme", "--node-name", NODES[0])
        first.ok("up", *LOOPBACK_ONLY)
        for other in others:
            ticket = first.ok("invite")["tickets"][0]
            other.ok("join", ticket, "--name", other.home.name, *LOOPBACK_ONLY)
        first.ok("create", "App", "--kind", "swarm")
        first.ok("update", "/App", "--tenants", "--tenant-max", "2")
        yield found


def spans_of(lines):
    """Return by tenant the spans of its runs, and those in which its tasks have held the lock."""
    runs, holds = defaultdict(list), defaultdict(dict)
    for line in sorted(lines, key=lambda line: line["start"]):
        runs[line["tenant"]].append((line["start"], line["end"]))
        if line["lock"]:
            span = holds[line["tenant"]].setdefault(line["task"], [line["start"], None])
            span[1] = line["end"]
    return runs, holds


def test_fifty_tenants_work_beside_a_flood_a_revoked_key_and_a_spent_budget(machines, tmp_path):
    ledger = tmp_path / "ledger"

    def lines():
        return [json.loads(line) for line in ledger.read_text().split("\n")[:-1]]

    def done():
        return Counter(line["tenant"] for line in lines() if "is_done" in line)

    quiet = [f"c{number}" for number in range(47)]
    with ExitStack() as stack, mesh.connect(home=machines[0].home) as m:
        m.set_budget("/App", cost=1, per="30d", hard=True, each_tenant=True)
        for tenant, count in (("flood", 300), ("broken", 40), ("spender", 20)):
            for _ in range(count):
                m.create("Job", under="/App", tenant=tenant)
        for tenant in quiet:
            for lock in ("doc", "doc", "doc", None):
                m.create("Job", under="/App", tenant=tenant, lock=lock)
        for machine in machines:
            converge(machines[0], machine)
        output = stack.enter_context(ledger.open("a"))
        for machine in machines:
            command = [sys.executable, "-c", WORKER, machine.home]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=output)).kill)
        while done()["flood"] < 300 or any(done()[tenant] < 4 for tenant in quiet):
            time.sleep(1)
        # A paused worker raises its alert within two heartbeats.
        time.sleep(40)
        assert [machine.ok("list", "--kind", "alert") for machine in machines] == [[], [], []]

    runs, holds = spans_of(lines())
    assert max(map(peak, runs.values())) == 2
    assert {peak(list(tasks.values())) for tasks in holds.values()} == {1}
    # Two runs spend the budget, and one more may have started beside the second.
    assert done()["spender"] in {2, 3}
    assert max(runs[tenant][0][0] for tenant in quiet) < runs["flood"][30][0]


def test_a_thousand_erased_tenants_leave_no_text_in_any_home(machines, tmp_path):
    def handle(task):
        if task.tenant == "stays":
            return None
        task.log(f"PRIVATE-log {task.receive(name='turn')}")
        task.step("draft", lambda: "PRIVATE-step")
        return f"PRIVATE-result {task.input}"

    keeper = machines[0]
    with mesh.connect(home=keeper.home) as m:
        tenants = []
        for number in range(1_000):
            task = m.create(
                "PRIVATE-title", under="/App", tenant=f"PRIVATE-{number}", input="PRIVATE-input"
            )
            m.send(task, "PRIVATE-message")
            tenants.append(task["parent"])
        m.create("Job", under="/App", tenant="stays")
        converge(keeper, machines[1])
        with mesh.connect(home=machines[1].home) as other:
            other.serve(handle, under="/App", jobs=8, until_empty=True, replay=True)
        for machine in machines:
            converge(keeper, machine)
            assert holders_of(machine.home, "PRIVATE-result")
        for tenant in tenants:
            m.ask("archive", node=tenant)
    keeper.ok("sync", "--wait")
    keeper.ok("prune", tenants[0], "--yes")
    keeper.ok("prune", "--older-than", "1s", "--yes")
    deadline = time.monotonic() + 120
    while left := holders_of(tmp_path, "PRIVATE-"):
        assert time.monotonic() < deadline, left
        time.sleep(2)
    assert all(holders_of(machine.home, "stays") for machine in machines)
