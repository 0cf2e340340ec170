"""`mesh work` in the background."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.cli.machine import ROOT, Machine
from tests.waiting import wait_until


@contextmanager
def worker(machine: Machine, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """`mesh work` in the background."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(machine.home), "work", *arguments],
        stdout=subprocess.PIPE,
        text=True,
        cwd=machine.home.parent,
        env=environment | {"PYTHONPATH": str(ROOT)},
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for(machine: Machine, title: str, status: str) -> None:
    def has_status() -> bool:
        return machine.ok("show", f"/acme/{title}")["status"] == status

    wait_until(has_status, f"{title} is {status}", within_s=15)
