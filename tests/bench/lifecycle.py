"""
The CPU time of one task (create, claim, one progress report, done), beside plain SQLite.

Fifty agents work in step on one of two linked nodes, so that they share commits equally on an idle
and on a busy machine. The figures are the CPU clocks of the two nodes, without the callers. SQLite
runs the same four steps as four transactions, between the rounds. Expected: O(1).
"""

from __future__ import annotations

import json
import socket
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from mesh.storage import Home
from tests.bench.capacity.sqlite_file import TaskTable
from tests.bench.capacity.workload import RESULT_BYTES, TITLE_BYTES, session, text
from tests.bench.measure import Results, Row, cpu_s, timed
from tests.cli.machine import LOOPBACK_ONLY, Machine

AGENTS: Final = 50
ROUNDS: Final = 30
#: SQLite's tasks per round.
_BASELINE_TASKS: Final = 10
#: Nodes update their indexes once a second, which is part of the cost.
_SETTLE_S: Final = 1.5


class _Agents:
    """Agents that each send one request, and then each read the response."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self._files = []
        for _ in range(AGENTS):
            connection = stack.enter_context(socket.socket(socket.AF_UNIX))
            connection.connect(str(Home(home).find_socket()))
            self._files.append(stack.enter_context(connection.makefile("rwb")))

    def ask(self, operation: str, arguments: Sequence[dict[str, Any]]) -> list[Any]:
        for agent, (file, own) in enumerate(zip(self._files, arguments, strict=True)):
            common = {"session": session(agent), "answer": "short"}
            file.write(json.dumps({"op": operation, "arguments": common | own}).encode() + b"\n")
            file.flush()
        return [json.loads(file.readline())["data"] for file in self._files]

    def work(self) -> None:
        self.ask("create", [{"title": text(TITLE_BYTES)} for _ in range(AGENTS)])
        tasks = [{"node": task["id"]} for task in self.ask("ready", [{"claim": True}] * AGENTS)]
        self.ask("progress", [task | {"percent": 50} for task in tasks])
        done = self.ask("done", [task | {"result": text(RESULT_BYTES)} for task in tasks])
        assert all(task["status"] == "completed" for task in done)


def _baseline_s(table: TaskTable) -> float:
    """Return SQLite's CPU time per task."""
    texts = [(text(TITLE_BYTES), text(RESULT_BYTES)) for _ in range(_BASELINE_TASKS)]

    def work() -> None:
        for title, result in texts:
            table.create(title)
            task = table.claim(0)
            table.progress(task, 50)
            table.done(task, result)

    return timed(work).cpu_s / _BASELINE_TASKS


def _cpu_s(machines: Sequence[Machine]) -> list[float]:
    machines[0].ok("sync", "--wait")
    time.sleep(_SETTLE_S)
    return [cpu_s(machine.pid) for machine in machines]


def measure(rounds: int = ROUNDS) -> tuple[float, float, float]:
    """Return the CPU seconds per task of the origin, the replica and SQLite."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        origin, replica = machines = Machine(folder / "origin"), Machine(folder / "replica")
        stack.callback(origin.end)
        stack.callback(replica.end)
        origin.ok("init", "--name", "bench")
        origin.ok("up", *LOOPBACK_ONLY)
        replica.ok("join", origin.ok("invite")["ticket"], *LOOPBACK_ONLY)
        agents = _Agents(origin.home, stack)
        table = stack.enter_context(closing(TaskTable(folder / "tasks.db")))
        # The first round registers the agents and imports the handlers.
        agents.work()
        before, baseline_s = _cpu_s(machines), 0.0
        for _ in range(rounds):
            agents.work()
            baseline_s += _baseline_s(table)
        origin_s, replica_s = (
            (end - start) / (rounds * AGENTS)
            for start, end in zip(before, _cpu_s(machines), strict=True)
        )
        return origin_s, replica_s, baseline_s / rounds


def run_benchmark() -> Results:
    names, size = ("origin", "replica", "SQLite"), f"{ROUNDS * AGENTS:,} tasks"
    figures = zip(names, measure(), strict=True)
    return Results(tuple(Row("CPU per task", name, size, s * 1e3, "ms") for name, s in figures))
