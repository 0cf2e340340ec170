"""The lifecycle of one node, from `mesh init` to `mesh down`."""

from __future__ import annotations

import socket
import stat
from collections.abc import Callable

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.killing import kill

WORKNODE_KEYS = {
    *("id", "kind", "title", "parent", "path", "status", "priority", "fields"),
    *("created", "updated", "children"),
}
STATUS_KEYS = {
    *("mesh_id", "node_id", "name", "running", "listen", "state_hash", "worknodes", "entries"),
    *("frontier_hash", "peers", "clock", "deferred", "parked"),
}


def test_init_up_create_show_down(machine: Callable[[str], Machine]) -> None:
    node = machine("one")
    created = node.ok("init", "--name", "acme")
    assert set(created) >= {"mesh_id", "node_id", "name"} and created["name"] == "acme"

    up = node.ok("up", *LOOPBACK_ONLY)
    assert up["node_id"] == created["node_id"]
    assert up["listen"][0].startswith("127.0.0.1:")

    status = node.ok("status")
    assert set(status) >= STATUS_KEYS
    assert status["running"] is True
    assert status["mesh_id"] == created["mesh_id"] and status["listen"] == up["listen"]
    assert status["peers"] == [] and status["clock"] == {"skew_ms": None, "ahead_ms": 0}

    task = node.ok("create", "First task", "-p", "1", "--set", "labels=a,b")
    assert set(task) >= WORKNODE_KEYS
    assert (task["title"], task["kind"], task["priority"]) == ("First task", "task", 1)
    assert task["path"] == "/acme/First task"

    assert task.pop("existed") is False
    shown = node.ok("show", task["id"][:8])
    assert shown == node.ok("show", "/acme/First task") == {**shown, **task}
    assert node.ok("list") == [task]

    down = node.ok("down")
    assert down["was_running"] is True
    assert not (node.home / "run" / "node.sock").exists()
    after = node.ok("status")
    assert after["running"] is False and after["listen"] == []
    assert after["state_hash"] == node.ok("status")["state_hash"]
    assert node.ok("show", task["id"]) == shown
    assert node.ok("down")["was_running"] is False


def test_the_same_commands_work_without_a_running_node(founded: Machine) -> None:
    folder = founded.ok("create", "Place", "--kind", "folder")
    run = founded.run("create", "Task", "--under", folder["id"])
    assert run.returncode == 0
    assert run.stdout.startswith("✓ created ")
    assert "not running" in run.stderr

    task = founded.ok("list", "--under", "/Place")[0]
    assert (
        founded.ok("update", task["id"], "--set", "priority=2", "--add", "labels=x")["priority"]
        == 2
    )
    assert founded.ok("move", task["id"], "--under", "/")["path"] == "/acme/Task"
    assert founded.ok("archive", task["id"])["archived"] is True
    assert founded.ok("list", "--archived")[0]["id"] == task["id"]
    assert [row["did"] for row in founded.ok("history", task["id"])] == [
        *("create", "set", "set", "add", "move", "archive")
    ]
    assert [item["depth"] for item in founded.ok("tree")] == [0, 1]
    assert founded.ok("search", "PLA")[0]["id"] == folder["id"]


def test_socket_is_accessible_only_to_the_owner(running: Machine) -> None:
    path = running.home / "run" / "node.sock"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700


def test_a_second_process_on_a_home_is_refused(running: Machine) -> None:
    error = running.fails(4, "up", *LOOPBACK_ONLY)
    assert error["code"] == "home_in_use" and "mesh down" in error["hint"]
    assert running.fails(4, "up", "--foreground", *LOOPBACK_ONLY)["code"] == "home_in_use"
    assert running.fails(4, "init")["code"] in {"conflict", "home_in_use"}
    assert running.ok("status")["running"] is True


def test_busy_port_is_reported_in_one_line(founded: Machine) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f"127.0.0.1:{taken.getsockname()[1]}"
        error = founded.fails(1, "up", "--no-mdns", "--listen", listen)
    assert error["code"] == "address_in_use" and listen in error["message"]
    founded.ok("up", *LOOPBACK_ONLY)


def test_killed_node_restarts_despite_its_stale_socket(running: Machine) -> None:
    task = running.ok("create", "Kept")
    assert running.pid is not None
    kill(running.pid)
    assert running.ok("show", task["id"])["title"] == "Kept"
    running.ok("up", *LOOPBACK_ONLY)
    assert running.ok("status")["running"] is True


def test_a_session_is_another_claimant_of_the_same_node(running: Machine) -> None:
    task = running.ok("create", "Shared", MESH_SESSION="agent-a")
    running.ok("update", task["id"], "--set", "priority=1", "--session", "agent-b")
    sessions = {row["session"] for row in running.ok("history", task["id"])}
    assert len(sessions) == 2 and None not in sessions


def test_down_ends_a_running_watch(running: Machine) -> None:
    import json
    import subprocess
    import sys

    from tests.cli.machine import ROOT

    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(running.home), "--json", "watch"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    ) as watch:
        assert watch.stdout is not None
        # The watch may subscribe after the first few of these writes, but not after all.
        for number in range(20):
            running.ok("create", f"Seen {number}")
            if running.ok("status")["subscribers"]:
                break
        last = running.ok("create", "Certainly seen")
        for line in watch.stdout:
            event = json.loads(line)["data"]
            if event["node"] == last["id"]:
                assert event["type"] == "node.created" and event["title"] == "Certainly seen"
                break
        running.ok("down")
        _, stderr = watch.communicate(timeout=20)
        assert watch.returncode == 7 and "the node has stopped" in stderr and "--cursor" in stderr


def test_node_without_an_address_is_not_reported_as_stopped(founded: Machine) -> None:
    founded.ok("up", *LOOPBACK_ONLY, "--advertise", "none")
    error = founded.fails(5, "invite")
    assert "advertises no address" in error["message"] and "--no-address" in error["hint"]
    assert founded.ok("invite", "--no-address")["ticket"]
