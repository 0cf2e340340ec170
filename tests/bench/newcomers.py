"""
What a long history costs a new member: CPU until its first claim, and ten runners at once.

The mesh has finished its tasks at a steady rate over 90 days (`tests.bench.aged.worked`). CPU is
that of the process that runs the node, without the subprocess that later verifies the log. The
longest pause is the slowest answer to a trivial call while the founder adds up a budget over all
time after a redaction.

    python -m tests.bench.newcomers [FOLDER [TASKS [first|fleet|redaction…]]]

Building the home takes a minute. It is kept in FOLDER, if one is named, and reused.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from mesh.core.errors import Unavailable
from mesh.replica.state.entry_store import META_UNVERIFIED
from mesh.storage import SqliteStore
from tests.bench.aged import worked
from tests.bench.capacity.nodes import CURRENT, LOOPBACK_ONLY, Node, environment
from tests.bench.measure import Results, Row, cpu_s, table

RUNNERS: Final = 10
#: The fleet's tasks, of a second each.
TASKS: Final = 100
RUNS: Final = 3
_JOIN: Final = """
import sys, time, mesh
ticket, home, runs = sys.argv[1:]
with mesh.join(ticket, home=home, listen=[("127.0.0.1", 0)], mdns=False) as session:
    for task in session.work(until_empty=True):
        with task:
            if not runs:
                print(time.process_time())
                break
            with open(runs, "a") as file:
                print(task.id, home, time.time(), file=file)
            time.sleep(1)
"""
#: What was measured, its value, unit and target.
Figures = Iterator[tuple[str, float, str, str]]


def _in_python(ticket: str, home: Path, runs: str = "") -> bytes:
    command = [sys.executable, "-c", _JOIN, ticket, str(home), runs]
    return subprocess.check_output(command, env=environment(CURRENT))


@contextmanager
def _joined(ticket: str, home: Path) -> Iterator[Node]:
    node = Node(home)
    try:
        node.run("join", ticket, *LOOPBACK_ONLY)
        yield node
    finally:
        node.run("down")


def _command_cpu_s(ticket: str, home: Path) -> float:
    with _joined(ticket, home) as node:
        assert node.run("ready", "--claim", "--session", "agent")
        return cpu_s(int((home / "node.lock").read_text()))


def _python_cpu_s(ticket: str, home: Path) -> float:
    return float(_in_python(ticket, home))


def _set_daily_budget(founder: Node) -> None:
    founder.ask("budget_set", node="/Jobs", runs=100_000, per="day", hard=True)


def first(founder: Node, ticket: str, folder: Path) -> Figures:
    plain_s = 0.0
    for budget in ("", " with a daily budget"):
        if budget:
            _set_daily_budget(founder)
        for way, measure in (("`mesh join`", _command_cpu_s), ("`mesh.join`", _python_cpu_s)):
            homes = (Path(tempfile.mkdtemp(dir=folder)) / "home" for _ in range(RUNS))
            least_s = min(measure(ticket, home) for home in homes)
            plain_s = plain_s or least_s
            yield f"CPU until the first claim, {way}{budget}", least_s, "s", ""
            yield "… ÷ plain `mesh join`", least_s / plain_s, "×", "≤ 1.5"


def fleet(founder: Node, ticket: str, folder: Path) -> Figures:
    """Any runner that times out or fails raises an error."""
    _set_daily_budget(founder)
    runs, began_s = folder / "runs", time.time()

    def run(number: int) -> None:
        home = folder / f"runner-{number}"
        if number % 2:
            _in_python(ticket, home, str(runs))
            return
        script = f'echo "$MESH_TASK_ID {home} $(date +%s)" >> {runs}; sleep 1'
        with (
            _joined(ticket, home) as node,
            node.spawn("work", "--until-empty", "--", "sh", "-c", script, cwd=folder) as worker,
        ):
            assert worker.wait() == 0, home.with_suffix(".out").read_text()

    with ThreadPoolExecutor(RUNNERS) as pool:
        list(pool.map(run, range(RUNNERS)))
    lines = [line.split() for line in runs.read_text().splitlines()]
    first_s = {home: float(at_s) - began_s for _, home, at_s in reversed(lines)}
    tasks = [founder.ask("show", node=task) for task in {task for task, *_ in lines}]
    homes = [folder / f"runner-{number}" for number in range(RUNNERS)]
    yield "runners that started from the state", sum(map(_has_borrowed, homes)), "", "all"
    yield "runners that ran a task", len(first_s), "", "all"
    yield "until the last one's first task", max(first_s.values()), "s", ""
    yield "completed tasks", sum(it["status"] == "completed" for it in tasks), "", str(TASKS)
    yield "repeated runs", len(lines) - len(tasks), "", "0"


def _has_borrowed(home: Path) -> bool:
    with SqliteStore(home / "mesh.db") as store:
        is_unverified = bool(store.meta(META_UNVERIFIED))
    return is_unverified or "loan.checked" in (home / "node.log").read_text()


def redaction(founder: Node, _ticket: str, _folder: Path) -> Figures:
    secret, pauses_s = "zq7xkj9wv3secret", []
    founder.ask("budget_set", node="/Jobs", runs=10_000_000, per="total", hard=True)
    founder.ask("redact", node=founder.ask("create", title=secret)["id"], secret=secret)
    with ThreadPoolExecutor(1) as pool:
        began_s, shown = time.monotonic(), pool.submit(_budget_when_known, founder)
        while not shown.done():
            asked_s = time.monotonic()
            founder.ask("heartbeats")
            pauses_s.append(time.monotonic() - asked_s)
            time.sleep(0.05)
    yield "runs added up after a redaction", shown.result(), "", "all"
    yield "… which took", time.monotonic() - began_s, "s", ""
    yield "… with a longest pause of", max(pauses_s), "s", ""


def _budget_when_known(founder: Node) -> int:
    while True:
        try:
            return founder.run("budget", "show")[0]["used"]["runs"]
        except subprocess.CalledProcessError as error:
            if error.returncode != Unavailable.exit_code:
                raise


PARTS: Final = {"first": first, "fleet": fleet, "redaction": redaction}


def _aged_home(folder: Path, tasks: int) -> Path:
    home = folder / f"worked-{tasks}"
    if not home.exists():
        worked(home, tasks)
    if not (home / "index.db").exists():
        Node(home).run("search", "nosuchword")
    return home


def run_benchmark(kept: str = "", tasks: str = "20000", *parts: str) -> Results:
    rows: list[Row] = []
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        aged = _aged_home(Path(kept or scratch), int(tasks))
        for part in parts or PARTS:
            folder = Path(scratch) / part
            with Node(shutil.copytree(aged, folder / "founder")).running() as founder:
                for number in range(TASKS):
                    founder.ask("create", title=f"New {number}", under="/Jobs")
                invited = founder.ask("invite", reusable=True, ephemeral=True, role="worker")
                for what, *figure in PARTS[part](founder, invited["ticket"], folder):
                    rows.append(Row(what, CURRENT, f"{int(tasks):,} tasks", *figure))
    return Results(tuple(rows))


if __name__ == "__main__":
    print(table(run_benchmark(*sys.argv[1:]).rows))
