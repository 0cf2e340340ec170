"""`mesh service` under real systemd: the node and its agents restart after a kill or a stop."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.systemd import Managed, systemd, why_not

#: An agent: it takes the task that there is, and holds it for as long as it lives.
_AGENT = """
import subprocess, sys, time
done = subprocess.run([sys.executable, "-m", "cli", "--home", sys.argv[1], "ready", "--claim"])
print("claimed", done.returncode, flush=True)
time.sleep(600)
"""


def until(holds: Callable[[], Any], what: str, seconds: float = 60.0) -> Any:
    until_s = time.monotonic() + seconds
    while not (found := holds()):
        assert time.monotonic() < until_s, f"not within {seconds:g} s: {what}"
        time.sleep(0.2)
    return found


def asked(node: Managed, *words: str) -> Any:
    """The data of a command; nothing while nobody answers."""
    run = node.run("--json", *words)
    return json.loads(run.stdout)["data"] if run.returncode == 0 else []


def holder(node: Managed, *, but: int = 0) -> int:
    """The agent that runs, once it holds the task, and nobody else holds anything; 0 before."""
    running = [each["pid"] for each in asked(node, "ps") if each["status"] == "running"]
    working = [each["session"] for each in asked(node, "agents") if each["state"] == "working"]
    if len(running) != 1 or running == [but] or len(working) != 1:
        return 0
    return int(running[0]) if f":{running[0]}:" in working[0] else 0


def test_a_node_and_its_agent_are_back_after_a_kill_and_after_a_stop(tmp_path: Path) -> None:
    if reason := why_not():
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
        first = until(lambda: holder(node), "the agent works")
        node.systemctl("kill", "--signal=KILL", "--kill-whom=main", unit)
        second = until(lambda: holder(node, but=first), "node and agent are back after a kill")
        assert node.systemctl("show", "--property=NRestarts", "--value", unit) == "1"
        node.systemctl("stop", unit)
        assert node.run("service", "status").returncode == 1
        # All that it had started has ended with it.
        assert node.inside("test", "-e", f"/proc/{second}").returncode == 1
        node.systemctl("start", unit)
        until(lambda: holder(node, but=second), "they are back after a stop")
        node.ok("service", "remove")
        assert not Path(installed["file"]).exists()
