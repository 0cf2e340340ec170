"""The operations `health` and `logs`."""

from __future__ import annotations

from contextlib import suppress
from typing import TypedDict

import trio

from capability.ids import WorknodeId
from mesh.core.errors import MeshError, NotFound
from mesh.features.files.log_reader import LogChunk, LogSource, read_log
from mesh.features.index.service import lagging_index
from mesh.features.monitoring.alerts import Problem
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import backup_folder_of, run_check
from mesh.features.processes.handlers import is_process, output_of
from mesh.features.pruning.status import warn_of_pruning
from mesh.features.reporting.problems import warnings
from mesh.operations.args import HealthArgs, LogsArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.state.record import CLAIMABLE


class ProblemView(TypedDict):
    """A problem that a health check found, and how to fix it."""

    found: str
    remedy: str


class CheckResult(TypedDict):
    """The outcome of one health check."""

    check: str
    ok: bool
    #: Whether a warning of the response is about what this check covers.
    has_warning: bool
    critical: bool
    took_ms: float
    problems: list[ProblemView]


async def health(context: Context, _: HealthArgs) -> list[CheckResult]:
    """Run every health check now."""
    results: list[CheckResult] = []
    folder = backup_folder_of(context.node)
    # The check `tasks` reads the index only if there is one.
    with suppress(MeshError):
        await lagging_index(context.node)
    for check in CHECKS:
        if check.is_warning or check.is_news or not check.applies(context.node):
            continue
        started_s = trio.current_time()
        problems = await run_check(context.node, check, folder)
        # A node removes its socket when it stops in good order.
        if check.name == "node" and not context.is_running and context.node.home.find_socket():
            remedy = f"see {context.node.home.log_path}, then run mesh up; or run mesh down"
            problems = [Problem("", "the node was killed or has crashed", remedy)]
        results.append(
            {
                "check": check.name,
                "ok": not problems,
                "has_warning": False,
                "critical": check.is_critical,
                "took_ms": round(1000 * (trio.current_time() - started_s), 1),
                "problems": [
                    {"found": problem.found, "remedy": problem.remedy} for problem in problems
                ],
            }
        )
    # A node that fails a critical check may not answer further questions.
    if all(result["ok"] for result in results if result["critical"]):
        with suppress(MeshError):
            await _warn_of_checks(context, folder)
            warn_of_pruning(context)
            about_workers = await warnings.worker_warnings(context, expects_worker=True)
            for text in (*about_workers, *await warnings.other_warnings(context)):
                context.warn(text)
            for result in results:
                result["has_warning"] = result["check"] == "workers" and bool(about_workers)
    return results


async def _warn_of_checks(context: Context, backup_folder: str) -> None:
    for check in (check for check in CHECKS if check.only_warns):
        for problem in await run_check(context.node, check, backup_folder):
            context.warn(f"{problem.found}; {problem.remedy}")


async def logs(context: Context, args: LogsArgs) -> LogChunk:
    """Read the last lines of a process's or task's output, or continue from byte `after`."""
    name = args["name"]
    if not is_process(context, name) and (task := _task_named(context, name)) is not None:
        return await read_log(context, task, args)
    path, is_over = output_of(context, name)
    source = LogSource.of_file(path, is_over=is_over)
    read = source.transcript if args["transcript"] else source.chunk
    return await read(args["after"], args["lines"])


def _task_named(context: Context, name: str) -> WorknodeId | None:
    replica = context.node.replica
    try:
        item = resolve(replica, name)
    except NotFound:
        return None
    return item if kind_of(replica.store, item) in CLAIMABLE else None
