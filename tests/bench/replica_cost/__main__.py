"""
Measure a replica's CPU time per task at the pace of 10,000 agents, beside the last release.

Each version gets the load of `tests.bench.capacity` as its own workers write it. It runs the whole
daemon on a clock that follows its own CPU time, and they take turns on the processor, so the
machine may be busy. The time includes the last snapshot, and leaves out what an idle node uses
after the load. Deferred work has two columns of its own: a first search, and the following minute.

This version also runs on each `--python`.

With `--slow 1`, the lag shows whether a node keeps up on a core like this one. The ratio then means
less, because a saturated node batches more and leaves work undone.
"""

from __future__ import annotations

import argparse
import json
import pickle
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

from attrs import evolve

from tests.bench.capacity.history import AgedHome
from tests.bench.capacity.homes import aged_home
from tests.bench.capacity.nodes import CURRENT, MODES, environment
from tests.bench.capacity.report import markdown
from tests.bench.measure import machine
from tests.bench.replica_cost.node import Cost, Load
from tests.released.release import LATEST

_AGED_TASKS: Final = 300
_TURN_S: Final = 0.25
_HEADER: Final = (
    *("", "CPU per task", "Ratio", "A first search", "The following minute", "Ratio of all"),
    *("Share of the core", "Lag, p99", "Local delay, p99", "Search", "Tasks", "Files copied"),
)


class Variant(NamedTuple):
    version: str = CURRENT
    python: str = sys.executable


VARIANTS: Final = {LATEST: Variant(LATEST), CURRENT: Variant()}


def compare(
    homes: Mapping[str, AgedHome],
    load: Load,
    folder: Path,
    variants: Mapping[str, Variant] = VARIANTS,
) -> dict[str, Cost]:
    """Return the cost of each variant, given a home for each version. They run in turns."""
    processes = {}
    with ExitStack() as stack:
        for number, (name, variant) in enumerate(variants.items()):
            aged = homes[variant.version]
            home = evolve(aged, path=shutil.copytree(aged.path, folder / f"home-{number}"))
            (job := folder / f"{number}.pickle").write_bytes(pickle.dumps((home, load)))
            command = [variant.python, "-m", "tests.bench.replica_cost.clock", str(job)]
            variables = environment(variant.version) | {"PYTHONHASHSEED": "1"}
            process = subprocess.Popen(command, env=variables, stdout=subprocess.PIPE)
            processes[name] = stack.enter_context(process)
            stack.callback(process.kill)
            process.send_signal(signal.SIGSTOP)
        while running := [it for it in processes.values() if it.poll() is None]:
            for process in running:
                process.send_signal(signal.SIGCONT)
                time.sleep(_TURN_S)
                process.send_signal(signal.SIGSTOP)
        if failed := [version for version, it in processes.items() if it.returncode]:
            raise RuntimeError(f"the node failed: {', '.join(failed)}")
        return {version: Cost(**json.load(it.stdout)) for version, it in processes.items()}


def _row(name: str, cost: Cost, base: Cost) -> tuple[str, ...]:
    return (
        name,
        f"{1e3 * cost.task_s:.2f} ms",
        f"{cost.task_s / base.task_s:.2f}",
        *(f"{1e3 * seconds:.2f} ms" for seconds in (cost.look_s, cost.later_s)),
        f"{sum(cost[:3]) / sum(base[:3]):.2f}",
        f"{cost.core:.0%}",
        *(f"{seconds:.2f} s" for seconds in (cost.lag_s, cost.delay_s, cost.search_s)),
        f"{cost.tasks:,}",
        f"{cost.copies:,}",
    )


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.replica_cost",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--modes", nargs="+", choices=MODES, default=("kilobyte", "serve"))
    add("--keep", type=Path, metavar="FOLDER", help="keep recordings and homes, and reuse them")
    add("--machines", type=int, default=100, metavar="N", help="of 100 agents each")
    add("--seconds", type=float, default=20.0, help="the length of the load")
    add("--slow", type=float, default=0.4, help="the node's seconds per second of CPU time")
    add("--agents", type=int, default=0, metavar="N", help="the node's own, with a task a minute")
    add("--python", nargs="+", default=(), metavar="PATH", help="further interpreters")
    add("--profile", action="store_true", help="list the functions that take the most time")
    options, rows = parser.parse_args(arguments), []
    load = Load(options.machines, options.seconds, options.slow, options.agents)
    load = load._replace(is_profiled=options.profile)
    variants = VARIANTS | {path: Variant(python=path) for path in options.python}
    for mode in options.modes:
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            kept = options.keep or Path(folder)
            homes = {it: aged_home(kept, it, mode, _AGED_TASKS) for it in VARIANTS}
            costs = compare(homes, load, Path(folder), variants)
        for name, cost in costs.items() if options.profile else ():
            print(f"{name}, {mode}:", *cost.profile, sep="\n", file=sys.stderr)
        rows += [_row(f"{name}, {mode}", cost, costs[LATEST]) for name, cost in costs.items()]
    print(f"{machine()}.\n\n{markdown(_HEADER, rows)}")


if __name__ == "__main__":
    main(sys.argv[1:])
