"""
`mesh health --workers`: a liveness probe that reads the workers' status files, and asks no node.

The probe checks only the processes of its own container, so that container is not restarted because
of a worker in another.
"""

from __future__ import annotations

import os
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
        if _is_in_another_container(worker.process.pid):
            continue
        status = parse_status(worker.read_status() or b"") or WorkerStatus()
        is_frozen = time.time() - written_s > FROZEN_S
        if reason := why_restart(worker.process.pid, status, is_frozen=is_frozen):
            yield reason


def _is_in_another_container(pid: int) -> bool:
    """Whether a visible process is in another container of a pod with `shareProcessNamespace`."""
    # Elsewhere, a service with `PrivateTmp` has mounts of its own too, and must still be checked.
    if "KUBERNETES_SERVICE_HOST" not in os.environ:
        return False
    try:
        return Path(f"/proc/{pid}/ns/mnt").readlink() != Path("/proc/self/ns/mnt").readlink()
    except OSError:  # It is another user's.
        return True
