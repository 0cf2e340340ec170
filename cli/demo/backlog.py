"""The demo without git: twelve workers share an imported backlog, and one node is killed."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cli.demo.machines import STEP_TIMEOUT_S, DemoFailed, Machine, heading, wait_until_equal

#: Workers on each node.
JOBS: Final = 4
_POLL_S: Final = 0.5
#: A scripted agent: it sleeps for a second or two and prints a result.
_WORK: Final = (
    "import os, random, time; time.sleep(random.uniform(0.5, 2)); "
    "print('Result of', os.environ['MESH_TASK_TITLE'])"
)
#: The share of the backlog after which one node is killed.
_KILL_AFTER: Final = 0.3


def run(machines: list[Machine], data: Path | None, folder: Path) -> None:
    """
    Run the demo without git: import tasks, work on them on three nodes, and kill one node.

    *data* is an issue tracker's export; without it, a sample is generated.
    """
    anna, ben, cleo = machines
    heading("2. A backlog is imported on one node and replicates to all three.")
    for issues in _exports(data, folder):
        report = anna.mesh("import", "beads", str(issues.resolve()))
        print(f"     {report['created']} created, {len(report['skipped'])} skipped")
    wait_until_equal(machines)
    heading(f"3. {JOBS} workers on each node take tasks as they become ready.")
    todo = _open_tasks(anna)
    for machine in machines:
        machine.start("work", "--jobs", str(JOBS), "--", sys.executable, "-c", _WORK)
    killed_s = _watch(anna, cleo, todo)
    heading("5. The result: who did the tasks, and whether any ran twice.")
    wait_until_equal([anna, ben])
    _check(anna, todo, killed_s)


def _exports(data: Path | None, folder: Path) -> list[Path]:
    """Return the files to import: the user's own, or a generated sample."""
    if data is None:
        return [_sample(folder)]
    found = sorted(data.glob("*.jsonl")) if data.is_dir() else [data]
    if not found or not found[0].is_file():
        raise DemoFailed(f"{data} contains no tracker export (JSON lines)")
    return found


def _sample(folder: Path) -> Path:
    from mesh.features.imports.sample import sample_tracker  # noqa: PLC0415 - only without --data

    path = folder / "sample.jsonl"
    path.write_bytes(sample_tracker(issues=120))
    return path


def _open_tasks(machine: Machine) -> list[str]:
    """Return the ids of the tasks that are neither completed nor cancelled."""
    return [
        item["id"]
        for item in machine.call("list", kind="task")
        if item["status"] not in {"completed", "cancelled"}
    ]


def _watch(machine: Machine, victim: Machine, todo: list[str]) -> float:
    """Print progress until the tasks are done; kill *victim* midway, and return that time."""
    killed_s = 0.0
    deadline_s = time.monotonic() + STEP_TIMEOUT_S + len(todo)
    for remaining in _backlogs(machine, deadline_s):
        done = len(todo) - sum(remaining.values())
        print(
            f"     {done:>3} of {len(todo)} done, {remaining['claimed']:>2} in progress", flush=True
        )
        if not killed_s and done >= _KILL_AFTER * len(todo):
            heading(f"4. {victim.name}'s machine loses power with {JOBS} tasks in progress.")
            victim.kill()
            killed_s = time.time()
    return killed_s


def _backlogs(machine: Machine, deadline_s: float) -> Iterator[dict[str, int]]:
    """Yield the counts of remaining tasks on each change, until none is left to work on."""
    before: dict[str, int] = {}
    while True:
        remaining: dict[str, int] = machine.call("backlog")
        if remaining != before:
            yield remaining
        before = remaining
        if not (remaining["ready"] or remaining["claimed"] or remaining["later"]):
            return
        if time.monotonic() > deadline_s:
            raise DemoFailed(f"the backlog was not finished in time: {remaining}")
        time.sleep(_POLL_S)


def _check(machine: Machine, todo: list[str], killed_s: float) -> None:
    """Print the final table, and raise DemoFailed unless every task was completed."""
    shown = [machine.call("show", node=node) for node in todo]
    done = [task for task in shown if task["status"] == "completed"]
    by_worker: dict[str, int] = {}
    for task in done:
        worker = task["result"]["by"].rpartition(" at ")[2]
        by_worker[worker] = by_worker.get(worker, 0) + 1
    rows = {
        "tasks": len(todo),
        "done": len(done),
        "taken over from the dead machine": sum(t["result"]["attempt"] > 1 for t in done),
        "done twice": sum(len(task["alternates"]) for task in shown),
        **{f"done by {name}": count for name, count in sorted(by_worker.items())},
    }
    for name, count in rows.items():
        print(f"     {name:<34} {count:>4}")
    if len(done) != len(todo):
        remaining = [task for task in shown if task["status"] != "completed"]
        for task in remaining[:5]:
            print(f"     left: {task['short']}  {task['title'][:40]}  {task['why']}")
        raise DemoFailed(f"{len(remaining)} tasks were not completed")
    if not killed_s:
        raise DemoFailed("the backlog was finished before the demo could kill a machine")
