"""
Count the function calls of each load, and fail if they are over 5 % above the stored count.

The counts hold for Python 3.15 and the pinned packages. A commit that raises one says why.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import pkgutil
import sys
import tempfile
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final

from mesh.testing.virtual.patches import virtual_time
from mesh.testing.virtual.turns import patiently
from tests.bench.call_counts import loads, replica, stored
from tests.bench.call_counts.counter import CallCounter

LOADS: Final = {
    "batch": loads.batch,
    "typed": loads.typed,
    "single": loads.single,
    "step": loads.step,
    "replica-serve": replica.under_serve,
    "replica-work": replica.under_work,
}


def _count(load: str, seed: int) -> stored.Calls:
    with tempfile.TemporaryDirectory(prefix="calls-") as folder, virtual_time(seed), patiently():
        counter = CallCounter()
        units = LOADS[load](Path(folder), counter)
        return {name: calls / units for name, calls in counter.calls().items()}


def _import_features() -> None:
    """Import now what a node would import during a load, since that is no cost of a task."""
    for package in ("mesh.features", "mesh.api.sdk"):
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.bench.call_counts", description=__doc__)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=f"some of {', '.join(LOADS)}")
    parser.add_argument("--write", action="store_true", help="store these counts")
    parser.add_argument("--seed", type=int, default=1, help="decides ids and the order of threads")
    parser.add_argument("--top", type=int, default=0, metavar="N", help="list the N most called")
    options = parser.parse_args()
    if unknown := set(options.loads) - LOADS.keys():
        parser.error(f"no such load: {', '.join(sorted(unknown))}")
    if sys.version_info[:2] != (3, 15):
        parser.error("this needs Python 3.15, since other versions make other calls")
    _import_features()
    names, counts, has_grown = options.loads or list(LOADS), stored.read(), False
    # Each load has a process of its own, so that it finds no cache filled by another.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        measured = pool.imap(partial(_count, seed=options.seed), names)
        for name, calls in zip(names, measured, strict=True):
            before, counts[name] = counts.get(name, {}), calls
            print(f"{name}: {sum(calls.values()):,.0f} calls, {sum(before.values()):,.0f} stored")
            for function in sorted(calls, key=calls.__getitem__, reverse=True)[: options.top]:
                print(f"{calls[function]:8.0f}  {function}")
            if stored.is_too_many(calls, before) and not options.write:
                has_grown = True
                print(*stored.grown(calls, before), sep="\n")
    if options.write:
        stored.write(counts)
    if has_grown:
        print("If the calls are needed, store them: python -m tests.bench.call_counts --write")
    return int(has_grown)


if __name__ == "__main__":
    # The order of sets decides some calls.
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
