"""Supervised processes: start, inspection, stop, and recovery after a node restart."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesh.observe.processes import inspect_process
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.killing import kill
from tests.waiting import wait_until

#: Prints a line, and exits on SIGTERM.
_WORKER = "import os, time; print('at work', os.environ['KEY'], flush=True); time.sleep(600)"


def _has_ended(pid: int) -> bool:
    found = inspect_process(pid)
    return found is None or found.is_over


@pytest.fixture
def ready(running: Machine) -> Machine:
    """A node that may start Python and a shell."""
    running.ok("config", "set", "programs", "python3", "sh", "sleep")
    return running


def test_process_is_started_listed_read_and_stopped(ready: Machine, tmp_path: Path) -> None:
    arguments = (
        "--name",
        "one",
        "--env",
        "KEY",
        "--",
        "python3",
        "-c",
        _WORKER,
        "--token",
        "s3cr3t",
    )
    spawned = ready.ok("spawn", *arguments, cwd=tmp_path, KEY="hunter2")
    assert (spawned["name"], spawned["status"]) == ("one", "running")
    assert (
        os.getsid(spawned["pid"]) == spawned["pid"] and os.getpgid(spawned["pid"]) == spawned["pid"]
    )
    assert Path(f"/proc/{spawned['pid']}/cwd").readlink() == tmp_path
    wait_until(lambda: "at work hunter2" in ready.ok("logs", "one")["text"], within_s=30)
    (shown,) = ready.ok("ps")
    assert shown["command"].endswith("--token (hidden)") and "KEY" in shown["environment"]
    ready.fails(4, "spawn", "--name", "one", "--", "sleep", "9")
    assert ready.ok("stop", "one")["status"] == "stopped"
    assert _has_ended(spawned["pid"]) and ready.ok("ps") == []
    assert [process["name"] for process in ready.ok("ps", "--all")] == ["one"]
    again = ready.ok("restart", "one")
    assert again["status"] == "running" and again["pid"] != spawned["pid"]
    ready.ok("down")
    assert _has_ended(again["pid"])
    # Secrets must not reach the log, which is permanent and replicated.
    for file in ready.home.glob("mesh.db*"):
        assert b"hunter2" not in file.read_bytes() and b"s3cr3t" not in file.read_bytes()


def test_other_things_that_can_be_stopped_are_named(running: Machine) -> None:
    for error in (running.fails(2, "stop"), running.fails(3, "restart", "4ozx")):
        assert "mesh down" in error["hint"] and "mesh cancel" in error["hint"]


def test_only_allowlisted_commands_are_started(running: Machine) -> None:
    error = running.fails(5, "spawn", "--", "sleep", "9")
    assert "mesh config set programs" in error["hint"]
    running.ok("config", "set", "programs", "sleep")
    assert running.ok("spawn", "--", "sleep", "9")["name"] == "sleep"
    assert running.ok("spawn", "--", "sleep", "9")["name"] == "sleep-2"
    running.fails(3, "spawn", "--", "no-such-program")


@pytest.mark.full
def test_stopping_a_process_ends_its_descendants(ready: Machine, tmp_path: Path) -> None:
    # One child leaves the process group, and one ignores SIGTERM.
    script = "setsid sleep 600 & trap '' TERM; sleep 601 & echo $! > pids; wait"
    spawned = ready.ok("spawn", "--restart", "never", "--", "sh", "-c", script, cwd=tmp_path)
    wait_until(
        lambda: (tmp_path / "pids").exists() and (tmp_path / "pids").read_text(), within_s=30
    )
    marker = f"MESH_PROCESS={ready.ok('status')['node_id'][:16]}/{spawned['name']}".encode()

    def survivors() -> list[int]:
        found = []
        for path in Path("/proc").glob("[0-9]*/environ"):
            try:
                if marker in path.read_bytes():
                    found.append(int(path.parent.name))
            except OSError:
                continue
        return found

    wait_until(lambda: len(survivors()) >= 3, within_s=30)
    ready.ok("stop", spawned["name"])
    assert survivors() == []


def test_failure_is_retried_and_clean_exit_is_not(ready: Machine, tmp_path: Path) -> None:
    script = 'echo x >> tries; test "$(wc -l < tries)" = 2'
    name = ready.ok("spawn", "--", "sh", "-c", script, cwd=tmp_path)["name"]

    def ended() -> Any:
        (process,) = ready.ok("ps", "--all")
        return process if process["status"] == "stopped" else None

    process = wait_until(ended, within_s=30)
    assert (process["exit_code"], process["restarts"], process["name"]) == (0, 1, name)
    assert (tmp_path / "tries").read_text() == "x\nx\n"


def test_process_is_ended_at_its_limits(ready: Machine) -> None:
    greedy = "x = bytearray(200_000_000); import time; time.sleep(600)"
    arguments = ("--restart", "never", "--memory", "100M", "--", "python3", "-c", greedy)
    ready.ok("spawn", "--name", "greedy", *arguments)
    ready.ok("spawn", "--name", "slow", "--time", "1s", "--", "sleep", "600")
    ended = wait_until(
        lambda: (
            (
                found := [
                    process for process in ready.ok("ps", "--all") if process["status"] == "failed"
                ]
            )
            and len(found) == 2
            and found
        ),
        within_s=30,
    )
    assert [process["reason"] for process in ended] == [
        "it used more than 100 MiB of memory",
        "it ran longer than 1 s",
    ]


def test_a_killed_node_finds_its_processes_again(ready: Machine) -> None:
    kept = ready.ok("spawn", "--name", "kept", "--", "sleep", "600")
    lost = ready.ok("spawn", "--name", "lost", "--", "sleep", "601")
    assert ready.pid is not None
    kill(ready.pid)
    kill(lost["pid"])
    # `ps` works without the node.
    assert [process["name"] for process in ready.ok("ps")] == ["kept"]
    ready.ok("up", *LOOPBACK_ONLY)
    found = wait_until(
        lambda: (
            (now := {process["name"]: process["pid"] for process in ready.ok("ps")})
            and len(now) == 2
            and now
        ),
        within_s=30,
    )
    assert found["kept"] == kept["pid"] and found["lost"] not in {None, lost["pid"]}
    ready.ok("stop", "kept")
    assert _has_ended(kept["pid"])


def test_externally_started_process_is_listed_and_can_be_stopped(running: Machine) -> None:
    pid = os.posix_spawn("/bin/sleep", ["sleep", "600"], os.environ)
    try:
        assert running.ok("register", str(pid), "--name", "mine")["pid"] == pid
        running.fails(5, "restart", "mine")
        running.ok("down")
        assert not _has_ended(pid)
        running.ok("up", *LOOPBACK_ONLY)
        assert [
            process["name"] for process in wait_until(lambda: running.ok("ps"), within_s=30)
        ] == ["mine"]
        assert running.ok("stop", "mine")["status"] == "stopped"
        assert _has_ended(pid)
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    running.fails(3, "register", str(pid))


def test_unresponsive_process_is_marked_failed(ready: Machine) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        health = ("--health", f"{port}/health", "--every", "1s", "--restart", "never")
        ready.ok("spawn", "--name", "deaf", *health, "--", "sleep", "600")
        wait_until(lambda: ready.ok("ps")[0]["healthy"] is False, within_s=30)
        process = wait_until(
            lambda: [process for process in ready.ok("ps", "--all") if process["ended_at"]],
            within_s=30,
        )[0]
    assert (process["status"], process["reason"]) == (
        "failed",
        "it failed 3 health checks in a row",
    )


@pytest.mark.skipif(shutil.which("bwrap") is None, reason="needs bubblewrap")
def test_sandbox_has_no_key_and_one_writable_folder(ready: Machine, tmp_path: Path) -> None:
    folder = tmp_path / "place"
    folder.mkdir()
    script = """
        echo here > inside; echo there > ../outside; echo there > "$MESH_HOME/outside"
        cat "$MESH_HOME/identity.key" | wc -c; ls "$MESH_HOME/processes" | wc -l
        "$PROGRAM" -m cli create 'Made in a sandbox'; sleep 600
    """
    environment = ("--env", f"PROGRAM={sys.executable}", "--env", f"PYTHONPATH={ROOT}")
    ready.ok("spawn", "--sandbox", *environment, "--", "sh", "-c", script, cwd=folder)
    text = wait_until(
        lambda: "Made in a" in (text := ready.ok("logs", "sh")["text"]) and text, within_s=30
    )
    assert "Read-only file system" in text and "\n0\n0\n" in text and "✓ created" in text
    assert (folder / "inside").exists() and not (tmp_path / "outside").exists()


def test_other_nodes_see_a_process_but_cannot_control_it(
    founded: Machine, machine: Callable[[str], Machine]
) -> None:
    ready, other = founded, machine("two")
    ready.ok("up", *LOOPBACK_ONLY, "--beat", "0.2")
    ready.ok("config", "set", "programs", "sleep")
    ticket = ready.ok("invite")["ticket"]
    other.ok("join", ticket, "--name", "second", *LOOPBACK_ONLY, "--beat", "0.2")
    ready.ok("spawn", "--", "sleep", "600")
    (process,) = wait_until(lambda: other.ok("ps"), within_s=30)
    assert (process["name"], process["node"], process["memory_bytes"]) == ("sleep", "acme", None)
    assert "acme" in other.fails(5, "stop", "sleep")["message"]
    assert ready.pid is not None
    kill(ready.pid)
    # The process still runs, but its node is gone, so its status is unknown.
    wait_until(lambda: other.ok("ps") == [], within_s=30)
    assert other.ok("ps", "--all")[0]["status"] == "unknown"
    os.killpg(process["pid"], signal.SIGKILL)
