"""The `mesh` command as a user runs it: one process per command, and the node's process."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import time
from pathlib import Path
from typing import Any

from mesh.observe.processes import inspect_process, process_table
from tests.cli.forked import run_mesh
from tests.killing import kill

ROOT = Path(__file__).resolve().parents[2]
#: Options for a node that uses only loopback, on a free port.
LOOPBACK_ONLY = ("--listen", "127.0.0.1:0", "--no-mdns")
RUN_S_MAX = 60


class Machine:
    """One home, and commands on it."""

    #: Set it to False in a test of start-up, so that each command starts a new interpreter.
    is_forked = True

    def __init__(self, home: Path) -> None:
        self.home = home

    def run(
        self, *arguments: str, stdin: str = "", cwd: Path | None = None, **more: str
    ) -> subprocess.CompletedProcess[str]:
        environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
        environment |= {"PYTHONPATH": str(ROOT), "COLUMNS": "200", **more}
        return run_mesh(
            ["--home", str(self.home), *arguments],
            env=environment,
            timeout_s=RUN_S_MAX,
            stdin=stdin,
            cwd=cwd,
            is_forked=self.is_forked,
        )

    def ok(self, *arguments: str, stdin: str = "", cwd: Path | None = None, **more: str) -> Any:
        """Run a command that must succeed, and return its JSON data."""
        run = self.run("--json", *arguments, stdin=stdin, cwd=cwd, **more)
        assert run.returncode == 0, run
        document = json.loads(run.stdout)
        assert document["schema_version"] == 1
        return document["data"]

    def fails(self, code: int, *arguments: str, stdin: str = "", **more: str) -> dict[str, Any]:
        """Run a command that must fail with *code* and a one-line error with a hint; return it."""
        run = self.run("--json", *arguments, stdin=stdin, **more)
        assert run.returncode == code, run
        assert run.stderr.startswith("mesh: ") and run.stderr.count("\n") == 1, run.stderr
        error: dict[str, Any] = json.loads(run.stdout)["error"]
        assert set(error) == {"code", "message", "hint", "retryable"}
        assert error["message"] and error["hint"]
        return error

    @property
    def pid(self) -> int | None:
        """The pid of the process that holds or last held the home's lock."""
        with contextlib.suppress(OSError, ValueError):
            return int((self.home / "node.lock").read_text())
        return None

    def end(self) -> None:
        """Stop this machine's node, whatever state it is in."""
        pid = self.pid
        if pid is None or not is_process_of(pid, self.home):
            return
        if _has_children(pid):
            # A clean shutdown also ends the processes that the node supervises.
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.run("down")
        kill(pid)

    def wait_for_sync(self, seconds: float = 20.0) -> dict[str, Any]:
        """Wait until some peer is in sync, and return the status."""
        deadline_s = time.monotonic() + seconds
        while time.monotonic() < deadline_s:
            status: dict[str, Any] = self.ok("status")
            if any(peer["in_sync"] for peer in status["peers"]):
                return status
            time.sleep(0.1)
        raise AssertionError(f"not in sync after {seconds} s: {status['peers']}")


def is_process_of(pid: int, home: Path) -> bool:
    """Whether the process has *home* among its arguments; its pid may have been reused."""
    info = inspect_process(pid)
    return info is not None and str(home) in " ".join(info.command)


def _has_children(pid: int) -> bool:
    return any(entry.parent == pid for entry in process_table())
