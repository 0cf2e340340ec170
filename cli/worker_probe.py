"""
`mesh health --workers`: a liveness probe that reads the workers' status files, and asks no node.

The probe checks only the processes that it can see, so one container is not restarted because of a
worker in another.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from mesh.observe.processes import inspect_process
from mesh.storage.loop_registry import LoopRegistration, loop_registrations
from mesh.storage.worker_registry import Registration, registrations
from mesh.storage.worker_status import FROZEN_S, WorkerStatus, parse_status, why_restart

if TYPE_CHECKING:
    from mesh.features.monitoring.handlers import CheckResult, ProblemView


def check_workers(home: Path) -> CheckResult:
    began_s = time.monotonic()
    problems: list[ProblemView] = [
        {"found": reason, "remedy": "restart it"} for reason in _reasons(home)
    ]
    return {
        "check": "workers",
        "ok": not problems,
        "has_warning": False,
        "critical": True,
        "took_ms": round(1000 * (time.monotonic() - began_s), 1),
        "problems": problems,
    }


def _reasons(home: Path) -> Iterator[str]:
    workers: list[Registration | LoopRegistration] = [
        *registrations(home),
        *loop_registrations(home),
    ]
    for worker in workers:
        seen = inspect_process(worker.process.pid)
        written_s = worker.status_written_s()
        if seen is None or seen.process != worker.process or seen.is_over or written_s is None:
            continue
        status = parse_status(worker.read_status() or b"") or WorkerStatus()
        is_frozen = time.time() - written_s > FROZEN_S
        if reason := why_restart(worker.process.pid, status, is_frozen=is_frozen):
            yield reason
