"""Joining by ticket: the successful cases and each way to fail."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable

import pytest

from mesh.core.version import VERSION
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.ports import free_address

Make = Callable[[str], Machine]


@pytest.mark.quick
def test_second_home_joins_and_converges(running: Machine, machine: Make) -> None:
    task = running.ok("create", "Known to all")
    ticket = running.ok("invite")
    assert set(ticket) >= {"ticket", "expires_at", "role"} and ticket["role"] == "member"
    two = machine("two")
    joined = two.ok("join", "-", "--name", "two", *LOOPBACK_ONLY, stdin=ticket["ticket"] + "\n")
    assert set(joined) >= {"mesh_id", "node_id", "entries", "worknodes", "state_hash"}
    assert joined["worknodes"] == 1

    assert two.ok("show", task["id"])["title"] == "Known to all"
    created = two.ok("create", "Made by two")
    assert two.ok("sync", "--wait")["in_sync"] is True
    assert running.ok("show", created["id"])["created"]["by"].startswith("two (")
    assert running.ok("status")["state_hash"] == two.ok("status")["state_hash"]
    peer = running.ok("peers")[0]
    assert (peer["node_id"], peer["name"], peer["state"]) == (joined["node_id"], "two", "connected")
    assert two.ok("doctor")
    (member,) = two.ok("upgrade", "--check")["members"]
    assert (member["version"], member["problems"]) == (VERSION, [])
    assert "install the new package" in two.fails(2, "upgrade")["hint"]


@pytest.mark.quick
def test_offline_writes_replicate_when_the_node_starts(running: Machine, machine: Make) -> None:
    two = machine("two")
    two.ok("join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)
    two.ok("down")
    created = two.ok("create", "Made off line")
    running.ok("create", "Made meanwhile")
    two.ok("up", *LOOPBACK_ONLY)
    two.wait_for_sync()
    running.wait_for_sync()
    assert running.ok("show", created["id"])["title"] == "Made off line"
    assert running.ok("status")["state_hash"] == two.ok("status")["state_hash"]


@pytest.mark.parametrize("mode", [0o700, 0o755])
def test_refused_join_preserves_existing_state(running: Machine, machine: Make, mode: int) -> None:
    """A home restored from a backup without its key, which is kept elsewhere."""
    two = machine("two")
    two.ok("join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)
    two.ok("down")
    two.ok("create", "Not sent yet")
    key = two.home / "identity.key"
    key.rename(running.home / "kept.key")
    two.home.chmod(mode)
    before = {path.name for path in two.home.iterdir()}
    assert "mesh.db" in before
    refused = two.fails(5, "join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)
    assert "identity.key" in refused["hint"]
    assert before - {path.name for path in two.home.iterdir()} <= {"run", "processes"}, (
        "empty folders"
    )
    two.fails(5, "init")
    two.home.chmod(0o700)
    (running.home / "kept.key").rename(key)
    assert "Not sent yet" in {row["title"] for row in two.ok("list")}


def test_the_ticket_may_come_from_a_file_or_the_environment(
    running: Machine, machine: Make
) -> None:
    invited = running.ok("invite", "--uses", "2")
    assert invited["ticket"] == invited["tickets"][0] != invited["tickets"][1]
    file = running.home / "ticket"
    file.write_text(invited["ticket"])
    machine("two").ok("join", "--ticket-file", str(file), *LOOPBACK_ONLY)
    machine("three").ok("join", *LOOPBACK_ONLY, MESH_TICKET=invited["tickets"][1])


def test_the_ticket_may_come_through_a_pipe(machine: Make) -> None:
    error = machine("two").fails(2, "join", *LOOPBACK_ONLY, stdin="wnjoinmistyped")
    assert "no ticket" not in error["message"], "it was read"


def test_non_interactive_join_needs_a_ticket(machine: Make) -> None:
    error = machine("two").fails(2, "join")
    assert "no ticket" in error["message"] and "mesh invite" in error["hint"]


def test_a_mistyped_ticket_leaves_nothing_behind(running: Machine, machine: Make) -> None:
    ticket = running.ok("invite")["ticket"]
    two = machine("two")
    other = "b" if ticket[40] == "a" else "a"
    for wrong in (ticket[:-3], "hello", ticket[:40] + other + ticket[41:]):
        two.fails(2, "join", wrong, *LOOPBACK_ONLY)
    assert not two.home.exists()
    two.ok("join", ticket, *LOOPBACK_ONLY)


@pytest.mark.new_interpreter
def test_a_used_ticket_is_refused_and_a_new_one_works(running: Machine, machine: Make) -> None:
    ticket = running.ok("invite")["ticket"]
    machine("two").ok("join", ticket, *LOOPBACK_ONLY)
    three = machine("three")
    error = three.fails(6, "join", ticket, *LOOPBACK_ONLY)
    assert "used" in error["message"] and "mesh invite" in error["hint"]
    assert not (three.home / "identity.key").exists()
    assert "used" in three.fails(6, "join", ticket, "--foreground", *LOOPBACK_ONLY)["message"]
    assert not three.home.exists(), list(three.home.rglob("*"))
    three.ok("join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)


def test_busy_port_leaves_the_home_usable_for_any_ticket(running: Machine, machine: Make) -> None:
    first, second = running.ok("invite", "--uses", "2")["tickets"]
    busy = running.ok("status")["listen"][0]
    two = machine("two")
    for more in ((), ("--foreground",)):
        error = two.fails(1, "join", first, "--listen", busy, "--no-mdns", *more)
        assert error["code"] == "address_in_use" and not two.home.exists()
    two.fails(2, "join", first, "--listen", "192.0.2.77:0", "--no-mdns")
    assert not two.home.exists()
    two.ok("join", second, *LOOPBACK_ONLY)


def test_an_expired_ticket_is_refused(running: Machine, machine: Make) -> None:
    ticket = running.ok("invite", "--ttl", "1s")["ticket"]
    time.sleep(1.1)
    two = machine("two")
    error = two.fails(5, "join", ticket, *LOOPBACK_ONLY)
    assert "expired" in error["message"]
    assert not (two.home / "identity.key").exists()


def test_a_home_of_one_mesh_does_not_join_another(running: Machine, machine: Make) -> None:
    other = machine("other")
    other.ok("init", "--name", "elsewhere")
    other.ok("create", "Something of this mesh")
    before = other.ok("status")["mesh_id"]
    error = other.fails(4, "join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)
    assert "--home" in error["hint"]
    assert other.ok("status")["mesh_id"] == before


def test_join_without_reachable_peers_is_unavailable_and_continues_in_background(
    running: Machine, machine: Make
) -> None:
    ticket = running.ok("invite", "--no-address")["ticket"]
    two = machine("two")
    peer = free_address()
    error = two.fails(7, "join", ticket, "--peer", peer, "--timeout", "1.5", *LOOPBACK_ONLY)
    assert error["retryable"] is True and peer in error["message"]
    assert two.ok("status")["running"] is True

    running.ok("down")
    running.ok("up", "--no-mdns", "--listen", peer)
    two.wait_for_sync()


@pytest.mark.full
def test_interrupted_join_reports_what_continues(running: Machine, machine: Make) -> None:
    ticket = running.ok("invite", "--no-address")["ticket"]
    two, three = machine("two"), machine("three")
    code, stderr = interrupted(two, "join", ticket, *LOOPBACK_ONLY)
    assert code == 1 and "in the background" in stderr and "mesh down" in stderr
    assert two.ok("status")["running"] is True
    code, stderr = interrupted(three, "join", ticket, "--foreground", *LOOPBACK_ONLY)
    assert code == 1 and "mesh up" in stderr
    assert three.ok("status")["running"] is False


def test_foreground_join_exits_on_timeout(running: Machine, machine: Make) -> None:
    """The timeout is reported and the node keeps running; Ctrl-C keeps that exit code."""
    ticket = running.ok("invite", "--no-address")["ticket"]
    arguments = ("--json", "join", ticket, "--foreground", "--timeout", "1.5", *LOOPBACK_ONLY)
    with start_command(machine("two"), *arguments) as process:
        assert process.stderr is not None
        stderr = process.stderr.readline()
        assert "no member could be reached within 1.5 s" in stderr
        _wait_until_it_runs(machine("two"))
        process.send_signal(signal.SIGINT)
        out, more = process.communicate(timeout=30)
    assert (process.returncode, more) == (7, "")
    assert out.count("\n") == 1 and "within 1.5 s" in out


def start_command(machine: Machine, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(machine.home), *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    )


def _wait_until_it_runs(machine: Machine) -> None:
    """Wait for the node's socket, which may appear after the timeout on a busy machine."""
    deadline_s = time.monotonic() + 30
    while not (machine.home / "run" / "node.sock").exists() and time.monotonic() < deadline_s:
        time.sleep(0.05)
    time.sleep(0.5)


