"""`python -m simulations drill`: measure the seeds and time needed to find each seeded bug."""

from __future__ import annotations

import sys
import time

import click

from simulations.drills import DRILLS, hunt

SEEDS_MAX = 10_000


@click.command("drill")
@click.argument("names", nargs=-1, type=click.Choice(sorted(DRILLS)), metavar="[NAME]...")
@click.option(
    "--seed", type=click.IntRange(0, 2**63 - 1), default=0, help="First random seed to try."
)
@click.option(
    "--seeds",
    type=click.IntRange(1, SEEDS_MAX),
    default=200,
    help="Maximum number of random seeds to try per bug.",
)
def main(names: tuple[str, ...], seed: int, seeds: int) -> None:
    """
    Test the simulator by injecting known bugs, one at a time (all by default).

    For each bug, print which invariant checker detects it, and with which random seed.
    """
    missed = False
    for name in names or DRILLS:
        drill, begin_s = DRILLS[name], time.perf_counter()
        finding = hunt(drill, range(seed, seed + seeds))
        took = f"{time.perf_counter() - begin_s:.1f} s"
        print(f"{name}: {drill.about}")
        if finding is None:
            missed = True
            print(f"  NOT FOUND with {seeds} seeds, {took}", flush=True)
        else:
            missed = missed or finding.checker not in drill.found_by
            tried = finding.seed - seed + 1
            print(f"  found by {finding.checker!r} with seed {finding.seed}: {tried} tried, {took}")
            print(f"  {finding.what}", flush=True)
    sys.exit(missed)
