"""The operation `health`."""

from __future__ import annotations

from contextlib import suppress
from typing import TypedDict

import trio

from mesh.core.errors import MeshError
from mesh.features.index.service import ready_index
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import backup_folder_of, run_check
from mesh.operations.args import HealthArgs
from mesh.operations.context import Context


class ProblemView(TypedDict):
    """A problem that a health check found, and how to fix it."""

    found: str
    remedy: str


class CheckResult(TypedDict):
    """The outcome of one health check."""

    check: str
    ok: bool
    critical: bool
    took_ms: float
    problems: list[ProblemView]


async def health(context: Context, _: HealthArgs) -> list[CheckResult]:
    """Run every health check now."""
    results: list[CheckResult] = []
    folder = backup_folder_of(context.node)
    # The check `landing` reads the index only if there is one.
    with suppress(MeshError):
        await ready_index(context.node)
    for check in CHECKS:
        started_s = trio.current_time()
        problems = await run_check(context.node, check, folder)
        results.append(
            {
                "check": check.name,
                "ok": not problems,
                "critical": check.is_critical,
                "took_ms": round(1000 * (trio.current_time() - started_s), 1),
                "problems": [
                    {"found": problem.found, "remedy": problem.remedy} for problem in problems
                ],
            }
        )
    return results
