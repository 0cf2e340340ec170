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

from mesh.api.socket.client import is_served
from mesh.storage.home import Home
from tests.acceptance.systemd import skip_reason
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

pytestmark = pytest.mark.full


@contextmanager
def container(home: Path, name: str) -> Iterator[int]:
    """Run a node as PID 1 of a machine called *name*; yield its pid outside the container."""
    isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "sh", "-c"]
    program = [sys.executable, "-m", "cli", "up", "--foreground", *LOOPBACK_ONLY]
    process = subprocess.Popen(
        [*isolated, 'hostname "$0"; exec "$@"', name, *program],
        cwd=ROOT,
        env={**os.environ, "MESH_HOME": str(home)},
        stdout=subprocess.DEVNULL,
    )
    try:
        deadline_s = time.monotonic() + 60
        # Do not poll with a command, which would lock the home before the node does.
        while not is_served(Home(home).find_socket()):
            assert process.poll() is None and time.monotonic() < deadline_s
            time.sleep(0.1)
        yield int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        process.wait(30)
    finally:
        process.kill()
        process.wait()


def test_replacement_container_keeps_the_node_identity(tmp_path: Path) -> None:
    if reason := skip_reason():
        pytest.skip(reason)
    # As in the recipe, the home is a folder inside the volume, not its mount point.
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
