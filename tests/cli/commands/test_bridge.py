"""Claude Flow agents and mesh agents share one task list through `mesh bridge`."""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest

from tests.cli import legacy_agent
from tests.cli.commands.hives import hive, store
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

TASKS = 200
#: Only ends a hanging test; a run takes 40 s on a busy machine.
TIMEOUT_S = 240
#: How long a command may take to stop.
STOP_S = 30


def states(project: Path) -> Counter[str]:
    """Count the tasks in Claude Flow's stores by status."""
    with closing(sqlite3.connect(project / ".hive-mind/hive.db", timeout=30)) as database:
        found = Counter(row[0] for row in database.execute("SELECT status FROM tasks"))
    tasks = json.loads((project / ".claude-flow/tasks/store.json").read_text())["tasks"]
    return found + Counter(task["status"] for task in tasks.values())


@contextmanager
def command(machine: Machine, *arguments: str, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "LOG": str(log)}
    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(machine.home), *arguments],
        env=environment,
        stdout=subprocess.DEVNULL,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(STOP_S)
            finally:
                process.kill()


def diagnosis(machine: Machine, project: Path, log: Path) -> str:
    """Say how far the work is, and whether the node computes, or waits for a lock or the disk."""
    lines = [str(states(project)), f"last tasks: {log.read_text().splitlines()[-15:]}"]
    for thread in Path(f"/proc/{machine.pid}/task").glob("*"):
        with suppress(OSError):
            state = (thread / "stat").read_text().rpartition(")")[2].split()[0]
            lines.append(f"node thread {thread.name}: {state} {(thread / 'wchan').read_text()}")
    dump = [sys.executable, "-m", "profiling.sampling", "dump", "--all-threads", str(machine.pid)]
    stacks = subprocess.run(dump, capture_output=True, text=True, timeout=STOP_S, check=False)
    logged = (machine.home / "node.log").read_text().splitlines()[-5:]
    return "\n".join([*lines, stacks.stdout, stacks.stderr, *logged])


@pytest.mark.full
@pytest.mark.timeout(TIMEOUT_S + 60 + 3 * STOP_S)
def test_twenty_agents_do_each_task_once_despite_bridge_faults(
    running: Machine, tmp_path: Path
) -> None:
    project, log = tmp_path / "lamp", tmp_path / "log"
    stores = [hive(project, TASKS // 2), store(project, TASKS // 2)]
    log.touch()
    running.ok("bridge", "claude-flow", str(project), "--once")
    script = 'echo "${MESH_TASK_TITLE#Task } mesh" >> "$LOG"; sleep 0.6; echo "done here"'
    with ExitStack() as stack:
        for number in range(10):
            arguments = [legacy_agent.__file__, f"old-{number}", str(stores[number % 2]), str(log)]
            agent = subprocess.Popen([sys.executable, "-S", *arguments])
            stack.callback(agent.wait, 30)
            stack.callback(agent.kill)
        for _ in range(2):
            work = ("work", "--jobs", "5", "--", "sh", "-c", script)
            stack.enter_context(command(running, *work, log=log))
        # Kill the bridge at arbitrary points.
        for lives_s in (1.5, 2.0, 2.5, 3.0):
            with command(running, "bridge", "claude-flow", str(project), log=log) as bridge:
                time.sleep(lives_s)
                bridge.kill()
        deadline_s, is_restarted = time.monotonic() + TIMEOUT_S, False
        while states(project) != {"completed": TASKS}:
            # The bridge exits if no node runs when it starts; restart it as a supervisor would.
            with command(running, "bridge", "claude-flow", str(project), log=log) as bridge:
                if not is_restarted:
                    running.ok("down")
                    running.ok("up", *LOOPBACK_ONLY)
                    is_restarted = True
                while bridge.poll() is None and states(project) != {"completed": TASKS}:
                    assert time.monotonic() < deadline_s, diagnosis(running, project, log)
                    time.sleep(0.2)
    lines = [line.split() for line in log.read_text().splitlines()]
    done = Counter(task for task, _ in lines)
    assert set(done.values()) == {1} and len(done) == TASKS, done.most_common(5)
    # The agents of both stores and those of the mesh have all done some tasks.
    sides = {who if who == "mesh" else int(who[-1]) % 2 for _, who in lines}
    assert sides == {"mesh", 0, 1}
    running.ok("bridge", "claude-flow", str(project), "--once")
    found = running.ok("list", "--kind", "task")
    assert Counter(item["status"] for item in found) == {"completed": TASKS}
    with closing(sqlite3.connect(stores[0])) as database:
        results = {row[0] for row in database.execute("SELECT result FROM tasks")}
    assert "done here" in results and len(results) > 1
