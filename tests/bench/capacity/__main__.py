"""
Measure how many agents a mesh carries, with the traffic of real workers on an aged home.

For each version and mode, a worker's entries are recorded and then replayed with fresh ids: first
into a home, as its history, and then to the running node, as the work of N other machines. Each has
100 agents that finish a task a minute, and the node runs 20 with real workers. N grows until
replication lag or the delay of local calls reaches one second (99th percentile), or until the
search index is ten seconds behind, or a search waits that long. The greatest N is then held for two
minutes. Further holds find the most that the node serves for that long, to within 5 %.

Tasks are tiny in the modes `plain` and `land`. In `kilobyte`, which uses no git, each has a
description and a result of that size. These three are tasks of `mesh work`, of which each other
machine has only four running.

The mode `serve` is harder. Python agents run tasks of a minute under a hard budget, with an input
and a result of a kilobyte, and attach a file. The node runs 100 of them, and must copy its share of
the other machines' files within 30 s.

The mode `design` is the design's whole load. Each of those agents also reports its progress ten
times a second, and the cost of six model calls for each task. All machines share one backlog, in
which each keeps 20 tasks waiting.

Building a home takes up to 20 minutes, and each trial about 15.
"""

from __future__ import annotations

import argparse
import math
import os
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from itertools import cycle, product
from pathlib import Path

from tests.bench.capacity import report
from tests.bench.capacity.homes import aged_home
from tests.bench.capacity.nodes import CURRENT, MODES
from tests.bench.capacity.trial import Plan, run_trial
from tests.bench.capacity.workload import PYTHON_MODES
from tests.bench.measure import machine
from tests.released.release import LATEST


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.capacity",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--versions", nargs="+", choices=(CURRENT, LATEST), default=(CURRENT, LATEST))
    add("--modes", nargs="+", choices=MODES, default=PYTHON_MODES)
    add("--tasks", type=int, default=100_000, help="finished tasks in each home")
    add("--keep", type=Path, metavar="FOLDER", help="keep recordings and homes, and reuse them")
    add("--machines", nargs="+", type=int, default=(), metavar="N", help="run only these N")
    add("--seconds", type=float, default=15.0, help="measured time of each step")
    add("--near", nargs="+", type=int, default=[4], metavar="N", help="first N of each search")
    add("--search", type=float, default=math.inf, metavar="SECONDS", help="limit of each search")
    add("--hold", type=float, default=120.0, metavar="SECONDS", help="time of the last step")
    add("--plot", type=Path, metavar="FILE", help="write an SVG plot")
    options, results, load = parser.parse_args(arguments), {}, os.getloadavg()[0]
    for (mode, version), near in zip(product(options.modes, options.versions), cycle(options.near)):
        name = f"{'This version' if version == CURRENT else version}, {mode}"
        on_step = partial(print, f"{name}:", file=sys.stderr)
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            aged = aged_home(options.keep or Path(folder), version, mode, options.tasks)
            times = {"hold_s": options.hold, "search_s": options.search}
            jobs = MODES[mode].local_jobs
            plan = Plan(options.seconds, options.machines, jobs, near, on_step=on_step, **times)
            results[name] = run_trial(aged, Path(folder), plan)
        print(report.tables({name: results[name]}), file=sys.stderr)
    print(f"{machine()}. Load average before the run: {load:.1f}.\n\n{report.tables(results)}")
    if options.plot:
        options.plot.write_text(report.svg(results))


if __name__ == "__main__":
    main(sys.argv[1:])
