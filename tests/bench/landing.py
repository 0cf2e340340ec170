"""
The CPU time of doing and landing tasks, beside the last release and the same steps in plain git.

It counts the worker, its node, the commands and git, including the local server's side.
Expected: O(1) in the commits, and in the files a small share of a checkout.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.bench.measure import Results, Row, cpu_s
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, sh
from tests.released.release import LATEST, ReleasedMachine, release_environment

TASKS: Final = 6
#: Files and commits.
SIZES: Final = ((100, 1), (100, 200_000), (50_000, 1))
COMMAND: Final = 'echo done > "d0/$MESH_TASK_TITLE.txt"'
#: What a person would type for one task, with a new worktree for the work and for the merge.
BY_HAND: Final = f"""
git fetch -q --prune origin; git worktree add -q -b change ../task origin/main
(cd ../task; sh -c '{COMMAND}'; git add --all; git commit -qm change; git push -q origin change)
git worktree remove ../task
git fetch -q --prune origin; git worktree add -q --detach ../merge origin/main
(cd ../merge; git merge -q --no-ff -m merge change; sh -c true; git push -q origin HEAD:main)
git push -q origin :change; git worktree remove ../merge; git branch -qD change
"""


def run_benchmark() -> Results:
    os.environ.update(ENVIRONMENT)
    rows: list[Row] = []
    for files, commits in SIZES:
        for system in ("git", LATEST, "mesh"):
            size = f"{files:,} files, {commits:,} commits"
            print(f"{size}: {system}", file=sys.stderr)
            with tempfile.TemporaryDirectory(prefix="bench-") as name:
                folder = _repository(Path(name), files, commits)
                is_counted = (files, commits) == SIZES[0]
                found = _by_hand(folder) if system == "git" else _work(folder, system, is_counted)
                rows += [Row(what, system, size, value, unit) for what, value, unit in found]
    return Results(tuple(rows))


def _repository(folder: Path, files: int, commits: int) -> Path:
    """Return a clone with a hundred files of half a kilobyte in each folder."""
    text = "".join(
        f"M 644 inline d{n // 100}/f{n}\ndata <<.\n{f'line of file {n} ' * 28}\n.\n"
        for n in range(files)
    )
    stream = "".join(
        f"commit refs/heads/main\ncommitter T <t@t> {10**9 + n} +0000\ndata <<.\nStep {n}\n.\n"
        + text * (n == 0)
        for n in range(commits)
    )
    sh(folder, "git init -q --bare -b main origin.git")
    importing = ["git", "-C", folder / "origin.git", "fast-import", "--quiet"]
    subprocess.run(importing, input=stream, text=True, check=True)
    sh(folder / "origin.git", "git commit-graph write --reachable")
    return clone(folder / "origin.git", "clone")


def _children_s() -> float:
    return sum(os.times()[2:4])


def _by_hand(folder: Path) -> Iterator[tuple[str, float, str]]:
    began_s = _children_s()
    for number in range(TASKS):
        sh(folder, BY_HAND, MESH_TASK_TITLE=f"t{number}")
    yield f"the first {TASKS} tasks", (spent_s := _children_s() - began_s), "s"
    yield "each further task", spent_s / TASKS, "s"


def _work(folder: Path, system: str, is_counted: bool) -> Iterator[tuple[str, float, str]]:
    home, trace, made = folder.with_name("home"), folder.with_name("trace"), []
    machine = Machine(home) if system == "mesh" else ReleasedMachine(home, system)
    source = {"PYTHONPATH": str(ROOT)} if system == "mesh" else release_environment(system)
    variables = {**os.environ, **source, "XDG_CACHE_HOME": str(folder.with_name("cache"))}
    work = [sys.executable, "-m", "cli", "--home", home, "work", "--until-empty"]
    work += ["--land", "main", "--check", "true", "--", "sh", "-c", COMMAND]

    def run(count: int, **more: str) -> float:
        for _ in range(count):
            made.append(machine.ok("create", f"t{len(made)}")["id"])
        began_s = _children_s() + cpu_s(machine.pid)
        subprocess.run(work, cwd=folder, env=variables | more, check=True, capture_output=True)
        spent_s = _children_s() + cpu_s(machine.pid) - began_s
        assert sh(folder, "git ls-tree origin/main:d0 | grep -c txt") == str(len(made))
        return spent_s

    def started(count: int) -> list[list[str]]:
        trace.write_text("")
        run(count, GIT_TRACE2_EVENT=str(trace))
        events = map(json.loads, trace.read_text().splitlines())
        return [e["argv"] for e in events if e["event"] == "start" and "/" not in e["sid"]]

    machine.ok("init", "--name", "bench")
    try:
        machine.ok("up", *LOOPBACK_ONLY)
        subprocess.run([*work[:6], "--help"], env=variables, capture_output=True, check=True)
        yield f"the first {TASKS} tasks", run(TASKS), "s"
        # The difference leaves out the worker's start.
        one_s = run(1)
        yield "each further task", (run(1 + TASKS) - one_s) / TASKS, "s"
        if is_counted:
            one, more = started(1), started(1 + TASKS)
            yield "git processes per task", (len(more) - len(one)) / TASKS, ""
            pushes = [sum("push" in argv for argv in each) for each in (one, more)]
            yield "pushes per task", (pushes[1] - pushes[0]) / TASKS, ""
    finally:
        machine.end()
