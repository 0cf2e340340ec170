"""
`python -m tests.bench.fleet_processes`: a fleet of real processes runs the README's batch.

All workers join at once, and have four jobs. From about twelve processes on, the batch saturates
two cores, which is the point: virtual time has no overload. The handlers count the calls.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import psutil

from tests.released.release import LATEST, release_source

_MEMBER = Path(__file__).with_name("fleet_member.py")
_REPOSITORY = _MEMBER.parents[2]
_WAIT_S_MAX = 600
#: A budget has stopped the batch once no call has begun for this long.
_STOPPED_S = 30
_JOBS = 4


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=24)
    parser.add_argument("--rows", type=int, default=600)
    parser.add_argument("--singles", type=int, default=0, help="tasks that then come one by one")
    parser.add_argument("--budget", type=int, default=0, help="a hard budget for this many calls")
    parser.add_argument("--port", type=int, default=7_399, help="the hub's, on 127.0.0.1")
    parser.add_argument("--lan", action="store_true", help="workers can dial each other")
    parser.add_argument("--relay", action="store_true", help="all meet through a `mesh relay`")
    parser.add_argument("--restart", action="store_true", help="kill a hub that runs no tasks")
    parser.add_argument("--own-core", action="store_true", help="the hub gets the CPU first")
    parser.add_argument("--released", type=int, default=0, help=f"the last N nodes run {LATEST}")
    parser.add_argument("--idle", type=float, default=15, help="seconds before the batch")
    return parser.parse_args()


class Processes:
    def __init__(self, arguments: argparse.Namespace, folder: Path) -> None:
        self.arguments = arguments
        self.folder = folder
        self.running: dict[int, subprocess.Popen] = {}
        self.relay_url = ""

    @contextmanager
    def relay(self) -> Iterator[None]:
        home = self.folder / "relay"
        command = [sys.executable, "-m", "cli", "--home", str(home), "relay"]
        command += ["--listen", f"127.0.0.1:{self.arguments.port}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                self.relay_url = process.stdout.readline().strip()
                yield
            finally:
                process.terminate()

    def start(self, number: int) -> None:
        arguments = self.arguments
        listen = [("127.0.0.1", 0)] if arguments.lan else []
        if number == 0 and not arguments.relay:
            listen = [("127.0.0.1", arguments.port)]
        plan = {
            "folder": str(self.folder),
            "name": f"n{number}",
            "listen": listen,
            "relay": self.relay_url,
            "serves": number > 0 or not arguments.restart,
            "singles": arguments.singles,
            "budget": arguments.budget,
            "rows": arguments.rows if number == int(arguments.restart) else 0,
        }
        is_released = number >= arguments.nodes - arguments.released
        environment = {
            **os.environ,
            "PYTHONPATH": str(release_source(LATEST) if is_released else _REPOSITORY),
            "MESH_TICKET": self.lines("ticket")[0] if number else "",
        }
        command = [sys.executable, "-P", str(_MEMBER), json.dumps(plan)]
        if number and arguments.own_core:
            command = ["nice", "-n", "19", *command]
        self.running[number] = subprocess.Popen(command, env=environment)

    def kill(self, number: int) -> None:
        process = self.running.pop(number)
        process.kill()
        process.wait()

    def lines(self, file: str) -> list[str]:
        path = self.folder / file
        return path.read_text().splitlines() if path.exists() else []

    def wait_for(self, file: str, count: int) -> None:
        deadline_s = time.monotonic() + _WAIT_S_MAX
        while len(self.lines(file)) < count:
            if ended := [n for n, process in self.running.items() if process.poll() is not None]:
                raise SystemExit(f"the processes {ended} have ended")
            if time.monotonic() > deadline_s:
                raise SystemExit(f"{file} has under {count} lines after {_WAIT_S_MAX} s")
            time.sleep(0.2)

    def cpu_s(self, *numbers: int) -> float:
        """Return the CPU time of those processes, or of all."""
        pids = (self.running[number].pid for number in numbers or self.running)
        return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)

    def closed_links(self) -> Counter[str]:
        """Count the reasons for which links have closed, at either end."""
        logs = (log.read_text() for log in self.folder.glob("*/node.log"))
        lines = (line for log in logs for line in log.splitlines() if '"link.closed"' in line)
        return Counter(json.loads(line)["reason"] for line in lines)


def _judge_budget(processes: Processes) -> None:
    arguments = processes.arguments
    processes.wait_for("calls", arguments.budget // 2)
    calls: list[str] = []
    while (latest := processes.lines("calls")) != calls:
        calls = latest
        time.sleep(_STOPPED_S)
    bound = arguments.budget + _JOBS * arguments.nodes
    print(f"{len(calls)} calls for {len(set(calls))} tasks; load {os.getloadavg()[0]:.0f}")
    print(f"the budget is {arguments.budget} calls, and with one more for each job {bound}")


def _measure(processes: Processes) -> None:
    arguments = processes.arguments
    processes.start(0)
    processes.wait_for("joined", 1)
    began_s = time.monotonic()
    for number in range(1, arguments.nodes):
        processes.start(number)
    processes.wait_for("joined", arguments.nodes)
    print(f"{arguments.nodes} nodes joined in {time.monotonic() - began_s:.0f} s")
    print(f"the slowest `join` took {max(map(float, processes.lines('joined'))):.0f} s", flush=True)
    time.sleep(arguments.idle / 2)
    closed_before = processes.closed_links()
    before_s = processes.cpu_s()
    time.sleep(arguments.idle / 2)
    idle_s = processes.cpu_s() - before_s
    print(f"idle: {200 * idle_s / arguments.idle / arguments.nodes:.1f} % of a core per node")
    print(f"links closed meanwhile: {dict(processes.closed_links() - closed_before)}")
    closed_before = processes.closed_links()
    before_s, hub_before_s = processes.cpu_s(), processes.cpu_s(0)
    (processes.folder / "go").touch()
    if arguments.restart:
        processes.wait_for("calls", arguments.rows // 3)
        processes.kill(0)
        processes.start(0)
    if 0 < arguments.budget < arguments.rows:
        _judge_budget(processes)
        return
    processes.wait_for("done", 1)
    cpu_ms = 1000 * (processes.cpu_s() - before_s) / arguments.rows / arguments.nodes
    calls = processes.lines("calls")
    took_s = float(processes.lines("done")[0])
    print(f"{len(calls)} calls for {len(set(calls))} tasks in {took_s:.0f} s")
    print(f"{cpu_ms:.1f} ms of CPU time per task and node; load {os.getloadavg()[0]:.0f}")
    if not arguments.restart:
        hub_ms = 1000 * (processes.cpu_s(0) - hub_before_s) / arguments.rows
        print(f"{hub_ms:.1f} ms per task on the first node, which also has the map")
    print(f"links closed during the batch: {dict(processes.closed_links() - closed_before)}")
    if arguments.singles:
        processes.wait_for("done", 2)
        calls = processes.lines("calls")[len(calls) :]
        took_s = float(processes.lines("done")[1]) - took_s
        print(f"{len(calls)} calls for {len(set(calls))} single tasks in {took_s:.0f} s")


def main() -> None:
    arguments = _arguments()
    with tempfile.TemporaryDirectory() as folder:
        processes = Processes(arguments, Path(folder))
        try:
            with processes.relay() if arguments.relay else nullcontext():
                _measure(processes)
        finally:
            for number in list(processes.running):
                processes.kill(number)


if __name__ == "__main__":
    main()
