"""Closed, full, narrow or unread standard streams give one error line and the right exit code."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
import sys
import termios
from pathlib import Path

import pytest

from cli import app
from cli.output import render
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

needs_full = pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs Linux's /dev/full")


def in_shell(machine: Machine, command: str) -> subprocess.CompletedProcess[str]:
    """Run *command*, in which `mesh` is this program on *machine*."""
    return subprocess.run(
        f'mesh() {{ {sys.executable} -m cli --home {machine.home} "$@"; }}; {command}',
        shell=True,
        executable="/bin/bash",
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=60,
        check=False,
    )


@pytest.mark.full
def test_closed_stdin_is_treated_as_empty(founded: Machine) -> None:
    run = in_shell(founded, "mesh join - --home /nowhere <&-; echo $?")
    assert run.stdout == "2\n" and run.stderr.startswith("mesh: no ticket")
    run = in_shell(founded, "mesh import beads - <&-; mesh create Empty --file - <&-")
    assert run.returncode == 0 and "0 created" in run.stdout and "Empty" in run.stdout, run


@pytest.mark.full
@needs_full
def test_output_write_failure_is_reported_in_one_line(founded: Machine) -> None:
    for arguments in ("create Kept", "--json create Kept", "help exit-codes"):
        run = in_shell(founded, f"mesh {arguments} >/dev/full")
        assert run.returncode == 1, run
        assert run.stderr.splitlines()[-1].startswith("mesh: cannot write the result"), run
        assert "Traceback" not in run.stderr and "ignored" not in run.stderr
    assert [found["title"] for found in founded.ok("list")] == ["Kept", "Kept"]


@pytest.mark.full
@needs_full
def test_error_keeps_its_exit_code_with_any_streams(founded: Machine) -> None:
    run = in_shell(founded, "mesh --json show /nothing >/dev/full")
    assert run.returncode == 3 and run.stderr.count("\n") == 1, run
    run = in_shell(founded, "mesh show /nothing 2>/dev/full")
    assert run.returncode == 3, run
    run = in_shell(founded, "mesh create 'With a note' 2>/dev/full")
    assert run.returncode == 0 and "With a note" in run.stdout, run
    # The other end is closed before anything is written.
    run = in_shell(founded, "{ sleep 0.2; mesh --json show /nothing; echo $? >&2; } | true")
    assert run.stderr.splitlines()[1:] == ["3"], run


def test_progress_stays_in_one_line_of_a_narrow_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    near, far = pty.openpty()
    termios.tcsetwinsize(far, (24, 10))
    with os.fdopen(far, "w") as terminal, os.fdopen(near, "rb", buffering=0) as screen:
        monkeypatch.setattr(sys, "stderr", terminal)
        monkeypatch.setattr(app, "PROGRESS_AFTER_S", 0.0)
        application = app.App()
        application.progress("longer than ten")
        assert screen.read(100) == b"\rlonger th"
        application.clear_progress()
        assert screen.read(100) == b"\r" + b" " * 9 + b"\r"


def test_tables_are_truncated_only_at_the_terminal_width(monkeypatch: pytest.MonkeyPatch) -> None:
    value = "x" * 500
    monkeypatch.delenv("COLUMNS", raising=False)
    monkeypatch.setattr(sys, "__stdout__", None)
    assert render.table([(value,)], ["VALUE"]).endswith(value)
    monkeypatch.setenv("COLUMNS", "40")
    assert render.table([(value,)], ["VALUE"]).endswith("x" * 39 + "…")


def test_prompt_starts_on_a_new_line_after_an_interrupt() -> None:
    near, far = pty.openpty()
    program = (
        "import os, signal\nfrom cli import interrupts\ninterrupts.install()\n"
        "with interrupts.exiting(0): os.kill(os.getpid(), signal.SIGINT)"
    )
    run = subprocess.run([sys.executable, "-c", program], cwd=ROOT, stderr=far, check=False)
    assert (run.returncode, os.read(near, 100)) == (0, b"\r\n")
    os.close(near)
    os.close(far)


@pytest.mark.full
def test_node_stopped_in_a_terminal_reports_it_on_a_new_line(
    founded: Machine,
) -> None:
    near, far = pty.openpty()
    arguments = ("--home", str(founded.home), "up", "--foreground", *LOOPBACK_ONLY)
    with subprocess.Popen(
        [sys.executable, "-m", "cli", *arguments], cwd=ROOT, stdin=far, stdout=far, stderr=far
    ) as node:
        os.close(far)
        seen = b""
        while b"Ctrl-C stops it\r\n" not in seen:
            seen += os.read(near, 1000)
        node.send_signal(signal.SIGINT)
        assert node.wait(30.0) == 0
    assert os.read(near, 1000) == b"\r\nthe node is stopped\r\n"
    os.close(near)
