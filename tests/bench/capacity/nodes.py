"""Real nodes and real workers, of this checkout or of a release, as child processes."""

from __future__ import annotations

import json
import os
import shlex
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesh.storage import Home
from tests import waiting
from tests.bench.capacity.workload import (
    AGENTS,
    DESIGN,
    KILOBYTE,
    LOCAL_AGENTS,
    LOG_BYTES,
    PYTHON_MODES,
    RESULT_BYTES,
    SERVE,
    TITLE_BYTES,
    text,
)
from tests.bench.measure import cpu_s
from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin
from tests.released.release import release_environment

CURRENT: Final = "current"
#: `mesh.node.holding.VARIABLE`. The last release imports this module too, and ignores the variable.
_ALWAYS_HOLD: Final = "MESH_ALWAYS_HOLD"
_WAIT_S_MAX: Final = 1_200
#: A process that uses less of a core than this is idle.
_IDLE_SHARE: Final = 0.05
#: Longer than a node without claims gathers logs and confirmations before it writes them.
_QUIET_S: Final = 7
#: A task's command. Its title starts with the seconds that it takes, and all output is unique.
_LOGGING: Final = f"""
seconds=${{MESH_TASK_TITLE%% *}}; [ "$seconds" = 0 ] || sleep "$seconds"
echo "$MESH_TASK_ID {text(LOG_BYTES)}" >&2
"""
_PLAIN: Final = f'{_LOGGING}echo "$MESH_TASK_ID {text(RESULT_BYTES - 27)}"\n'
#: Each result is another part of a long text, since equal ones would compress too well.
_WORDY: Final = f"""{_LOGGING}
start=$(( $(echo "$MESH_TASK_ID" | cksum | cut -d ' ' -f 1) % {60 * KILOBYTE} + 1 ))
echo "$MESH_TASK_ID $(echo '{text(61 * KILOBYTE)}' | cut -c "$start-$((start + {KILOBYTE - 28}))")"
"""
_EDIT: Final = f'echo "$MESH_TASK_ID {text(1_000)}" > "$MESH_TASK_ID.txt"'


class Mode(NamedTuple):
    """
    A kind of task.

    Attributes:
        options: Those of `mesh work`.
        script: Its command.
        description_bytes: The size of the description, or of the input.
        recorded_jobs: The tasks that run at once in the recording, which sets their length.
        recorded_tasks: The tasks of a round.
        local_jobs: The agents of the node under test.
        waiting_tasks: The ready tasks that each machine keeps in a backlog that all share.
    """

    options: tuple[str, ...] = ()
    script: str = ""
    description_bytes: int = 0
    recorded_jobs: int = 4
    recorded_tasks: int = 48
    local_jobs: int = LOCAL_AGENTS
    waiting_tasks: int = 0


# Its round has three minutes in which all jobs are busy.
_PYTHON: Final = Mode(
    description_bytes=KILOBYTE, recorded_jobs=AGENTS, recorded_tasks=400, local_jobs=AGENTS
)

MODES: Final = {
    "plain": Mode((), _PLAIN),
    "kilobyte": Mode((), _WORDY, KILOBYTE),
    "land": Mode(("--land", "main", "--check", "git rev-parse HEAD"), _EDIT + _PLAIN),
    SERVE: _PYTHON,
    DESIGN: _PYTHON._replace(waiting_tasks=20),
}


def environment(version: str) -> dict[str, str]:
    """Return variables under which Python imports *version*, and `tests` from this checkout."""
    found = {name: value for name, value in os.environ.items() if not name.startswith("MESH_")}
    release = {} if version == CURRENT else release_environment(version)
    paths = filter(None, (release.get("PYTHONPATH"), str(ROOT)))
    return found | ENVIRONMENT | release | {"PYTHONPATH": os.pathsep.join(paths)}


def wait_until(condition: Callable[[], object], what: str, pause_s: float = 0.2) -> None:
    """Wait as long as a large benchmark may need, at a steady pace."""
    waiting.wait_until(condition, what, within_s=_WAIT_S_MAX, pause_s=pause_s)


class Node:
    """A home, and the node that runs on it inside `running`."""

    pid: int
    started_s: float

    def __init__(
        self,
        home: Path,
        version: str = CURRENT,
        program: Sequence[str] = ("-m", "cli"),
        *,
        holds: bool = False,
    ) -> None:
        self.home, self.version, self._environment = home, version, environment(version)
        if holds:
            self._environment[_ALWAYS_HOLD] = "1"
        self._command = [sys.executable, *program, "--home", str(home)]
        self._asking = threading.Lock()

    def run(self, *words: str) -> Any:
        """Run a command, and return its JSON data."""
        command = [*self._command, "--json", *words]
        return json.loads(subprocess.check_output(command, env=self._environment))["data"]

    @contextmanager
    def spawn(self, *words: str, cwd: Path | None = None) -> Iterator[subprocess.Popen[bytes]]:
        """Run a command during the block. Its output goes to a file beside the home."""
        with self.home.with_suffix(".out").open("ab") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            command = [*self._command, *words]
            with subprocess.Popen(command, env=self._environment, cwd=cwd, **streams) as process:
                try:
                    yield process
                finally:
                    process.terminate()

    def check(self, process: subprocess.Popen[bytes]) -> None:
        """Raise an error with the output so far if a process of `spawn` has ended."""
        if process.poll() is not None:
            raise RuntimeError(self.home.with_suffix(".out").read_text()[-2_000:])

    @contextmanager
    def running(self, *words: str) -> Iterator[Node]:
        """Run `mesh up`, or the command *words*, and keep a connection for `ask`."""
        words = (*(words or ("up",)), "--foreground", *LOOPBACK_ONLY)
        with self.spawn(*words) as process, socket.socket(socket.AF_UNIX) as connection:

            def is_connected() -> bool:
                self.check(process)
                return connection.connect_ex(str(Home(self.home).find_socket())) == 0

            wait_until(is_connected, "the node to start", 0.02)
            with connection.makefile("rwb") as self._lines:
                self.pid, self.started_s = process.pid, time.monotonic()
                yield self

    def ask(self, operation: str, **arguments: Any) -> Any:
        """Call an operation, again and again while the node is too busy for it."""
        with self._asking:
            self._lines.write(
                json.dumps({"op": operation, "arguments": arguments}).encode() + b"\n"
            )
            self._lines.flush()
            response = json.loads(self._lines.readline())
        if response.get("error", {}).get("retryable"):
            time.sleep(1)
            return self.ask(operation, **arguments)
        if "error" in response:
            raise RuntimeError(f"{operation}: {response['error']}")
        return response["data"]

    def completed(self, **arguments: Any) -> int:
        """Return the number of completed tasks."""
        return self.ask("report", **arguments)["by_status"].get("completed", 0)

    def wait_until_idle(self) -> None:
        """Wait until the search index is up to date, and other background work has ended."""
        self.ask("search", text="nosuchword")

        def is_idle() -> bool:
            before_s = cpu_s(self.pid)
            time.sleep(1.5)
            return cpu_s(self.pid) - before_s < 1.5 * _IDLE_SHARE

        wait_until(is_idle, "the node to become idle", 0)


