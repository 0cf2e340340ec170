"""The web UI of a running node in a browser, and the work that it shows."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from mesh.api.socket import client
from mesh.storage.home import Home
from tests.browser import Browser, chromium
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.mesh.features.members import Member

MARKUP = "<img src=x onerror=\"document.title='owned'\">"
PNG = (
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJ"
    "AAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="
)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as found:
        yield found


@pytest.fixture
def driver(browser: Browser) -> Iterator[Browser]:
    """The shared browser. A test's windows are closed after it, so that they stop reconnecting."""
    first = browser.window_handles[0]
    yield browser
    for window in set(browser.window_handles) - {first}:
        browser.switch_to.window(window)
        browser.close()
    browser.switch_to.window(first)
    messages = [line["message"] for line in browser.get_log("browser")]
    assert not [text for text in messages if "Content Security" in text or "Uncaught" in text]


def call(machine: Machine, operation: str, **args: Any) -> Any:
    """Call a running node directly, which is much cheaper than a command."""
    path = Home(machine.home).find_socket()
    assert path is not None
    return client.call(path, operation, args, warn=len)


def create(machine: Machine, title: str, **args: Any) -> str:
    return str(call(machine, "create", title=title, **args)["id"])


def fail(machine: Machine, title: str, reason: str) -> str:
    task = create(machine, title, set={"max_retries": 0})
    call(machine, "claim", node=task, session="fixer")
    call(machine, "fail", node=task, session="fixer", reason=reason)
    return task


@contextmanager
def working(machine: Machine, folder: Path, *arguments: str) -> Iterator[None]:
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    command = [sys.executable, "-m", "cli", "--home", str(machine.home), "work", *arguments]
    environment |= {"PYTHONPATH": str(ROOT), "GIT_CONFIG_GLOBAL": os.devnull}
    with subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL) as worker:
        try:
            yield
        finally:
            worker.kill()


class Remote(Member):
    """A member that is called through its socket."""

    def __init__(self, machine: Machine) -> None:
        self.call = partial(call, machine)

    async def do(self, operation: str, /, session: str = "", **args: Any) -> Any:
        return self.call(operation, session=session or None, **args)


@pytest.fixture
def node(machine):
    anna = machine("anna")
    anna.ok("init")
    anna.ok("up", *LOOPBACK_ONLY)
    return anna
