"""
The main job on one machine: workers of three nodes share one backlog, and one node is killed.

    python -m cli.demo [--data FILE]

Three real node processes with three homes in a temporary folder, connected over loopback, and four
workers on each. Every line printed is something that was just done or measured. Exit 1 if a task is
left, or the nodes that live do not end with equal state.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from cli.client import socket as client
from mesh.storage.home import Home

#: Workers of each node.
JOBS: Final = 4
#: Nothing here takes a tenth of this on an idle machine.
PATIENCE_S: Final = 45.0
_POLL_S: Final = 0.5
#: Nodes say each second that they are alive, so that a takeover can be watched. Default: 15 s.
_APART: Final = ("--listen", "127.0.0.1:0", "--no-mdns", "--beat", "1")
#: What stands in for an agent: it thinks for a second or two, and says what came of it.
_WORK: Final = (
    "import os, random, time; time.sleep(random.uniform(0.5, 2)); "
    "print('what came of', os.environ['MESH_TASK_TITLE'])"
)
#: The share of the backlog after which one node is killed.
_KILL_AFTER: Final = 0.3


class DemoFailed(Exception):
    """What was promised did not happen."""


class Machine:
    """One node: a home of its own, a process of its own, the `mesh` command on it."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.home = folder / name
        self.pid: int | None = None
        self.workers: subprocess.Popen[bytes] | None = None

    def _command(self, *arguments: str) -> list[str]:
        shown = [word if len(word) < 50 else f"{word[:12]}…" for word in arguments]
        print(f"  {self.name}$ mesh {' '.join(shown)}", flush=True)
        return [sys.executable, "-m", "cli", "--home", str(self.home), "--json", *arguments]

    def mesh(self, *arguments: str) -> Any:
        """Run a command as one types it; its data."""
        run = subprocess.run(  # noqa: S603 - our own interpreter, a fixed list
            self._command(*arguments),
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        with suppress(OSError, ValueError):
            self.pid = int((self.home / "node.lock").read_text())
        try:
            return json.loads(run.stdout)["data"]
        except (ValueError, KeyError):
            raise DemoFailed(f"{self.name}: mesh {arguments[0]}: {run.stderr.strip()}") from None

    def call(self, operation: str, **given: Any) -> Any:
        """The same operation, without a process for each: straight to the node's socket."""
        path = Home(self.home).find_socket()
        if path is None:
            raise DemoFailed(f"{self.name} is not running")
        return client.call(path, operation, given, warn=print)

    def begin_work(self) -> None:
        """Start its workers."""
        words = ("work", "--jobs", str(JOBS), "--", sys.executable, "-c", _WORK)
        self.workers = subprocess.Popen(  # noqa: S603 - as above
            self._command(*words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )

    def kill(self) -> None:
        """Pull the plug: the node and its workers are gone without a word."""
        if self.workers is not None:
            self.workers.kill()
            self.workers.wait()
        if self.pid is not None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
        self.workers = self.pid = None

    def end(self) -> None:
        """Stop the workers and the node: gently, and by their numbers if that does not help."""
        if self.workers is not None:
            self.workers.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                self.workers.wait(5)
        if self.pid is not None:
            with suppress(Exception):
                self.call("down")
            until_s = time.monotonic() + 5.0
            while time.monotonic() < until_s and not self._is_stopped():
                time.sleep(0.1)
        self.kill()

    def _is_stopped(self) -> bool:
        try:
            Home(self.home).lock().release()
        except Exception:  # noqa: BLE001 - it still runs
            return False
        self.pid = None
        return True


def main(arguments: Sequence[str] | None = None) -> int:
    """Tell the story; 0 if it ends well."""
    parser = argparse.ArgumentParser(prog="python -m cli.demo", description="See `make demo`.")
    parser.add_argument(
        "--data", type=Path, help="a tracker export (JSON lines) of your own, or a folder of them"
    )
    given = parser.parse_args(arguments)
    began_s = time.monotonic()
    with ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="mesh-demo-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        # Ended before the folder goes; an interrupt comes through here as well.
        machines = [Machine(name, folder) for name in ("anna", "ben", "cleo")]
        for machine in machines:
            stack.callback(machine.end)
        try:
            _tell(machines, given.data, folder)
        except (DemoFailed, client.NotRunning, OSError, subprocess.TimeoutExpired) as error:
            print(f"\nFAILED: {error}", file=sys.stderr)
            return 1
    print(f"\nDone in {time.monotonic() - began_s:.0f} s; processes and files are gone.")
    return 0


def _tell(machines: list[Machine], data: Path | None, folder: Path) -> None:
    anna, ben, cleo = machines
    _heading("1. Three nodes on this machine: one makes a mesh, two join by ticket.")
    anna.mesh("init", "--name", "demo", "--node-name", anna.name)
    anna.mesh("up", *_APART)
    for machine in (ben, cleo):
        ticket = anna.mesh("invite")["ticket"]
        found = machine.mesh("join", ticket, "--name", machine.name, *_APART)
        print(f"     in sync, state {found['state_hash'][:16]}")
    _heading("2. A tracker is imported on one node; all three have it.")
    for issues in _exports(data, folder):
        report = anna.mesh("import", "beads", str(issues.resolve()))
        print(f"     {report['created']} created, {len(report['skipped'])} skipped")
    _until_equal(machines)
    _heading(f"3. {JOBS} workers on each take tasks as these become ready.")
    todo = _open_tasks(anna)
    for machine in machines:
        machine.begin_work()
    killed_s = _watch(anna, cleo, todo)
    _heading("5. Every task done, and how often?")
    _until_equal([anna, ben])
    _check(anna, todo, killed_s)


def _exports(data: Path | None, folder: Path) -> list[Path]:
    """The files to import: the user's own, or one that is made here."""
    if data is None:
        return [_sample(folder)]
    found = sorted(data.glob("*.jsonl")) if data.is_dir() else [data]
    if not found or not found[0].is_file():
        raise DemoFailed(f"{data}: no tracker export (JSON lines) is there")
    return found


def _sample(folder: Path) -> Path:
    from mesh.features.imports.sample import sample_tracker  # noqa: PLC0415 - only without --data

    path = folder / "sample.jsonl"
    path.write_bytes(sample_tracker(issues=120))
    return path


def _open_tasks(machine: Machine) -> list[str]:
    """The backlog: tasks that are neither done nor called off."""
    return [
        item["id"]
        for item in machine.call("list", kind="task")
        if item["status"] not in {"completed", "cancelled"}
    ]


def _watch(machine: Machine, victim: Machine, todo: list[str]) -> float:
    """Show how far the backlog is, and kill *victim* on the way; when that was."""
    killed_s, until_s = 0.0, time.monotonic() + PATIENCE_S + len(todo)
    for left in _backlogs(machine, until_s):
        done = len(todo) - sum(left.values())
        print(f"     {done:>3} of {len(todo)} done, {left['claimed']:>2} in work", flush=True)
        if not killed_s and done >= _KILL_AFTER * len(todo):
            _heading(f"4. {victim.name}'s machine loses its power, with {JOBS} tasks in work.")
            victim.kill()
            killed_s = time.time()
    return killed_s


def _backlogs(machine: Machine, until_s: float) -> Iterator[dict[str, int]]:
    """What is left to do, each time that it has changed, until nothing can go on."""
    before: dict[str, int] = {}
    while True:
        left: dict[str, int] = machine.call("backlog")
        if left != before:
            yield left
        before = left
        if not (left["ready"] or left["claimed"] or left["later"]):
            return
        if time.monotonic() > until_s:
            raise DemoFailed(f"the backlog does not end: {left}")
        time.sleep(_POLL_S)


def _until_equal(machines: list[Machine]) -> None:
    """Wait until all hold the same."""

    def are_equal() -> bool:
        return len({machine.call("status")["state_hash"] for machine in machines}) == 1

    _wait(are_equal, "the nodes were not equal in time")
    print(f"     {', '.join(machine.name for machine in machines)} hold the same")


def _wait(is_over: Callable[[], bool], otherwise: str) -> None:
    until_s = time.monotonic() + PATIENCE_S
    while not is_over():
        if time.monotonic() > until_s:
            raise DemoFailed(otherwise)
        time.sleep(0.1)


def _check(machine: Machine, todo: list[str], killed_s: float) -> None:
    """The table at the end."""
    shown = [machine.call("show", node=node) for node in todo]
    done = [task for task in shown if task["status"] == "completed"]
    by: dict[str, int] = {}
    for task in done:
        worker = task["result"]["by"].rpartition(" at ")[2]
        by[worker] = by.get(worker, 0) + 1
    rows = {
        "tasks": len(todo),
        "done": len(done),
        "taken over from the dead machine": sum(t["result"]["attempt"] > 1 for t in done),
        "done twice": sum(len(task["alternates"]) for task in shown),
        **{f"done by {name}": count for name, count in sorted(by.items())},
    }
    for name, count in rows.items():
        print(f"     {name:<34} {count:>4}")
    if len(done) != len(todo):
        left = [task for task in shown if task["status"] != "completed"]
        for task in left[:5]:
            print(f"     left: {task['short']}  {task['title'][:40]}  {task['why']}")
        raise DemoFailed(f"{len(left)} tasks are left")
    if not killed_s:
        raise DemoFailed("the backlog was done before anything could be killed")


def _heading(text: str) -> None:
    print(f"\n{text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
