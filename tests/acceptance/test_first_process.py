"""`mesh` as process 1 of a container reaps orphans, and keeps its signals and exit codes."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.api.socket.client import is_served
from mesh.storage.home import Home
from tests.acceptance.systemd import skip_reason
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.skipif(bool(skip_reason()), reason="needs namespaces")]

ISOLATED = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
#: Counts the zombies, leaves two helpers behind, and fails the task "Bad".
AGENT = """
grep -l '^State:.Z' /proc/[0-9]*/status 2>/dev/null | wc -l >> "$0"
sleep 300 >/dev/null 2>&1 &
(true &)
[ "$MESH_TASK_TITLE" != Bad ] || exit 42
"""
#: Prints each signal that it gets, and ends as its argument says after SIGTERM.
PROGRAM = """
import os, signal, sys
from cli.first_process import fork_command
fork_command()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM})
print("ready", flush=True)
while (number := signal.sigwait({signal.SIGINT, signal.SIGTERM})) != signal.SIGTERM:
    print("got", number.name, flush=True)
exec(sys.argv[1])
"""


@pytest.fixture
def machine(tmp_path):
    machine = Machine(tmp_path / "home")
    machine.ok("init")
    yield machine
    machine.end()


def start(machine, *argv, **options):
    environment = {**os.environ, "MESH_HOME": str(machine.home), "PYTHONPATH": str(ROOT)}
    argv = [*ISOLATED, sys.executable, "-m", "cli", *argv]
    return subprocess.Popen(argv, cwd=machine.home.parent, env=environment, **options)


def children(pid):
    return [int(it) for it in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_a_worker_leaves_no_zombies_and_gets_its_commands_exit_codes(machine, tmp_path):
    machine.ok("up", *LOOPBACK_ONLY)
    for title in ("One", "Two", "Three"):
        machine.ok("create", title)
    bad = machine.ok("create", "Bad", "--set", "max_retries=0")["id"]
    counts = tmp_path / "zombies"
    with start(machine, "work", "--until-empty", "--", "sh", "-c", AGENT, counts) as worker:
        worker.wait(60)
    assert counts.read_text().split() == ["0"] * 4
    assert machine.ok("show", bad)["stage"] == "failed"
    assert "42" in machine.run("show", bad).stdout


def test_a_node_reaps_the_orphans_of_other_commands_in_its_container(machine):
    with start(machine, "up", "--foreground", *LOOPBACK_ONLY) as container:
        try:
            wait_until(lambda: is_served(Home(machine.home).find_socket()), "the node is up")
            (first,) = children(container.pid)
            subprocess.run(["nsenter", f"-t{first}", "-p", "sh", "-c", "sleep 0.2 &"], check=True)
            wait_until(lambda: len(children(first)) == 1, "only the node is left")
            os.kill(first, signal.SIGTERM)
            assert container.wait(30) == 0
        finally:
            container.kill()


@pytest.mark.parametrize(("end", "code"), [("sys.exit(7)", 7), ("os.kill(os.getpid(), 9)", 137)])
def test_ctrl_c_arrives_once_and_the_exit_code_is_kept(end, code):
    ours, theirs = pty.openpty()
    argv = [*ISOLATED, "setsid", "--ctty", sys.executable, "-c", PROGRAM, end]
    with (
        os.fdopen(ours, "wb", buffering=0) as keyboard,
        os.fdopen(theirs, "rb") as terminal,
        subprocess.Popen(argv, cwd=ROOT, stdin=terminal, stdout=subprocess.PIPE) as container,
    ):
        try:
            assert container.stdout.readline() == b"ready\n"
            (first,) = children(container.pid)
            keyboard.write(b"\x03")
            assert container.stdout.readline() == b"got SIGINT\n"
            os.kill(first, signal.SIGTERM)
            assert (container.stdout.read(), container.wait(30)) == (b"", code)
        finally:
            container.kill()
