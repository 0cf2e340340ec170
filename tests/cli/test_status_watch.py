"""`mesh status --watch` refreshes continuously, including while the node is down."""

from __future__ import annotations

import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import IO, Any

import pytest

from cli.app import App
from cli.repeating import _redraw
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.cli.reading import TIMEOUT_S, read_until

WATCH = ("status", "--watch", "--interval", "0.1")


def start(machine: Machine, *arguments: str, **more: Any) -> subprocess.Popen[str]:
    environment = os.environ | {"PYTHONPATH": str(ROOT), "COLUMNS": "80", "LINES": "24"}
    command = [sys.executable, "-m", "cli", "--home", str(machine.home), *arguments]
    return subprocess.Popen(command, env=environment, text=True, **more)


def test_json_is_one_document_per_line_and_continues_across_a_stop(running: Machine) -> None:
    with start(running, "--json", *WATCH, stdout=subprocess.PIPE) as watch:
        out: IO[str] = watch.stdout  # type: ignore[assignment]
        try:
            read_until(out.readline, '"running": true')
            running.ok("down")
            # A stopping node may not respond, which is a different error.
            line = read_until(out.readline, '"hint": ".*mesh up').splitlines()[-1]
            error = json.loads(line)["error"]
            assert (error["code"], error["retryable"]) == ("unavailable", True)
            running.ok("up", *LOOPBACK_ONLY)
            line = read_until(out.readline, '"running": true').splitlines()[-1]
            assert json.loads(line)["data"]["running"] is True
        finally:
            watch.send_signal(signal.SIGINT)
        assert watch.wait(TIMEOUT_S) == 0


def test_each_refresh_is_a_block_without_a_terminal(running: Machine) -> None:
    with start(running, *WATCH, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as watch:
        out: IO[str] = watch.stdout  # type: ignore[assignment]
        seen = read_until(out.readline, r"(?s)problems none.*problems none")
        watch.send_signal(signal.SIGINT)
        assert watch.wait(TIMEOUT_S) == 0
        assert "\x1b" not in seen
        assert len(re.findall(r"^\d\d:\d\d:\d\d$", seen, re.MULTILINE)) == 2
        assert watch.stderr is not None and watch.stderr.read() == ""


def test_terminal_is_redrawn_and_ctrl_c_is_not_an_error(running: Machine) -> None:
    near, far = pty.openpty()

    def read() -> str:
        ready, _, _ = select.select([near], [], [], 0.1)
        return os.read(near, 65_536).decode() if ready else ""

    with start(running, *WATCH, stdin=far, stdout=far, stderr=far, start_new_session=True) as watch:
        try:
            seen = read_until(read, r"(?s)\x1b\[H.*\x1b\[J.*\x1b\[H.*\x1b\[J")
            frame = seen.split("\x1b[H")[1].split("\x1b[J")[0]
            assert len(frame.split("\n")) <= 24 and "Ctrl-C to stop" in frame
            running.ok("down")
            read_until(read, "the node is not running")
        finally:
            watch.send_signal(signal.SIGINT)
        assert watch.wait(TIMEOUT_S) == 0
        assert "Traceback" not in read_until(read, "")
    os.close(near)
    os.close(far)


def test_short_terminal_shows_the_problems(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("LINES", "3")
    _redraw(App(), "node\nmesh\n\nWRONG  all\n       → mend it\nnow")
    shown = capsys.readouterr().out
    assert "node" not in shown
    assert shown.count("\n") == 2 and "WRONG  all" in shown


def test_invalid_interval_is_refused(running: Machine) -> None:
    running.fails(2, "status", "--watch", "--interval", "0")


@pytest.mark.parametrize("arguments", [("status", "--watch")])
def test_watch_without_a_home_fails(
    machine: Callable[[str], Machine], arguments: tuple[str, ...]
) -> None:
    machine("nobody").fails(3, *arguments)