def interrupted(machine: Machine, *arguments: str) -> tuple[int, str]:
    """Send Ctrl-C once the node runs; return the exit code and standard error."""
    with start_command(machine, *arguments) as process:
        _wait_until_it_runs(machine)
        process.send_signal(signal.SIGINT)
        _, stderr = process.communicate(timeout=30)
        return process.returncode, stderr


def test_peer_of_another_mesh_is_reported_and_harmless(running: Machine, machine: Make) -> None:
    other = machine("other")
    other.ok("init", "--name", "elsewhere")
    listen = other.ok("up", *LOOPBACK_ONLY)["listen"][0]
    two = machine("two")
    ticket = running.ok("invite", "--no-address")["ticket"]
    error = two.fails(7, "join", ticket, "--peer", listen, "--timeout", "1.5", *LOOPBACK_ONLY)
    assert listen in error["message"]
    assert other.ok("status")["peers"] == []


def test_foreground_join_reports_the_copy_and_keeps_running(
    running: Machine, machine: Make
) -> None:
    import json

    ticket = running.ok("invite")["ticket"]
    two = machine("two")
    arguments = ["join", ticket, "--foreground", *LOOPBACK_ONLY]
    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(two.home), "--json", *arguments],
        stdout=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    ) as process:
        assert process.stdout is not None
        data = json.loads(process.stdout.readline())["data"]
        assert data["mesh_id"] == running.ok("status")["mesh_id"]
        assert two.ok("status")["running"] is True
        os.kill(process.pid, signal.SIGTERM)
        assert process.wait(20) == 0