@contextmanager
def linked(
    folder: Path, count: int, version: str = CURRENT, *, holds: bool = False
) -> Iterator[list[Node]]:
    """Run a new mesh of *count* nodes. With *holds*, they write as in a large and busy one."""
    founder, *others = nodes = [
        Node(folder / f"node-{n}", version, holds=holds) for n in range(count)
    ]
    founder.run("init", "--name", "bench")
    with ExitStack() as stack:
        stack.enter_context(founder.running())
        for node in others:
            stack.enter_context(node.running("join", founder.run("invite")["tickets"][0]))
        yield nodes


def settle(nodes: Sequence[Node]) -> int:
    """Wait until the nodes have the same entries and have stopped writing. Return the number."""
    counts: list[set[int]] = []

    def is_settled() -> bool:
        counts.append({node.ask("status")["entries"] for node in nodes})
        return len(counts) > _QUIET_S and len(set().union(*counts[-_QUIET_S - 1 :])) == 1

    wait_until(is_settled, "the nodes to settle", 1)
    return counts[-1].pop()


class Project:
    """
    A project with its own repository, and the worker that runs its tasks.

    If the mode has a shared backlog, the worker serves the whole mesh. The tasks of a project that
    *is_recorded* are then below the root, which is the same item for all machines that replay them.
    Any other project's are more urgent, so that its worker leaves the replayed ones to the script.
    """

    def __init__(self, node: Node, folder: Path, mode: str, *, is_recorded: bool = False) -> None:
        folder.mkdir()
        self._node, self._mode, self._clone = node, mode, clone(make_origin(folder), "clone")
        is_shared = bool(MODES[mode].waiting_tasks)
        if is_shared and is_recorded:
            self.id = "/"
        else:
            self.id = node.ask("create", title=folder.name, kind="project")["id"]
        self._served = "/" if is_shared else self.id
        self._urgency = {"priority": "high"} if is_shared and not is_recorded else {}
        self.tasks: list[str] = []
        self._starts = folder / "starts"
        self._starts.touch()

    def started(self) -> int:
        """Return the number of commands that the worker has started."""
        self._node.check(self._worker)
        return self._starts.stat().st_size

    def add(self, seconds: float) -> None:
        """Create a task whose command takes this long."""
        title = f"{seconds:g} {text(TITLE_BYTES)}"[:TITLE_BYTES]
        size = MODES[self._mode].description_bytes
        if self._mode in PYTHON_MODES:
            more = {"under": self.id, "input": json.dumps({"seconds": seconds, "text": text(size)})}
            [created] = self._node.ask("values_create", tasks=[[title, more | self._urgency]])[
                "created"
            ]
        else:
            more = {"description": text(size)} if size else {}
            created = self._node.ask("create", title=title, under=self.id, answer="short", **more)
        self.tasks.append(created["id"])

    @contextmanager
    def worker(self, jobs: int) -> Iterator[subprocess.Popen[bytes]]:
        start = self._handler if self._mode in PYTHON_MODES else self._mesh_work
        with start(jobs) as self._worker:
            yield self._worker

    def _handler(self, jobs: int) -> AbstractContextManager[subprocess.Popen[bytes]]:
        program = Node(self._node.home, self._node.version, ("-m", "tests.bench.capacity.handler"))
        return program.spawn(self._mode, self._served, str(jobs), str(self._starts.parent))

    def _mesh_work(self, jobs: int) -> AbstractContextManager[subprocess.Popen[bytes]]:
        options, script, *_ = MODES[self._mode]
        script = f"echo >> {shlex.quote(str(self._starts))}\n{script}"
        words = ("work", "--under", self.id, "--jobs", str(jobs), *options)
        words += ("--no-keep-awake",)
        return self._node.spawn(*words, "--", "sh", "-c", script, cwd=self._clone)

    def wait_until_done(self) -> None:
        """Wait until the worker has completed every task, with few and cheap calls."""
        node = self._node

        def is_done() -> bool:
            node.check(self._worker)
            status = node.ask("show", node=self.tasks[-1])["status"]
            assert status != "failed", self.tasks[-1]
            return status == "completed" and node.completed(node=self.id) == len(self.tasks)

        wait_until(is_done, "the worker's tasks", 1)
