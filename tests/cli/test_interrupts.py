"""Ctrl-C at any time ends a command promptly, with its exit code and without a traceback."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from cli.daemon import spawn
from cli.daemon.main import Options
from mesh.core.errors import LocalError
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

pytestmark = pytest.mark.new_interpreter


#: The guaranteed time from Ctrl-C to exit.
END_S_MAX = 1.0
TIMEOUT_S = 30.0


def begin(
    home: Path, *argv: str, launcher: Sequence[str] = ("-m", "cli"), **more: Any
) -> subprocess.Popen[str]:
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    return subprocess.Popen(
        [sys.executable, *launcher, "--home", str(home), *argv],
        env=environment | {"PYTHONPATH": str(ROOT)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        **more,
    )


def interrupt(process: subprocess.Popen[str]) -> tuple[int, str, float]:
    """Send SIGINT; return the exit code, standard error, and the seconds until the exit."""
    began_s = time.monotonic()
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=TIMEOUT_S)
    return process.returncode, err, time.monotonic() - began_s


def assert_prompt(attempt: Callable[[], float]) -> None:
    """Require that one of three attempts is fast enough, since the machine may be busy."""
    took = [attempt()]
    while took[-1] > END_S_MAX and len(took) < 3:
        took.append(attempt())
    assert took[-1] <= END_S_MAX, took


@pytest.mark.full
def test_interrupt_stops_a_foreground_node(founded: Machine) -> None:
    def attempt() -> float:
        node = begin(founded.home, "up", "--foreground", *LOOPBACK_ONLY)
        assert node.stdout is not None
        assert " is up at " in node.stdout.readline()
        code, err, took_s = interrupt(node)
        assert (code, err) == (0, "")
        return took_s

    assert_prompt(attempt)
    assert founded.ok("down")["was_running"] is False


@pytest.mark.full
def test_interrupt_stops_a_foreground_node_with_a_watcher(founded: Machine) -> None:
    """A stop must not wait for a stream, which never ends by itself."""

    def attempt() -> float:
        node = begin(founded.home, "up", "--foreground", *LOOPBACK_ONLY)
        assert node.stdout is not None
        assert " is up at " in node.stdout.readline()
        watch = begin(founded.home, "watch", "--cursor", "0")
        assert watch.stdout is not None
        founded.ok("create", "Seen")
        watch.stdout.readline()
        code, err, took_s = interrupt(node)
        assert (code, err) == (0, "")
        _, stderr = watch.communicate(timeout=TIMEOUT_S)
        assert watch.returncode == 7
        assert stderr.startswith("mesh: the node has stopped")
        return took_s

    assert_prompt(attempt)


def test_interrupt_ends_a_watch(running: Machine) -> None:
    running.ok("create", "Seen")

    def attempt() -> float:
        watch = begin(running.home, "watch", "--cursor", "0")
        assert watch.stdout is not None
        assert "Seen" in watch.stdout.readline()
        code, err, took_s = interrupt(watch)
        assert (code, err.strip()) == (0, "")
        return took_s

    assert_prompt(attempt)


#: The installed `mesh` script, modified to print a line when loading begins.
SCRIPT = """
import sys
from cli.start import main

class Announcer:
    def find_spec(name, *_):
        if name == "cli.main":
            print(flush=True)

sys.meta_path.insert(0, Announcer)
main()
"""


@pytest.mark.full
@pytest.mark.parametrize("argv", [("up", "--foreground", *LOOPBACK_ONLY), ("watch",), ("list",)])
def test_interrupt_during_command_loading(founded: Machine, argv: Sequence[str]) -> None:
    """After Python's own start-up, an interrupt prints at most our one line."""
    expected = [(0, ""), (1, "mesh: interrupted")]
    if argv[0] != "up":
        # A fast machine finishes the command before the interrupt arrives.
        uninterrupted = begin(founded.home, *argv)
        _, stderr = uninterrupted.communicate(timeout=TIMEOUT_S)
        expected.append((uninterrupted.returncode, stderr.strip()))
    codes = set()
    for delay_ms in range(2, 402, 25):
        process = begin(founded.home, *argv, launcher=("-c", SCRIPT))
        assert process.stdout is not None
        process.stdout.readline()
        time.sleep(delay_ms / 1_000)
        code, err, _ = interrupt(process)
        assert (code, err.strip()) in expected, (delay_ms, err)
        codes.add(code)
    assert 1 in codes
    assert founded.ok("status")["running"] is False


INTERRUPT = "os.kill(os.getpid(), signal.SIGINT)"
BEGIN = "import os, signal, sys, weakref\nfrom cli import interrupts\n"
INSTALL = BEGIN + "interrupts.install()\n"
MESSAGE = "mesh: interrupted\n"


