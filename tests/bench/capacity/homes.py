"""
Aged homes: a recording of a real worker, replayed until the home has many finished tasks.

    python -m tests.bench.capacity.homes FOLDER [--mode land] [--tasks 100000] [--version 0.2.0]

The tasks are the work of other members over the last days, so the home has their entries but none
of their files. Whatever FOLDER already has is reused.
"""

from __future__ import annotations

import argparse
import json
import pickle
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from capability.entry import LANE_DATA
from mesh.storage import SqliteStore
from mesh.storage.blobs import BlobStore
from mesh.transfer.placement import COPIES
from tests.bench.capacity.history import AgedHome
from tests.bench.capacity.nodes import (
    CURRENT,
    MODES,
    Node,
    Project,
    environment,
    linked,
    settle,
)
from tests.bench.capacity.replay import Recording
from tests.bench.capacity.workload import AGENTS, PYTHON_MODES, TASK_S
from tests.released.release import LATEST

#: The limit on the CPU time for writing a home's history.
BUILD_S_MAX: Final = 1_200.0
#: The short tasks that precede the round. As many come at once, so that no job waits for its next.
_FIRST_TASKS: Final = 4
#: The hard budget of the Python agents, in US dollars. It is never reached.
_BUDGET: Final = 1_000_000


def record(version: str, mode: str, tasks: int) -> Recording:
    """
    Run a worker at the pace of one machine of the reference load, and return what it wrote.

    The pace matters for whatever a node writes by the clock. The other nodes confirm copies.
    The node holds, as in a large mesh, but no other node is ever the arbiter of its claims.
    """
    pause_s, jobs = TASK_S / AGENTS, min(MODES[mode].recorded_jobs, tasks)
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        with linked(Path(folder), COPIES, version, holds=True) as nodes:
            origin = nodes[0]
            project, ends = Project(origin, Path(folder, "project"), mode, is_recorded=True), []
            if mode in PYTHON_MODES:
                origin.ask("budget_set", node="/", cost=_BUDGET, hard=True)
            with project.worker(jobs):
                for count in (_FIRST_TASKS, tasks):
                    began_s = time.monotonic()
                    for number in range(count):
                        waiting = MODES[mode].waiting_tasks if number >= jobs else 0
                        due_s = began_s + (number - _FIRST_TASKS - waiting) * pause_s
                        time.sleep(max(0, due_s - time.monotonic()))
                        project.add(min(jobs, count) * pause_s)
                    project.wait_until_done()
                    ends.append(settle(nodes))
        with SqliteStore(origin.home / "mesh.db") as store:
            entries = [stored.entry for stored in store.entries()]
        blobs = BlobStore.of(origin.home)
        contents = {digest: blobs.path(digest).read_bytes() for digest in blobs.scan()}
    # An entry may have arrived before one that it names.
    parts = (
        sorted(part, key=lambda entry: entry.header.hlc)
        for part in (entries[: ends[0]], entries[ends[0] : ends[1]])
    )
    setup, repeated = ([e for e in part if e.header.lane == LANE_DATA] for part in parts)
    authors = dict.fromkeys(entry.header.author for entry in (entries[0], *setup, *repeated))
    encoded = (tuple(entry.encode() for entry in part) for part in (setup, repeated))
    return Recording(entries[0].id, tuple(authors), *encoded, tasks, contents)


def aged_home(folder: Path, version: str, mode: str, tasks: int, recorded: int = 0) -> AgedHome:
    """Return a home below *folder* with about *tasks* finished tasks, or what the time allowed."""
    folder, recorded = folder / f"{version}-{mode}", recorded or MODES[mode].recorded_tasks
    folder.mkdir(parents=True, exist_ok=True)
    recording, home = folder / "recording.pickle", folder / f"home-{tasks}"
    if not recording.exists():
        print(f"{folder.name}: recording {recorded} tasks", file=sys.stderr)
        recording.write_bytes(pickle.dumps(record(version, mode, recorded)))
    loaded: Recording = pickle.loads(recording.read_bytes())
    if not (summary := home.with_suffix(".json")).exists():
        shutil.rmtree(home, ignore_errors=True)
        arguments = map(str, (recording, home, tasks, BUILD_S_MAX))
        command = [sys.executable, "-m", "tests.bench.capacity.history", *arguments]
        written = subprocess.check_output(command, env=environment(version))
        print(f"{folder.name}: building the search index", file=sys.stderr)
        with Node(home, version).running() as node:
            node.wait_until_idle()
            # Only valid replayed entries complete a task.
            completed = node.completed()
            assert completed == json.loads(written)["rounds"] * loaded.tasks + _FIRST_TASKS, (
                completed
            )
        summary.write_text(json.dumps(json.loads(written) | {"tasks": completed}))
    found = json.loads(summary.read_text())
    mesh_id, *grants = map(bytes.fromhex, found["ids"])
    return AgedHome(home, version, mode, loaded, found["tasks"], mesh_id, grants)


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m tests.bench.capacity.homes", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--mode", choices=MODES, default="plain")
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--version", choices=(CURRENT, LATEST), default=CURRENT)
    options = parser.parse_args()
    aged = aged_home(options.folder, options.version, options.mode, options.tasks)
    print(f"{aged.path}: {aged.tasks:,} tasks of {aged.recording.entries_per_task:.2f} entries")
