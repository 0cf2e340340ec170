"""
How soon `mesh pause --now` ends the agents on another node, and the log entries of metering.

The agents stand in for Claude Code, with a request every second below a hard budget.
"""

from __future__ import annotations

import fcntl
import os
import statistics
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import patch

from mesh.storage import Home
from tests.acceptance.machine import Caller
from tests.bench.measure import Results, Row
from tests.bench.workers import running_worker
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until

JOBS, BRAKES, METERED_S = 3, 5, 60
AGENT = """#!/bin/sh
[ "$MESH_TASK_ID" ] || exit 0
exec 9< "$0"; flock --shared 9; touch "$0-$MESH_TASK_ID-$MESH_TASK_ATTEMPT"
while sleep 1; do
  echo '{"type":"assistant","message":{"id":"'$((n += 1))'","usage":{"input_tokens":9}}}'
done
"""


def run_benchmark() -> Results:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        near, far, agent = Machine(folder / "near"), Machine(folder / "far"), folder / "claude"
        stack.callback(near.end)
        stack.callback(far.end)
        agent.write_text(AGENT)
        agent.chmod(0o755)
        near.ok("init", "--name", "bench")
        near.ok("up", *LOOPBACK_ONLY)
        near.ok("budget", "set", "/", "--cost", "99", "--hard")
        tasks = [near.ok("create", f"Task {number}")["id"] for number in range(JOBS)]
        far.ok("join", near.ok("invite")["ticket"], *LOOPBACK_ONLY)
        path = f"{folder}:{os.environ['PATH']}"
        stack.enter_context(patch.dict(os.environ, PATH=path, HOME=str(folder)))
        stack.enter_context(
            running_worker(far, "--jobs", str(JOBS), "--no-sandbox", "--agent", "claude")
        )
        call, delays_s = stack.enter_context(closing(Caller(Home(near.home)))), []
        wait_until(lambda: len([*folder.glob("claude-*")]) == JOBS, within_s=120)
        for runs in range(2 * JOBS, (BRAKES + 2) * JOBS, JOBS):
            began_s = time.monotonic()
            call("pause", node="/", now=True)
            with agent.open() as file:
                fcntl.flock(file, fcntl.LOCK_EX)
            delays_s.append(time.monotonic() - began_s)
            call("resume", node="/")
            wait_until(lambda runs=runs: len([*folder.glob("claude-*")]) >= runs, within_s=120)
        time.sleep(30)  # Until the node has announced its worker.
        before = far.ok("status")["entries"]
        time.sleep(METERED_S)
        entries = (far.ok("status")["entries"] - before) / len(tasks)
    size = f"{JOBS} jobs"
    return Results(
        (
            Row("pause --now until all have ended", "mesh", size, statistics.median(delays_s), "s"),
            Row("… the slowest", "mesh", size, max(delays_s), "s", "≤ 5"),
            Row(f"log entries per job in {METERED_S} s", "mesh", size, entries, "entries", "≤ 1"),
        )
    )
