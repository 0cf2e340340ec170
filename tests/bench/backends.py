"""
Agents that work through `mesh.connect`: on one SQLite file, on one node, and on three nodes.

Each agent takes the best task, works on it, and finishes it, again and again. What is timed is how
long it waits for its task. Agents are threads of a few processes, each with a connection of its
own; everything runs on one machine. Expected: a file is asked by one at a time, so its waits grow
with the agents; a node answers many at once, and three of them each hear of everything.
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
from tests.bench.measure import SEED, Answer, Curve, Row, percentile, rss_bytes

#: So many agents, and every how many seconds each takes a task. Many take one seldom, as agents do;
#: few take more, so that there is something to count.
AGENTS: Final = {1: 0.5, 10: 2.0, 100: 10.0, 1_000: 40.0}
SECONDS: Final = 20.0
TASKS: Final = 2_000
PROCESSES: Final = 4

Ask = Callable[[str, dict[str, Any]], Any]


@frozen
class Place:
    """Where agents work: what each process is told, and the nodes that run beside them."""

    doors: Sequence[str]
    nodes: Sequence[int] = ()

    def sent_bytes(self) -> int:
        """What the nodes have sent to one another."""
        if len(self.nodes) < 2:
            return 0
        told = subprocess.run(["ss", "-tniOHp"], capture_output=True, text=True, check=True).stdout
        own = [line for line in told.splitlines() if any(f"pid={n}," in line for n in self.nodes)]
        return sum(int(found[1]) for line in own if (found := re.search(r"bytes_sent:(\d+)", line)))


def _titles() -> Iterator[tuple[str, int]]:
    return ((f"task {number}", number % 5) for number in range(TASKS))


@contextmanager
def on_a_file(folder: Path) -> Iterator[Place]:
    """One SQLite file."""
    from mesh.api.sdk.sqlite.schema import TaskFile
    from mesh.api.sdk.sqlite.views import Desk
    from mesh.api.sdk.sqlite.worknodes import create
    from mesh.operations.arguments import check
    from mesh.operations.specs import OPERATIONS

    path = folder / "tasks.db"
    file = TaskFile(path)
    with file.writing() as database:
        for title, priority in _titles():
            wanted = {"title": title, "priority": str(priority)}
            given = check(OPERATIONS["create"].arguments, wanted)
            create(Desk.of(database, given, "bench"), given)
    file.close()
    yield Place([f"sqlite:{path}"])


@contextmanager
def on_nodes(folder: Path, count: int) -> Iterator[Place]:
    """So many nodes of one mesh, each of which has its part of the agents."""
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
            words = [sys.executable, "-m", "cli", "--home", str(homes[0]), "invite"]
            ticket.write_text(subprocess.check_output(words, text=True, cwd=REPOSITORY))
            run_python(home, ("-m", "cli", "join", "--ticket-file", str(ticket), *up))
        pids = [int((home / "node.lock").read_text()) for home in homes]
        yield Place([str(home) for home in homes], pids)
    finally:
        for home in homes:
            if (home / "run").exists():
                run_python(home, ("-m", "cli", "down"))


# -- a process of agents ------------------------------------------------------------------------


def _door(place: str, session: str) -> Ask:
    """What one agent asks by; the same as `mesh.connect` does, without an event loop."""
    if place.startswith("sqlite:"):
        from mesh.api.sdk.sqlite.schema import TaskFile
        from mesh.api.sdk.sqlite.session import HANDLERS
        from mesh.api.sdk.sqlite.views import Desk
        from mesh.operations.arguments import check
        from mesh.operations.specs import OPERATIONS

        file = TaskFile(Path(place.removeprefix("sqlite:")))

        def ask_file(name: str, arguments: dict[str, Any]) -> Any:
            given = check(OPERATIONS[name].arguments, {"session": session, **arguments})
            with file.writing() as database:
                return HANDLERS[name](Desk.of(database, given, "bench"), given)

        return ask_file
    from cli.client import socket as client
    from mesh.storage.home import Home

    path = Home(Path(place)).find_socket()
    assert path is not None, "its node runs"

    def ask_node(name: str, arguments: dict[str, Any]) -> Any:
        given = {"session": session, **arguments}
        return client.call(path, name, given, timeout_s=120, warn=print)

    return ask_node


def drive(place: str, first: int, agents: int, pace_s: float) -> None:
    """Let agents work; print how long each waited for its tasks, and how many were another's."""
    taken: list[float] = []
    lost: list[str] = []
    doors = [_door(place, f"agent {first + number}") for number in range(agents)]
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

    threads = [threading.Thread(target=work, args=args) for args in zip(doors, starts, strict=True)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(json.dumps([taken, len(lost)]))


def _measure(place: Place, agents: int, pace_s: float) -> tuple[list[float], int]:
    count = min(agents, PROCESSES)
    words = [sys.executable, "-m", "tests.bench.backends"]
    running = []
    for number in range(count):
        share = agents // count + (number < agents % count)
        door = place.doors[number % len(place.doors)]
        given = [door, str(number * agents), str(share), str(pace_s)]
        running.append(
            subprocess.Popen([*words, *given], stdout=subprocess.PIPE, cwd=REPOSITORY, text=True)
        )
    told = [process.communicate()[0] for process in running]
    assert not any(process.returncode for process in running), "an agent has failed"
    found = [json.loads(text) for text in told]
    return [seconds for taken, _ in found for seconds in taken], sum(lost for _, lost in found)


def answer() -> Answer:
    """How long agents wait for a task, and what the rest costs."""
    places = {
        "one SQLite file": on_a_file,
        "one node": lambda folder: on_nodes(folder, 1),
        "three nodes": lambda folder: on_nodes(folder, 3),
    }
    rows = []
    points: dict[tuple[str, str], list[tuple[int, float]]] = {}
    for agents, pace_s in AGENTS.items():
        # One place right after the other: what else the machine does changes with the hour.
        for name, place_at in places.items():
            with ExitStack() as stack:
                folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-"))
                place = stack.enter_context(place_at(Path(folder)))
                sent = place.sent_bytes()
                taken, lost = _measure(place, agents, pace_s)
                sent, memory = place.sent_bytes() - sent, sum(map(rss_bytes, place.nodes))
            size = f"{agents:,} agents, {agents / pace_s:g} tasks a second"
            for part in ("p50", "p99"):
                wait_s = percentile(taken, int(part[1:]) / 100)
                points.setdefault((name, part), []).append((agents, wait_s))
                rows.append(Row(f"wait for a task, {part}", name, size, wait_s * 1e3, "ms"))
            rows += [
                Row("taken by two", name, size, lost, "tasks"),
                Row("memory beside the agents", name, size, memory / 2**20, "MiB"),
                Row("sent, of a task", name, size, sent / len(taken), "B"),
            ]
            print(*rows[-5:], os.getloadavg(), sep="\n", file=sys.stderr, flush=True)
    curves = (Curve(name, tuple(found), part) for (name, part), found in points.items())
    return Answer(tuple(rows), tuple(curves))


if __name__ == "__main__":
    drive(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]))
