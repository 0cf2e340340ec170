"""The time to land a task, beside the same steps with plain git commands."""

from __future__ import annotations

import os
import statistics
import tempfile
import threading
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from mesh.observe.processes import identity
from mesh.storage.home import Home
from mesh.worker.connection import Connection
from mesh.worker.shell import Shell
from tests.bench.measure import Results, Row, timed
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, Worker, clone, make_origin, sh

LANDINGS: Final = 9
FILES: Final = (10, 1_000)
#: What a person would type to merge a branch in a private worktree, check it, push and clean up.
BARE: Final = """
git fetch -q --prune origin
git worktree add -q --detach ../private origin/main
git -C ../private merge -q --no-ff -m merge origin/change
(cd ../private && sh -c true)
git -C ../private push -q origin HEAD:main
git push -q origin :change
git worktree remove ../private
"""
CHANGE: Final = "git pull -q; echo x >> hand; git add .; git commit -qm h; git push origin @:change"


def run_benchmark() -> Results:
    os.environ.update(ENVIRONMENT)
    rows = []
    for files in FILES:
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            for system, times in measure(Path(folder), files).items():
                target = "at most twice git" if system == "mesh" else ""
                median_ms = 1_000 * statistics.median(times)
                rows.append(Row("land one task", system, f"{files} files", median_ms, "ms", target))
    return Results(tuple(rows))


def measure(folder: Path, files: int, landings: int = LANDINGS) -> dict[str, list[float]]:
    """Alternate between the two, against a local bare origin and with `true` as the check."""
    origin, machine = make_origin(folder), Machine(folder / "home")
    author = clone(origin, "author")
    sh(
        author,
        f"for n in $(seq {files}); do seq $n > f$n; done; git add .; git commit -qm f; git push -q",
    )
    times: dict[str, list[float]] = {"mesh": [], "git": []}
    machine.ok("init", "--name", "bench")
    try:
        machine.ok("up", *LOOPBACK_ONLY)
        client = Connection(
            Home(machine.home), identity(os.getpid()), "bench", threading.Event(), len, len
        )
        manual = clone(origin, "by-hand")
        with closing(Shell()) as shell:
            agent, lander = (
                Worker.of(client, clone(origin, name), shell, branch="main", check="true")
                for name in "ab"
            )
            for number in range(landings):
                agent.do(client.call("create", {"title": "Task"})["id"], f"echo {number} > task")
                times["mesh"].append(timed(lander.land).wall_s)
                sh(
                    author,
                    CHANGE,
                )
                times["git"].append(timed(partial(sh, manual, BARE)).wall_s)
            assert lander.lander.counts == {"landed": landings}
    finally:
        machine.end()
    return times
