"""Pairing: two users admit a machine without a ticket by comparing a code."""

from __future__ import annotations

import os
import pty
import re
import subprocess
import sys
import time
from collections.abc import Callable

import pytest

from tests.acceptance.conftest import Networks
from tests.acceptance.machine import REPOSITORY, wait_equal
from tests.acceptance.netns import Host
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(180)]

CODE = re.compile(r"The code is +(\d{3} \d{3})")
WAIT_S_MAX = 40.0
AGENT = """
import mesh

with mesh.join(name="carl") as m:
    print("sees", [it.title for it in m.list(kind="task")])
    m.create("reply")
"""


class Terminal:
    """A command run on a pseudo-terminal, whose output can be read and answered."""

    def __init__(self, host: Host, *arguments: str, program: str = "") -> None:
        self.near, far = pty.openpty()
        run = ("-c", program) if program else ("-m", "cli")
        self.process = subprocess.Popen(
            [*host.prefix, sys.executable, *run, *arguments],
            cwd=REPOSITORY,
            env=host._environment({}),
            stdin=far,
            stdout=far,
            stderr=far,
        )
        os.close(far)
        self.text = ""

    def until(self, text: str) -> str:
        """Read until the output contains *text*, and return the output."""
        deadline_s = time.monotonic() + WAIT_S_MAX
        while text not in self.text:
            assert time.monotonic() < deadline_s, self.text
            self.text += os.read(self.near, 4096).decode()
        return self.text

    def type(self, text: str) -> None:
        self.text = ""
        os.write(self.near, f"{text}\n".encode())

    def end(self) -> int:
        code = self.process.wait(WAIT_S_MAX)
        os.close(self.near)
        return code


def has_join_request(host: Host) -> Callable[[], object]:
    return lambda: host.status()["requests"]


def test_pairing_admits_a_machine_after_code_comparison(network: Networks) -> None:
    a, b = network("ab")
    a.mesh("init", "--name", "acme", "--node-name", "anna")
    a.up()
    a.call("create", title="plan")
    joining = Terminal(b, "join", "--name", "carl")
    assert "acme" in joining.until("join it?")
    joining.type("y")
    wait_until(has_join_request(a), "a receives the request", within_s=WAIT_S_MAX)
    shown = " ".join(a.text("status").split())
    assert "wants to join" in shown and "mesh approve carl" in shown, shown
    approving = Terminal(a, "approve", "carl")
    codes = [CODE.findall(terminal.until("show the same?")) for terminal in (joining, approving)]
    assert codes[0] == codes[1] and len(codes[0]) == 1
    joining.type("y")
    approving.type("y")
    approving.until("✓ admitted carl")
    joining.until("✓ joined mesh")
    assert (joining.end(), approving.end()) == (0, 0)
    wait_equal([a, b], within_s=WAIT_S_MAX)
    assert [row["title"] for row in b.call("list")] == ["plan"]
    wait_until(lambda: not has_join_request(a)(), "the request is gone", within_s=WAIT_S_MAX)


def test_a_program_is_approved_once_and_then_starts_by_itself(network: Networks) -> None:
    a, b = network("ab")
    a.mesh("init", "--name", "acme", "--node-name", "anna")
    a.up()
    a.call("create", title="plan")
    joining = Terminal(b, program=AGENT)
    assert "acme" in joining.until("join it?")
    joining.type("y")
    wait_until(has_join_request(a), "a receives the request", within_s=WAIT_S_MAX)
    code = a.call("approve", who="carl")["code"]
    assert CODE.findall(joining.until("show the same?")) == [code]
    joining.type("y")
    assert a.call("approve", code=code)["done"]
    joining.until("sees ['plan']")
    assert joining.end() == 0
    assert [row["title"] for row in a.call("list", kind="task")] == ["plan", "reply"]
    again = Terminal(b, program=AGENT)
    again.until("sees ['plan', 'reply']")
    assert again.end() == 0
