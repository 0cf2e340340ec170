"""
Measure how many agents a mesh carries, on one machine and in under ten minutes.

One real node serves 100 agents while it receives the pre-signed traffic of N other machines with
100 agents each. Every agent finishes a task a minute and reports progress ten times a second. N
grows until replication lag or the delay of local calls reaches one second (99th percentile).

Systems:
  current       agents report by the SDK's best-effort rule, so one report a second is sent
  release       0.1.0, which has no best-effort call, so all ten are sent and acknowledged
  sqlite        one plain SQLite file for all agents, with one report a second
  acknowledged  this version, with all ten reports of the local agents sent and acknowledged
  sdk           like `current`, through the Python SDK instead of a persistent socket (not run
                by default)
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.api.sdk.work import REPORT_S as BEST_EFFORT_S
from tests.bench.capacity import report, sqlite_file
from tests.bench.capacity.workload import Result
from tests.bench.commands import REPOSITORY
from tests.bench.measure import machine
from tests.released.release import RELEASE, release_environment

#: SQLite has no periodic work, so a shorter run shows its limit.
_SQLITE_S_MAX: Final = 6.0


@frozen
class System:
    """What is measured, for which numbers of other machines, and when no further run starts."""

    label: str
    machines: Sequence[int]
    budget_s: float


SYSTEMS: Final = {
    "current": System("This version", (0, 24, 49, 74, 99, 124, 149, 199), 210),
    "release": System(f"Release {RELEASE}", (0, 1, 2, 4, 6, 9), 110),
    "sqlite": System("One SQLite file", (0, 4, 9, 14, 19, 29, 49, 99), 40),
    "acknowledged": System("This version, every report acknowledged", (0, 24, 49, 99), 55),
    "sdk": System("This version, Python SDK", (0, 49, 99), 70),
}
DEFAULT: Final = ("current", "release", "sqlite", "acknowledged")


@contextmanager
def _runner(name: str, folder: Path, seconds: float) -> Iterator[Callable[[int], Result]]:
    """Yield a function that runs the system's load once, with a number of other machines."""
    if name == "sqlite":
        pace = {"seconds": min(seconds, _SQLITE_S_MAX), "report_s": BEST_EFFORT_S}
        yield lambda count: sqlite_file.measure(folder / f"{count}.db", count, **pace)
        return
    environment = os.environ | (release_environment() if name == "release" else {})
    # The release has no `tests`, so the benchmark itself always comes from this checkout.
    paths = (environment.get("PYTHONPATH"), str(REPOSITORY))
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    options = {"seconds": seconds, "sends_all": name == "acknowledged", "uses_sdk": name == "sdk"}
    command = [sys.executable, "-m", "tests.bench.capacity.trial", folder, json.dumps(options)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, env=environment, **pipes) as process:

        def run(count: int) -> Result:
            print(count, file=process.stdin, flush=True)
            if not (line := process.stdout.readline()):
                raise SystemExit(f"{name}: the run with {count} other machines failed")
            return Result(**json.loads(line))

        yield run


def measure(name: str, seconds: float, machines: Sequence[int] | None) -> list[Result]:
    """Add machines until the system is overloaded or its time is up, or run exactly *machines*."""
    system, runs, began_s = SYSTEMS[name], [], time.monotonic()
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as folder,
        _runner(name, Path(folder), seconds) as run,
    ):
        for count in sorted(set(machines or system.machines)):
            runs.append(run(count))
            print(f"{name}: {runs[-1]}", file=sys.stderr, flush=True)
            is_late = time.monotonic() - began_s > system.budget_s
            if not machines and (is_late or not runs[-1].keeps_up):
                break
    return runs


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.capacity",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=DEFAULT)
    parser.add_argument("--machines", nargs="+", type=int, metavar="N", help="run only these N")
    parser.add_argument("--seconds", type=float, default=15.0, help="measured time of each run")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="write an SVG plot")
    options = parser.parse_args(arguments)
    load = os.getloadavg()[0]
    results = {
        SYSTEMS[name].label: measure(name, options.seconds, options.machines)
        for name in options.systems
    }
    print(f"{machine()}. Load average before the run: {load:.1f}.\n\n{report.tables(results)}")
    if options.plot:
        options.plot.write_text(report.svg(results))


if __name__ == "__main__":
    main(sys.argv[1:])
