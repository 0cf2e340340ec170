"""
The wait for a task through `mesh.connect`: on one SQLite file, one node and three nodes.

Each agent repeatedly claims the best task, works on it and finishes it. Agents are threads in a few
processes on one machine, each with its own connection. Expected: a file serves one agent at a time,
so its waits grow with the number of agents; a node serves many at once, but every node applies
every write.
"""

from __future__ import annotations

import json
import os
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

from attrs import frozen

from mesh.core.errors import MeshError
from tests.bench.commands import REPOSITORY, run_python
from tests.bench.measure import SEED, Curve, Results, Row, percentile, rss_bytes

#: The number of agents, and the seconds between each agent's claims. Small groups claim more often,
#: to get enough samples.
AGENTS: Final = {1: 0.5, 10: 2.0, 100: 10.0, 1_000: 40.0}
SECONDS: Final = 20.0
TASKS: Final = 2_000
PROCESSES: Final = 4

Ask = Callable[[str, dict[str, Any]], Any]


@frozen
class Backend:
    """A backend: the targets that agents connect to, and the process ids of its nodes."""

    targets: Sequence[str]
    nodes: Sequence[int] = ()

    def sent_bytes(self) -> int:
        """Return the bytes that the nodes have sent to each other."""
        if len(self.nodes) < 2:
            return 0
        output = subprocess.run(
            ["ss", "-tniOHp"], capture_output=True, text=True, check=True
        ).stdout
        own = [line for line in output.splitlines() if any(f"pid={n}," in line for n in self.nodes)]
        return sum(int(found[1]) for line in own if (found := re.search(r"bytes_sent:(\d+)", line)))


def _titles() -> Iterator[tuple[str, int]]:
    return ((f"task {number}", number % 5) for number in range(TASKS))


@contextmanager
def on_a_file(folder: Path) -> Iterator[Backend]:
    """Create a SQLite task file."""
    from mesh.api.sdk.sqlite.schema import TaskFile
    from mesh.api.sdk.sqlite.views import Transaction
    from mesh.api.sdk.sqlite.worknodes import create
    from mesh.operations.arguments import check
    from mesh.operations.specs import OPERATIONS

    path = folder / "tasks.db"
    file = TaskFile(path)
    with file.writing() as database:
        for title, priority in _titles():
            wanted = {"title": title, "priority": str(priority)}
            args = check(OPERATIONS["create"].arguments, wanted)
            create(Transaction.of(database, args, "bench"), args)
    file.close()
    yield Backend([f"sqlite:{path}"])


@contextmanager
def on_nodes(folder: Path, count: int) -> Iterator[Backend]:
    """Start *count* linked nodes, among which the agents are divided."""
    homes = [folder / f"home {number}" for number in range(count)]
    up = ("--listen", "127.0.0.1:0", "--no-mdns")
    tracker, ticket = folder / "tasks.jsonl", folder / "ticket"
    rows = ({"id": f"t-{t}", "title": t, "priority": priority} for t, priority in _titles())
    tracker.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    run_python(homes[0], ("-m", "cli", "init", "--name", "bench"))
    run_python(homes[0], ("-m", "cli", "import", "beads", str(tracker)))
    run_python(homes[0], ("-m", "cli", "up", *up))
    try:
        for home in homes[1:]:
            command = [sys.executable, "-m", "cli", "--home", str(homes[0]), "invite"]
            ticket.write_text(subprocess.check_output(command, text=True, cwd=REPOSITORY))
            run_python(home, ("-m", "cli", "join", "--ticket-file", str(ticket), *up))
        pids = [int((home / "node.lock").read_text()) for home in homes]
        yield Backend([str(home) for home in homes], pids)
    finally:
        for home in homes:
            if (home / "run").exists():
                run_python(home, ("-m", "cli", "down"))


# -- a process of agents ------------------------------------------------------------------------


