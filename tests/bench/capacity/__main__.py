"""
Measure how many agents a mesh carries, with the traffic of real `mesh work` on an aged home.

For each version and mode, a worker's entries are recorded and then replayed with fresh ids: first
into a home, as its history, and then to the running node, as the work of N other machines. Each has
100 agents that finish a task a minute, and the node runs 20 with real workers. N grows until
replication lag or the delay of local calls reaches one second (99th percentile).

Building each home takes up to 20 minutes, and each trial about four.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from itertools import product
from pathlib import Path

from tests.bench.capacity import report
from tests.bench.capacity.homes import aged_home
from tests.bench.capacity.nodes import CURRENT, MODES
from tests.bench.capacity.trial import Plan, run_trial
from tests.bench.measure import machine
from tests.released.release import COMMITS, LATEST


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.capacity",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--versions", nargs="+", choices=(CURRENT, *COMMITS), default=(CURRENT, LATEST))
    add("--modes", nargs="+", choices=MODES, default=tuple(MODES))
    add("--tasks", type=int, default=100_000, help="finished tasks in each home")
    add("--keep", type=Path, metavar="FOLDER", help="keep recordings and homes, and reuse them")
    add("--machines", nargs="+", type=int, default=(), metavar="N", help="run only these N")
    add("--seconds", type=float, default=15.0, help="measured time of each step")
    add("--plot", type=Path, metavar="FILE", help="write an SVG plot")
    options, results, load = parser.parse_args(arguments), {}, os.getloadavg()[0]
    for mode, version in product(options.modes, options.versions):
        name = f"{'This version' if version == CURRENT else version}, {mode}"
        on_step = partial(print, f"{name}:", file=sys.stderr)
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            aged = aged_home(options.keep or Path(folder), version, mode, options.tasks)
            plan = Plan(options.seconds, options.machines, on_step=on_step)
            results[name] = run_trial(aged, Path(folder), plan)
    print(f"{machine()}. Load average before the run: {load:.1f}.\n\n{report.tables(results)}")
    if options.plot:
        options.plot.write_text(report.svg(results))


if __name__ == "__main__":
    main(sys.argv[1:])
