"""Report output: one seed in full, with meters, and a summary of all seeds."""

from __future__ import annotations

import json
import platform
import resource
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from attrs import frozen

from simulations.meters import SAMPLES_MAX, Meters
from simulations.report import report_data
from simulations.run import Plan, Result, attempt
from simulations.watch import Watcher
from simulations.world import SECOND_US, World

#: The virtual seconds that a run needs beyond its minutes, for connecting and healing.
_OVERHEAD_S: Final = 60.0


class MatplotlibMissing(Exception):
    """matplotlib is not installed."""

    def __init__(self) -> None:
        super().__init__(
            "the report needs matplotlib: pip install matplotlib "
            "(with pipx: pipx inject worknode-mesh matplotlib)"
        )


@frozen
class Measured:
    """A metered run and the resources that it used."""

    plan: Plan
    result: Result
    meters: Meters
    cpu_s: float
    memory_mb: int


def measure(plan: Plan, *, watchers: Sequence[Callable[[World], Watcher]] = ()) -> Measured:
    """Run a simulation while sampling the data for a report; *watchers* adds further watchers."""
    created: list[Meters] = []
    began_s = time.process_time()
    every_us = round((plan.minutes * 60 + _OVERHEAD_S) * SECOND_US / SAMPLES_MAX)

    def meters(world: World) -> Meters:
        created.append(Meters(world, every_us))
        return created[0]

    result = attempt(plan, watchers=[meters, *watchers])
    cpu_s = round(time.process_time() - began_s, 1)
    memory_mb = round(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024)
    return Measured(plan, result, created[0], cpu_s, memory_mb)


def write(folder: Path, shown: Measured, results: Sequence[Result]) -> Path:
    """
    Write the simulation report as `report.html` and `report.json`, and return the HTML's path.

    Args:
        folder: Created if it is missing.
        shown: The run to show in full.
        results: The results of all runs.

    Raises:
        MatplotlibMissing: matplotlib is not installed.
        OSError: The folder is not writable.
    """
    try:
        from simulations.report.page import page  # noqa: PLC0415 - an extra, and heavy
    except ImportError as error:
        raise MatplotlibMissing from error
    data: dict[str, Any] = {
        "schema_version": report_data.SCHEMA_VERSION,
        "run": report_data.of_run(shown.plan, shown.result, shown.meters),
        "all": report_data.of_all(results),
        "machine": {
            "cpu_s": shown.cpu_s,
            "memory_mb": shown.memory_mb,
            "python": platform.python_version(),
        },
    }
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "report.json").write_text(json.dumps(data) + "\n", encoding="utf-8")
    path = folder / "report.html"
    text = page(data["run"], data["all"], data["machine"])
    path.write_text(text, encoding="utf-8")
    return path
