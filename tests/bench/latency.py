"""
How long one task and one message take on a quiet mesh, beside the last release.

Each version has a mesh of its own, in which every node serves, and the versions take turns. The
times are those that the caller and the handler see. Expected: O(1).
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from tests.bench.commands import REPOSITORY
from tests.bench.measure import Results, Row, cpu_s, percentile
from tests.released.release import LATEST, release_source

ROUNDS = 6
COUNTS = {"results": 8, "messages": 8, "single_tasks": 40}
_MEMBER = Path(__file__).with_name("latency_member.py")


class Mesh:
    def __init__(self, stack: ExitStack, source: Path, nodes: int, serving: dict) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        self.processes: list[subprocess.Popen] = []
        for number in range(nodes):
            plan = {
                "home": str(folder / f"n{number}"),
                "socket": str(folder / "heard"),
                "ticket": self.ask("ticket", 1)[0] if number else "",
                "serving": serving,
            }
            process = subprocess.Popen(
                [sys.executable, "-P", str(_MEMBER), json.dumps(plan)],
                env={**os.environ, "PYTHONPATH": str(source)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            self.processes.append(stack.enter_context(process))
            stack.callback(process.kill)
            process.stdout.readline()

    def ask(self, trial: str, count: int) -> list:
        print(json.dumps([trial, count]), file=self.processes[0].stdin, flush=True)
        return json.loads(self.processes[0].stdout.readline())

    def measure(self, trial: str) -> list[float]:
        """Return the trial's times, or for single tasks the CPU time of one."""
        before_s = sum(cpu_s(it.pid) for it in self.processes)
        times_s = self.ask(trial, COUNTS[trial])
        used_s = sum(cpu_s(it.pid) for it in self.processes) - before_s
        return [used_s / COUNTS[trial]] if trial == "single_tasks" else times_s


def _samples(nodes: int, trials: tuple[str, ...]) -> dict[tuple[str, str], list[float]]:
    samples = defaultdict(list)
    with ExitStack() as stack:
        meshes = {
            LATEST: Mesh(stack, release_source(LATEST), nodes, {}),
            "mesh": Mesh(stack, REPOSITORY, nodes, {"linger": "10s"}),
        }
        for number in range(ROUNDS + 1):
            for trial in trials:
                for name in sorted(meshes, reverse=bool(number % 2)):
                    measured = meshes[name].measure(trial)
                    # The first round imports the handlers.
                    samples[trial, name] += measured if number else []
    return samples


def run_benchmark() -> Results:
    samples = _samples(2, ("results", "messages")) | _samples(1, ("single_tasks",))
    figures = (
        ("a task's result, median", "results", "2 nodes", 0.5),
        ("a task's result, p90", "results", "2 nodes", 0.9),
        ("a message to its handler, median", "messages", "2 nodes", 0.5),
        ("a single task's CPU time", "single_tasks", "1 node", 0.5),
    )
    rows = (
        Row(what, name, size, 1e3 * percentile(samples[trial, name], part), "ms")
        for what, trial, size, part in figures
        for name in (LATEST, "mesh")
    )
    return Results(tuple(rows))
