"""
Report output: one seed in full, with meters, and a summary of all seeds.

The charts are drawn from the same plain values as the JSON file, so they always match it.
"""

from __future__ import annotations

import json
import platform
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import attrs
from attrs import frozen

from simulations.faults.sampling import REGIONAL, region_hosts
from simulations.memory import own_peak_memory
from simulations.meters import SAMPLES_MAX, Meters
from simulations.run import Plan, Result, attempt, strikes_of
from simulations.shrink import command_of
from simulations.strike import Strike
from simulations.watch import Watcher
from simulations.world import SECOND_US, World

#: The virtual seconds that a run needs beyond its minutes, for connecting and healing.
_OVERHEAD_S: Final = 60.0
SCHEMA_VERSION: Final = 1


def of_run(plan: Plan, result: Result, meters: Meters) -> dict[str, Any]:
    """Return the full data of one run."""
    hosts = meters.world.hosts
    least = meters.received
    strikes = strikes_of(plan)
    chosen = range(len(strikes)) if plan.only is None else plan.only
    return {
        "title": result.title,
        "command": command_of(plan),
        "result": as_data(result),
        "hosts": [host.name for host in hosts],
        "sent": [{"messages": m, "bytes": b} for m, b in meters.world.network.sent],
        "kinds": {
            kind: {"messages": meters.kinds[kind], "bytes": meters.octets[kind]}
            for kind in sorted(meters.kinds)
        },
        "entries_carried": meters.carried,
        "entries_least": least,
        "redundancy": round(meters.carried / least, 3) if least else None,
        "high_water": dict(sorted(meters.high_water.items())),
        "strikes": [_strike_data(meters.world, strikes[at]) for at in chosen],
        "faults": [[round(at_s, 3), kind] for at_s, kind in meters.faults],
        "samples": {
            "at_s": [round(sample.at_s, 3) for sample in meters.samples],
            "reach": [sample.reach for sample in meters.samples],
            "states": [sample.states for sample in meters.samples],
            "frontiers": [sample.frontiers for sample in meters.samples],
            "queues": {
                name: [sample.queues.get(name, 0) for sample in meters.samples]
                for name in sorted(meters.high_water)
            },
        },
    }


def _strike_data(world: World, strike: Strike) -> dict[str, Any]:
    """Return a strike as JSON values, with the hosts that it affects, after region selection."""
    hosts = region_hosts(world, strike) if strike.kind in REGIONAL else strike.hosts
    return {**attrs.asdict(strike), "hosts": list(hosts)}


def as_data(result: Result) -> dict[str, Any]:
    """Return the result of a simulation run as JSON values."""
    return {**attrs.asdict(result), "violations": list(result.violations)}


def of_all(results: Sequence[Result]) -> dict[str, Any]:
    """Return a summary of many runs, by seed."""
    ordered = sorted(results, key=lambda result: result.seed)
    faults: dict[str, int] = {}
    for result in ordered:
        for kind, count in result.faults.items():
            faults[kind] = faults.get(kind, 0) + count
    return {
        "runs": len(ordered),
        "violations": sum(bool(result.violations) for result in ordered),
        "virtual_s": round(sum(result.virtual_s for result in ordered), 1),
        "converged_after_s": [result.converged_after_s for result in ordered],
        "faults": dict(sorted(faults.items())),
        "results": [as_data(result) for result in ordered],
    }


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
    memory_mb = own_peak_memory() >> 20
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
        "schema_version": SCHEMA_VERSION,
        "run": of_run(shown.plan, shown.result, shown.meters),
        "all": of_all(results),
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
