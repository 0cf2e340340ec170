"""The container recipe: the home on a volume and the node as PID 1, in any image."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cli.client.socket import is_served
from mesh.storage.home import Home
from tests.acceptance.systemd import why_not
from tests.cli.machine import APART, ROOT, Machine


@contextmanager
def container(home: Path, name: str) -> Iterator[int]:
    """A node as the first process of a machine called *name*; its number out here."""
    isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "sh", "-c"]
    program = [sys.executable, "-m", "cli", "up", "--foreground", *APART]
    process = subprocess.Popen(
        [*isolated, 'hostname "$0"; exec "$@"', name, *program],
        cwd=ROOT,
        env={**os.environ, "MESH_HOME": str(home)},
        stdout=subprocess.DEVNULL,
    )
    try:
        until_s = time.monotonic() + 60
        # A command would open the home itself, and keep the node from it.
        while not is_served(Home(home).find_socket()):
            assert process.poll() is None and time.monotonic() < until_s
            time.sleep(0.1)
        yield int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        process.wait(30)
    finally:
        process.kill()
        process.wait()


def test_replacement_container_keeps_the_node_identity(tmp_path: Path) -> None:
    if reason := why_not():
        pytest.skip(reason)
    # A volume belongs to its mount point; the home is a folder in it, as the recipe has it.
    (tmp_path / "data").mkdir(mode=0o755)
    machine = Machine(tmp_path / "data" / "home")
    machine.ok("init", "--name", "acme")
    seen = []
    for name, end in (("first", signal.SIGTERM), ("second", signal.SIGKILL), ("third", None)):
        with container(machine.home, name) as pid:
            machine.ok("create", f"Made in the {name}")
            assert all(check["ok"] for check in machine.ok("health") if check["critical"])
            seen.append((machine.ok("status")["node_id"], len(machine.ok("list"))))
            if end is None:
                machine.ok("down")
            else:
                os.kill(pid, end)
    nodes, tasks = zip(*seen, strict=True)
    assert len(set(nodes)) == 1 and tasks == (1, 2, 3)
