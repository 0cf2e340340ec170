"""Shared tools of the benchmarks: timing, percentiles, memory, and result tables."""

from __future__ import annotations

import gc
import os
import platform
import sqlite3
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from importlib import metadata
from pathlib import Path
from typing import Final

from attrs import frozen

#: The best of this many runs is reported, because other load only ever slows a run down.
RUNS: Final = 5
SEED: Final = 48213


@frozen
class Row:
    """One figure: what was measured, on which system and input size, and its target if any."""

    what: str
    system: str
    size: str
    value: float
    unit: str
    target: str = ""


@frozen
class Curve:
    """The growth of one cost as (input size, seconds), and its expected order."""

    what: str
    points: tuple[tuple[int, float], ...]
    bound: str


@frozen
class Results:
    """The results of one benchmark."""

    rows: tuple[Row, ...] = ()
    curves: tuple[Curve, ...] = ()


@frozen(order=True)
class Timing:
    """The wall-clock time and the CPU time of an action, in seconds."""

    wall_s: float
    cpu_s: float


def best(run: Callable[[], Timing], *, runs: int = RUNS) -> Timing:
    """Call *run* repeatedly, and return the least of each of its times."""
    found = [run() for _ in range(runs)]
    return Timing(min(t.wall_s for t in found), min(t.cpu_s for t in found))


def timed(action: Callable[[], object]) -> Timing:
    """Collect garbage, and then time *action*."""
    gc.collect()
    start, cpu = time.perf_counter(), time.process_time()
    action()
    return Timing(time.perf_counter() - start, time.process_time() - cpu)


def percentile(values: Iterable[float], part: float) -> float:
    """Return the value that a share *part* (0 to 1) of *values* do not exceed."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(part * len(ordered)))]


def rss_bytes(process: int | str = "self") -> int:
    """Return the resident memory of a process."""
    pages = int(Path(f"/proc/{process}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process, from its CPU clock (Linux)."""
    return time.clock_gettime((~pid << 3) | 2)


def _processor() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.processor()
    named = (line.partition(":")[2].strip() for line in lines if line.startswith("model name"))
    return next(named, platform.processor())


def machine() -> str:
    """Describe the processor, the operating system and the versions of Python and SQLite."""
    return (
        f"{_processor()}, {os.cpu_count()} cores, {platform.system()} {platform.release()},"
        f" Python {sys.version.split()[0]}, SQLite {sqlite3.sqlite_version}"
    )


def version_of(distribution: str) -> str:
    """Return the installed version of a distribution; empty if it is not installed."""
    try:
        return metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return ""


def table(rows: Sequence[Row]) -> str:
    """Format rows as a Markdown table."""
    lines = [
        "| what | system | input | figure | target |",
        "| --- | --- | --- | ---: | --- |",
    ]
    for row in rows:
        figure = f"{row.value:,.3g}" if row.value < 100 else f"{row.value:,.0f}"
        lines.append(
            f"| {row.what} | {row.system} | {row.size} | {figure} {row.unit} | {row.target} |"
        )
    return "\n".join(lines)
