"""Restarting a node, and obstacles to the first start."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from cli.daemon import spawn
from cli.main import main
from mesh.api.socket import client
from mesh.storage import Home
from mesh.storage.errors import HomeInUse
from tests.cli.machine import LOOPBACK_ONLY, Machine

Make = Callable[[str], Machine]


def started(machine: Machine, *options: str) -> dict[str, object]:
    """Start and stop the node, and return its network settings."""
    machine.ok("up", *options)
    status = machine.ok("status")
    machine.ok("down")
    return {key: status[key] for key in ("listen", "advertised", "mdns")}


def test_up_reuses_options_of_earlier_starts(founded: Machine) -> None:
    """A node once started on loopback never falls back to listening on every interface."""
    first = started(founded, "--listen", "127.0.0.1:0", "--no-mdns", "--advertise", "none")
    (where,) = first.pop("listen")  # type: ignore[misc]
    assert where.startswith("127.0.0.1:") and first == {"advertised": [], "mdns": "off"}
    assert started(founded)["listen"][0].startswith("127.0.0.1:")  # type: ignore[index]
    changed = started(founded, "--listen", "127.0.0.2:0", "--advertise", "host.example:1")
    assert changed["listen"][0].startswith("127.0.0.2:")  # type: ignore[index]
    assert (changed["advertised"], changed["mdns"]) == (["host.example:1"], "off")
    reset = started(founded, "--reset", *LOOPBACK_ONLY)
    assert reset["advertised"] == reset["listen"] != changed["listen"]


def test_options_of_a_failed_start_are_not_saved(founded: Machine) -> None:
    started(founded, *LOOPBACK_ONLY)
    founded.fails(2, "up", "--listen", "192.0.2.77:0")
    assert started(founded)["listen"][0].startswith("127.0.0.1:")  # type: ignore[index]


def test_invalid_options_file_is_reported(founded: Machine) -> None:
    (founded.home / "up.json").write_text('{"listen": 5}')
    error = founded.fails(2, "up")
    assert "up.json" in error["message"] and "--reset" in error["hint"]
    started(founded, "--reset", *LOOPBACK_ONLY)


@pytest.mark.full
@pytest.mark.parametrize("has_run", [False, True])
def test_join_replaces_a_mesh_that_is_still_empty(
    running: Machine, machine: Make, has_run: bool
) -> None:
    """People often start with `init` on each machine, as with other tools."""
    two = machine("two")
    two.ok("init", "--name", "mine")
    if has_run:
        started(two, *LOOPBACK_ONLY)
    used = running.ok("invite")["ticket"]
    machine("three").ok("join", used, *LOOPBACK_ONLY)
    run = two.run("join", running.ok("invite")["ticket"], *LOOPBACK_ONLY)
    assert run.returncode == 0
    assert "mine" in run.stderr and "replaced" in run.stderr
    assert two.ok("status")["mesh_id"] == running.ok("status")["mesh_id"]


def test_unusable_ticket_replaces_nothing(running: Machine, machine: Make) -> None:
    two = machine("two")
    before = two.ok("init", "--name", "mine")["mesh_id"]
    two.fails(2, "join", running.ok("invite")["ticket"][:-3], *LOOPBACK_ONLY)
    assert two.ok("status")["mesh_id"] == before


@pytest.mark.full
def test_permanently_gone_peer_is_removed_from_the_list(running: Machine, machine: Make) -> None:
    two = machine("two")
    two.ok("join", running.ok("invite")["ticket"], "--name", "old", *LOOPBACK_ONLY)
    running.ok("sync", "--wait")
    assert "connected" in running.fails(5, "forget", "old")["message"]
    two.ok("down")
    while running.ok("peers")[0]["state"] == "connected":
        time.sleep(0.1)
    assert running.run("doctor").returncode == 0, "a peer that is away is nothing wrong"
    assert running.ok("forget", "old")["name"] == "old"
    assert running.ok("peers") == []
    running.fails(3, "forget", "old")
    # Forgetting a peer does not change its permissions.
    two.ok("up", "--peer", running.ok("status")["listen"][0])
    two.ok("sync", "--wait")
    assert [peer["name"] for peer in running.ok("peers")] == ["old"]


@pytest.mark.full
@pytest.mark.parametrize("form", ["lines", "json", "with standard error"])
def test_of_several_tickets_in_a_file_a_free_one_is_used(
    running: Machine, machine: Make, form: str
) -> None:
    run = running.run(*(("--json",) if form == "json" else ()), "invite", "--uses", "2")
    file = running.home / "tickets"
    file.write_text(run.stdout + (run.stderr if form == "with standard error" else ""))
    for name in ("two", "three"):
        machine(name).ok("join", "--ticket-file", str(file), *LOOPBACK_ONLY)
    error = machine("four").fails(6, "join", "--ticket-file", str(file), *LOOPBACK_ONLY)
    assert "used" in error["message"] and not machine("four").home.exists()


def test_a_node_that_is_starting_is_stopped_when_it_is_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    home = Home.create(tmp_path / "home")
    lock, sockets = home.lock(), iter((None, None, Path("socket")))

    def stop(*_: object, **__: object) -> dict[str, bool]:
        lock.release()
        return {"was_running": True}

    monkeypatch.setattr(Home, "find_socket", lambda _: next(sockets))
    monkeypatch.setattr(client, "call", stop)
    with pytest.raises(SystemExit, match="0"):
        main(["--home", str(home.path), "down"])
    assert capsys.readouterr().out == "✓ the node is stopped\n"


def test_start_waits_for_a_command_that_has_locked_the_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = Home.create(tmp_path / "home")
    command = home.lock()
    monkeypatch.setattr(spawn.time, "sleep", lambda _: command.release())
    with spawn.lock_home(home):
        monkeypatch.setattr(spawn, "BUSY_S_MAX", 0)
        with pytest.raises(HomeInUse):
            spawn.lock_home(home)


def test_waiting_for_a_stop_is_reported_and_then_continues(tmp_path: Path) -> None:
    home = Home.create(tmp_path / "home")
    lock, polls = home.lock(), []
    assert not spawn.wait_until_stopped(home, 0.05, polls.append)
    assert polls and polls == sorted(polls) and polls[-1] < 0.05
    assert spawn.wait_until_stopped(home, 60, lambda _: lock.release())
