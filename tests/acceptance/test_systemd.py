"""`mesh service` under real systemd: the node and its agents restart after a kill or a stop."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.systemd import ManagedMachine, skip_reason, systemd
from tests.waiting import wait_until

pytestmark = pytest.mark.full

#: An agent that claims the only task and holds it until it is killed.
_AGENT = """
import subprocess, sys, time
done = subprocess.run([sys.executable, "-m", "cli", "--home", sys.argv[1], "ready", "--claim"])
print("claimed", done.returncode, flush=True)
time.sleep(600)
"""


def data_of(node: ManagedMachine, *arguments: str) -> Any:
    """Return a command's data; an empty list while the node does not respond."""
    run = node.run("--json", *arguments)
    return json.loads(run.stdout)["data"] if run.returncode == 0 else []


def holder(node: ManagedMachine, *, other_than: int = 0) -> int:
    """Return the pid of the only running agent once it alone holds a task; otherwise 0."""
    running = [row["pid"] for row in data_of(node, "ps") if row["status"] == "running"]
    working = [row["session"] for row in data_of(node, "agents") if row["state"] == "working"]
    if len(running) != 1 or running == [other_than] or len(working) != 1:
        return 0
    return int(running[0]) if f":{running[0]}:" in working[0] else 0


def test_a_node_and_its_agent_are_back_after_a_kill_and_after_a_stop(tmp_path: Path) -> None:
    if reason := skip_reason():
        pytest.skip(reason)
    with systemd(tmp_path) as node:
        node.ok("init", "--name", "acme")
        node.ok("config", "set", "listen", "127.0.0.1:0")
        node.ok("config", "set", "mdns", "false")
        node.ok("config", "set", "programs", sys.executable)
        node.ok("create", "The only task")
        installed = node.ok("service", "install")
        unit = installed["name"]
        assert node.ok("service", "status")["active"]
        node.ok("spawn", "--name", "builder", "--", sys.executable, "-c", _AGENT, str(node.home))
        first = wait_until(lambda: holder(node), "the agent works")
        node.systemctl("kill", "--signal=KILL", "--kill-whom=main", unit)
        second = wait_until(
            lambda: holder(node, other_than=first), "node and agent are back after a kill"
        )
        assert node.systemctl("show", "--property=NRestarts", "--value", unit) == "1"
        node.systemctl("stop", unit)
        assert node.run("service", "status").returncode == 1
        # Everything that the node started has ended with it.
        assert node.inside("test", "-e", f"/proc/{second}").returncode == 1
        node.systemctl("start", unit)
        wait_until(lambda: holder(node, other_than=second), "they are back after a stop")
        node.ok("service", "remove")
        assert not Path(installed["file"]).exists()
