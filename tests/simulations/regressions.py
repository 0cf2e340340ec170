"""
Simulation runs that once found a bug. The tests repeat them under two hash seeds.

Each has a line that describes its finding. If a change to the simulator alters a run's random draws
so that it no longer applies, replace it with a direct test of the bug.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve, frozen

from simulations.run import Plan, strikes_of
from simulations.scenarios import plan_of


@frozen
class Regression:
    """A plan, and what it found."""

    found: str
    plan: Plan


#: Disk and clock faults, in a mesh small enough for hundreds of runs.
_DISKS: Final = Plan(
    scenario="everything",
    nodes=4,
    minutes=3.0,
    faults=("put_back", "isolated", "kill", "power_loss", "halves", "damage", "step"),
    all_kinds=True,
    overlay="drawn",
)

_COMMITS: Final = evolve(_DISKS, faults=(*_DISKS.faults, "commit_kept", "commit_lost"))

_FOUNDER_TWICE: Final = plan_of("hunt", seed=1428)
_FOUNDER_STRIKES: Final = strikes_of(_FOUNDER_TWICE)

REGRESSIONS: Final = (
    Regression(
        "nothing: every kind of fault within two minutes, so that there is always something to run",
        Plan(scenario="everything", seed=11, nodes=5, minutes=2.0, all_kinds=True),
    ),
    Regression(
        "nothing: the most common scenario, at the size that the manual shows",
        plan_of("split_brain", seed=7, nodes=5, minutes=1.0),
    ),
    Regression(
        "exactly once, false alarm: a log forked by a restore before its entries had spread",
        evolve(_DISKS, seed=6, only=(6, 7, 11)),
    ),
    Regression(
        "exactly once, false alarm: the same, on a host whose clock was hours ahead",
        evolve(_DISKS, seed=8, only=(2, 14, 16)),
    ),
    Regression(
        "exactly once: buffered writes on a recovering node that was then restored from a backup",
        evolve(_COMMITS, seed=3131),
    ),
    Regression(
        "stamps, false alarm: a repair re-signs entries with old timestamps, one log at a time",
        evolve(_COMMITS, seed=2111, only=(0, 3)),
    ),
    Regression(
        "agreement, false alarm: a host whose clock was ahead applied a future-dated entry",
        evolve(_COMMITS, seed=2229),
    ),
    Regression(
        "causal order, false alarm: a first entry from a clock far behind the founder's",
        evolve(_COMMITS, seed=2138, only=(0, 1, 2)),
    ),
    Regression(
        "exactly once, false alarm: an item whose parent was lost with a forked log",
        evolve(
            _FOUNDER_TWICE,
            minutes=2.0,
            strikes=tuple(_FOUNDER_STRIKES[at] for at in (0, 4, 5, 8, 9, 10, 11)),
        ),
    ),
)
