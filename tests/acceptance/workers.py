"""Workers on the hosts of a network, and waiting for their tasks."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import Host
from tests.mesh.worker.git.projects import ENVIRONMENT
from tests.waiting import wait_until

JOBS = 4
ALL_DONE_S_MAX = 120.0


@contextmanager
def started(
    host: Host, folder: Path, *arguments: str, prefix: tuple[str, ...] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    variables = {**ENVIRONMENT, "LEDGER": str(folder.parent / "ledger"), "HOST": host.name}
    command = prefix or (sys.executable, "-m", "cli")
    with (
        (folder.parent / f"{host.name}.log").open("ab") as log,
        subprocess.Popen(
            [*host.prefix, *command, *arguments],
            cwd=folder,
            env=host._environment(variables),
            stdout=log,
            stderr=log,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def workers(
    hosts: Sequence[Host], command: str, *options: str
) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Run `mesh work` on each host for the duration of the block."""
    arguments = ("work", "--jobs", str(JOBS), *options, "--", "sh", "-c", command)
    running = [
        subprocess.Popen(
            [*host.prefix, sys.executable, "-m", "cli", *arguments],
            cwd=REPOSITORY,
            env=host._environment({}),
            stdout=subprocess.DEVNULL,
        )
        for host in hosts
    ]
    try:
        yield running
    finally:
        for process in running:
            process.kill()
            process.wait()


def wait_done(host: Host, todo: Sequence[str]) -> list[dict[str, Any]]:
    def remaining() -> int:
        return sum(host.call("backlog").values())

    wait_until(
        lambda: not remaining(), "all done", within_s=ALL_DONE_S_MAX, pause_s=0.5, details=remaining
    )
    shown = [host.call("show", node=task) for task in todo]
    assert {task["status"] for task in shown} == {"completed"}
    return shown
