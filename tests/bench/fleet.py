"""
`python -m tests.bench.fleet SHAPE NODES TRIAL…`: trials of a fleet in virtual time.

The trials run in turn on one fleet, so put those that remove machines last. The CPU time is that of
all nodes and of the virtual network, and grows with the square of the nodes.
"""

from __future__ import annotations

import argparse
import gc
import tempfile
from pathlib import Path

from tests.fleet.fleet import SHAPES, Options, run
from tests.fleet.trials import TRIALS


def _arguments() -> argparse.Namespace:
    trials = "\n".join(f"  {name}: {trial.__doc__}" for name, trial in TRIALS.items())
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"trials:\n{trials}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("shape", choices=SHAPES)
    parser.add_argument("nodes", type=int)
    parser.add_argument("trials", nargs="+", choices=TRIALS, metavar="trial")
    parser.add_argument("--jobs", type=int, default=2, help="of each node")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--settle", type=float, default=10, help="seconds before the first trial")
    parser.add_argument("--permanent", action="store_true", help="no member is ephemeral")
    parser.add_argument("--all-services", action="store_true", help="for figures of CPU time")
    return parser.parse_args()


def main() -> None:
    arguments = _arguments()
    options = Options(
        arguments.shape,
        arguments.nodes,
        jobs=arguments.jobs,
        seed=arguments.seed,
        settle_s=arguments.settle,
        is_ephemeral=not arguments.permanent,
        is_lean=not arguments.all_services,
    )

    async def program(fleet) -> None:
        for name in arguments.trials:
            figures = await TRIALS[name](fleet)
            cells = ", ".join(f"{key} {round(value, 2)}" for key, value in figures.items())
            print(f"{options.shape} {options.nodes} {name}: {cells}", flush=True)

    # Otherwise the collector searches the heaps of all nodes as often as that of one.
    gc.set_threshold(20_000, 50, 1_000)
    with tempfile.TemporaryDirectory() as folder:
        run(options, Path(folder), program)


if __name__ == "__main__":
    main()