@pytest.mark.parametrize(
    ("program", "code", "out", "err"),
    [
        pytest.param(INTERRUPT, 1, "", MESSAGE, id="anywhere"),
        pytest.param(
            f"class A: pass\na = A()\nw = weakref.ref(a, lambda _: {INTERRUPT})\ndel a",
            1,
            "",
            MESSAGE,
            id="where Python would swallow an exception",
        ),
        pytest.param(
            f"import trio\nasync def f(): {INTERRUPT}\ntrio.run(f)", 1, "", MESSAGE, id="in trio"
        ),
        pytest.param(
            f"with interrupts.exiting(3, 'said', '{{}}'): {INTERRUPT}",
            3,
            "{}\n",
            "said\n",
            id="ending",
        ),
        pytest.param(
            f"with interrupts.exiting(3, 'said'): pass\n{INTERRUPT}",
            1,
            "",
            MESSAGE,
            id="after ending",
        ),
        pytest.param(
            f"with interrupts.exiting(3, 'said'): interrupts.set_exit_code(5)\n{INTERRUPT}",
            5,
            "",
            "",
            id="decided",
        ),
        pytest.param(
            f"try:\n with interrupts.raising(): {INTERRUPT}\nfinally: print('undone')",
            -signal.SIGINT,
            "undone\n",
            None,
            id="raising",
        ),
        pytest.param(f"interrupts.ignore()\n{INTERRUPT}", 0, "", "", id="done"),
        pytest.param(
            f"interrupts.mark_output_started()\n"
            f"with interrupts.exiting(3, 'said', '{{}}'): {INTERRUPT}",
            3,
            "",
            "said\n",
            id="while it answers",
        ),
        pytest.param(
            f"with interrupts.deferred():\n {INTERRUPT}\n"
            " print('whole', flush=True)\nprint('more')",
            1,
            "whole\n",
            MESSAGE,
            id="held",
        ),
    ],
)
def test_interrupt_handler_behaviour(program: str, code: int, out: str, err: str | None) -> None:
    run = execute(INSTALL + program)
    assert (run.returncode, run.stdout) == (code, out)
    assert err is None or run.stderr == err


def test_python_handles_interrupts_until_the_handler_is_installed() -> None:
    run = execute(f"{BEGIN}\nwith interrupts.exiting(0): {INTERRUPT}")
    assert run.returncode == -signal.SIGINT
    assert "KeyboardInterrupt" in run.stderr


def test_file_that_replaced_stderr_is_left_unchanged(tmp_path: Path) -> None:
    file = tmp_path / "file"
    program = f"assert os.open({str(file)!r}, os.O_CREAT | os.O_WRONLY) == 2\n{INTERRUPT}"
    run = execute(INSTALL + program, preexec_fn=lambda: os.close(2))
    assert run.returncode == 1
    assert file.read_bytes() == b""


def execute(program: str, **more: Any) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program]
    return subprocess.run(
        command,
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        **more,
    )


def test_interrupted_json_output_is_one_document(founded: Machine) -> None:
    """The interrupt arrives when the call starts, before any output."""
    slow = (
        "import os, signal\nfrom cli import interrupts\n"
        "from cli.client import dispatch\ninterrupts.install()\n"
        f"dispatch.call = lambda *_, **__: {INTERRUPT}\n"
        f"from cli.main import main\nmain(['--home', {str(founded.home)!r}, '--json', 'list'])"
    )
    run = execute(slow)
    assert (run.returncode, run.stderr) == (1, MESSAGE)
    assert json.loads(run.stdout)["error"]["message"] == "interrupted"


@pytest.mark.full
@pytest.mark.parametrize(
    ("name", "code"), [("list", 0), ("status", 0), ("doctor", 1), ("create", 0)]
)
def test_interrupt_after_the_response_keeps_the_exit_code(
    founded: Machine, name: str, code: int
) -> None:
    """Nothing follows the JSON document, because the reported result has taken effect."""
    argv = [name, "Seen"] if name == "create" else [name]
    program = (
        "import os, signal\nfrom cli import app, interrupts\ninterrupts.install()\n"
        "done = app.App.done\n"
        f"def answer(*a, **k): done(*a, **k); {INTERRUPT}\n"
        "app.App.done = answer\n"
        f"from cli.main import main\nmain(['--home', {str(founded.home)!r}, '--json', *{argv}])"
    )
    run = execute(program)
    assert run.returncode == code
    assert "interrupted" not in run.stderr
    assert json.loads(run.stdout)["data"] is not None


def test_interrupt_reports_a_node_still_starting_in_background(founded: Machine) -> None:
    program = (
        "import os, signal\nfrom cli import interrupts\n"
        "from cli.daemon import spawn\ninterrupts.install()\n"
        f"spawn.start = lambda *_: {INTERRUPT}\n"
        f"from cli.main import main\nmain(['--home', {str(founded.home)!r}, 'up'])"
    )
    run = execute(program)
    assert run.returncode == 1
    assert run.stderr.startswith("mesh: interrupted; the node continues starting in the background")


def test_node_that_exits_during_startup_is_reported(
    founded: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is not reported as slow, although the pipe closes just before the exit code is known."""
    monkeypatch.setattr(sys, "executable", "/bin/false")
    for _ in range(5):
        with pytest.raises(LocalError, match=r"the node exited during its start \(exit 1\)"):
            spawn.start(Options(home=str(founded.home), listen=(), peers=()))


def test_ignored_sigint_stays_ignored(running: Machine) -> None:
    """A shell starts background commands with SIGINT ignored."""
    running.ok("create", "Seen")
    watch = begin(running.home, "watch", "--cursor", "0", preexec_fn=ignore_interrupts)
    assert watch.stdout is not None
    watch.stdout.readline()
    watch.send_signal(signal.SIGINT)
    running.ok("create", "More")
    while "More" not in (line := watch.stdout.readline()):
        assert line, "it has ended"
    watch.send_signal(signal.SIGTERM)
    watch.communicate(timeout=TIMEOUT_S)


def ignore_interrupts() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
