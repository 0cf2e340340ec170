"""Running a node under a service manager: unit files, commands and readiness notification."""

from __future__ import annotations

import os
import plistlib
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cli.daemon.service_files import service_of
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

#: A fake systemctl that logs its calls, and fails for those that contain $FAIL.
_MANAGER = """#!/bin/sh
echo "$@" >> "{calls}"
case "$*" in *"${{FAIL:-nothing}}"*) echo "Failed to connect to bus" >&2; exit 1;; esac
"""


@pytest.fixture
def manager(tmp_path: Path) -> tuple[dict[str, str], Path]:
    """Return the environment that selects the fake systemctl, and its log file."""
    calls, program = tmp_path / "calls", tmp_path / "bin" / "systemctl"
    program.parent.mkdir()
    program.write_text(_MANAGER.format(calls=calls))
    program.chmod(0o755)
    path = f"{program.parent}:{os.environ['PATH']}"
    return {"PATH": path, "XDG_CONFIG_HOME": str(tmp_path / "config")}, calls


@pytest.mark.skipif(sys.platform == "darwin", reason="launchd has no systemctl")
def test_install_status_remove(founded: Machine, manager: tuple[dict[str, str], Path]) -> None:
    environment, calls = manager
    assert founded.run("service", "status", **environment).returncode == 1
    data = founded.ok("service", "install", **environment)
    unit = Path(data["file"])
    assert data["active"] and unit.name == f"{data['name']}.service"
    assert str(founded.home) in unit.read_text()
    assert founded.ok("service", "status", **environment)["active"]
    founded.ok("service", "remove", **environment)
    assert not unit.exists()
    founded.fails(3, "service", "remove", **environment)
    assert calls.read_text().splitlines() == [
        "--user daemon-reload",
        f"--user enable --now {unit.name}",
        f"--user is-active {unit.name}",
        f"--user disable --now {unit.name}",
        "--user daemon-reload",
    ]


@pytest.mark.skipif(sys.platform == "darwin", reason="launchd has no systemctl")
def test_service_manager_failure_leaves_no_file(
    founded: Machine, manager: tuple[dict[str, str], Path], tmp_path: Path
) -> None:
    error = founded.fails(1, "service", "install", FAIL="enable", **manager[0])
    assert "Failed to connect to bus" in error["message"] and "--foreground" in error["hint"]
    assert not list((tmp_path / "config").rglob("*.service"))


def test_a_node_that_runs_already_is_not_started_twice(
    running: Machine, manager: tuple[dict[str, str], Path]
) -> None:
    assert "mesh down" in running.fails(4, "service", "install", **manager[0])["hint"]


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
@pytest.mark.parametrize("is_system", [False, True])
def test_systemd_accepts_the_unit(tmp_path: Path, is_system: bool) -> None:
    home = tmp_path / 'a "home" of 100 % $USER'
    home.mkdir()
    found = service_of(home, is_system=is_system, platform="linux")
    file = tmp_path / found.path.name
    file.write_text(found.text)
    run = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(file)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert file.name not in run.stderr and run.returncode == 0, run


def test_launchd_job_has_the_same_settings(tmp_path: Path) -> None:
    found = service_of(tmp_path, is_system=False, platform="darwin")
    settings = plistlib.loads(found.text.encode())
    assert settings["Label"] == found.name and found.path.parent.name == "LaunchAgents"
    assert settings["ProgramArguments"][-4:] == ["--home", str(tmp_path), "up", "--foreground"]


@pytest.mark.full
def test_node_notifies_ready_watchdog_and_stopping(founded: Machine, tmp_path: Path) -> None:
    address = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(address))
        manager.settimeout(30)
        environment = {"NOTIFY_SOCKET": str(address), "WATCHDOG_USEC": "200000"}
        program = [sys.executable, "-m", "cli", "--home", str(founded.home), "up", "--foreground"]
        with subprocess.Popen(
            [*program, *LOOPBACK_ONLY],
            cwd=ROOT,
            env=os.environ | environment,
            stdout=subprocess.DEVNULL,
        ) as node:
            try:
                notifications = [manager.recv(4096).decode() for _ in range(4)]
                founded.ok("create", "Ready means that it answers")
                node.send_signal(signal.SIGTERM)
                while notifications[-1] != "STOPPING=1":
                    notifications.append(manager.recv(4096).decode())
                assert node.wait(30) == 0
            finally:
                node.kill()
    (ready,) = (text for text in notifications if "READY=1" in text)
    assert ready.splitlines()[1].startswith("STATUS=node ")
    assert notifications.count("WATCHDOG=1") >= 3


def test_a_loaded_but_stopped_launchd_job_is_not_running(tmp_path: Path) -> None:
    job = service_of(tmp_path, is_system=False, platform="darwin")
    assert job.is_running(0, "gui/501/job = {\n\tstate = running\n\tpid = 412\n}\n")
    assert not job.is_running(0, "gui/501/job = {\n\tstate = not running\n}\n")
    assert not job.is_running(113, "")