def _client(backend: str, session: str) -> Ask:
    """Return one agent's client, which calls what `mesh.connect` does, without an event loop."""
    if backend.startswith("sqlite:"):
        from mesh.api.sdk.sqlite.schema import TaskFile
        from mesh.api.sdk.sqlite.session import HANDLERS
        from mesh.api.sdk.sqlite.views import Transaction
        from mesh.operations.arguments import check
        from mesh.operations.specs import OPERATIONS

        file = TaskFile(Path(backend.removeprefix("sqlite:")))

        def ask_file(name: str, arguments: dict[str, Any]) -> Any:
            args = check(OPERATIONS[name].arguments, {"session": session, **arguments})
            with file.writing() as database:
                return HANDLERS[name](Transaction.of(database, args, "bench"), args)

        return ask_file
    from mesh.api.socket import client
    from mesh.storage.home import Home

    path = Home(Path(backend)).find_socket()
    assert path is not None, "its node runs"

    def ask_node(name: str, arguments: dict[str, Any]) -> Any:
        args = {"session": session, **arguments}
        return client.call(path, name, args, timeout_s=120, warn=print)

    return ask_node


def drive(backend: str, first: int, agents: int, pace_s: float) -> None:
    """Run agents. Print their waits, and the number of claims lost to other agents."""
    taken: list[float] = []
    lost: list[str] = []
    clients = [_client(backend, f"agent {first + number}") for number in range(agents)]
    starts = [random.Random(SEED + first + n).uniform(0, pace_s) for n in range(agents)]
    end_s = time.monotonic() + SECONDS

    def work(ask: Ask, start_s: float) -> None:
        time.sleep(start_s)
        while time.monotonic() < end_s:
            began = time.perf_counter()
            task = ask("ready", {"claim": True})
            taken.append(time.perf_counter() - began)
            assert task is not None, "there are tasks for all"
            time.sleep(pace_s / 2)
            try:
                ask("done", {"node": task["id"], "result": "fine"})
            except MeshError as error:
                lost.append(error.message)
            time.sleep(max(0.0, pace_s / 2 - taken[-1]))

    threads = [
        threading.Thread(target=work, args=args) for args in zip(clients, starts, strict=True)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(json.dumps([taken, len(lost)]))


def _measure(backend: Backend, agents: int, pace_s: float) -> tuple[list[float], int]:
    count = min(agents, PROCESSES)
    command = [sys.executable, "-m", "tests.bench.backends"]
    running = []
    for number in range(count):
        share = agents // count + (number < agents % count)
        target = backend.targets[number % len(backend.targets)]
        args = [target, str(number * agents), str(share), str(pace_s)]
        running.append(
            subprocess.Popen([*command, *args], stdout=subprocess.PIPE, cwd=REPOSITORY, text=True)
        )
    output = [process.communicate()[0] for process in running]
    assert not any(process.returncode for process in running), "an agent has failed"
    found = [json.loads(text) for text in output]
    return [seconds for taken, _ in found for seconds in taken], sum(lost for _, lost in found)


def run_benchmark() -> Results:
    """Measure the waits, memory and traffic of each backend."""
    backends = {
        "one SQLite file": on_a_file,
        "one node": lambda folder: on_nodes(folder, 1),
        "three nodes": lambda folder: on_nodes(folder, 3),
    }
    rows = []
    points: dict[tuple[str, str], list[tuple[int, float]]] = {}
    for agents, pace_s in AGENTS.items():
        # Measure the backends back to back, because the machine's load changes over time.
        for name, open_backend in backends.items():
            with ExitStack() as stack:
                folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-"))
                backend = stack.enter_context(open_backend(Path(folder)))
                sent = backend.sent_bytes()
                taken, lost = _measure(backend, agents, pace_s)
                sent, memory = backend.sent_bytes() - sent, sum(map(rss_bytes, backend.nodes))
            size = f"{agents:,} agents, {agents / pace_s:g} tasks a second"
            for part in ("p50", "p99"):
                wait_s = percentile(taken, int(part[1:]) / 100)
                points.setdefault((name, part), []).append((agents, wait_s))
                rows.append(Row(f"wait for a task, {part}", name, size, wait_s * 1e3, "ms"))
            rows += [
                Row("claimed twice", name, size, lost, "tasks"),
                Row("memory of the nodes", name, size, memory / 2**20, "MiB"),
                Row("traffic per task", name, size, sent / len(taken), "B"),
            ]
            print(*rows[-5:], os.getloadavg(), sep="\n", file=sys.stderr, flush=True)
    curves = (Curve(name, tuple(found), part) for (name, part), found in points.items())
    return Results(tuple(rows), tuple(curves))


if __name__ == "__main__":
    drive(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]))
