"""
Repeat small runs until every checker has run often enough after every fault kind.

    python -m simulations.meetings --until 100

One such occurrence is a *meeting*; see `simulations.coverage`. Each run has a few hosts and lasts a
few virtual minutes. Every fault kind is injected, in random order, so rare kinds are covered as
often as common ones.

The counts are keyed by a digest of the source code and saved after each run, so the process can be
stopped and resumed at any time.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, Final

import click
from attrs import evolve

from simulations.checkers import CHECKERS
from simulations.coverage import key, merged, undercovered
from simulations.faults import FAULTS, GROUPS
from simulations.run import Plan, Result, simulate
from simulations.strike import SECOND_US, Strike
from simulations.tally import save, source_digest
from simulations.workload import Load

SCHEMA_VERSION: Final = 1
COVERAGE_MIN: Final = 100
NODES: Final = 7
MINUTES: Final = 3.0
#: Byzantine hosts per run: the most that `NODES` hosts allow.
ATTACKERS: Final = 2
#: When attacks begin, in seconds. A host is compromised only after its acknowledged writes have
#: spread.
ATTACKS_AT_S: Final = 1.0
#: Kinds that often have no effect are injected more than once.
TIMES: Final = {
    "drop": 2,
    "reorder": 2,
    "truncate": 4,
    "reset": 2,
    "half_open": 2,
    "commit_lost": 2,
    "commit_kept": 2,
    "torn_commit": 3,
    "put_back": 2,
    "kill": 2,
    "pair": 2,
    "one_way": 2,
    "disk_full": 2,
    "join": 3,
    "double": 3,
}
#: Faults that affect single messages at some rate.
_RATES: Final = frozenset({"loss", "drop", "duplicate", "reorder", "flip"})
#: A rate is the highest of this many draws, since at low rates few hosts lose no message at all.
RATES_DRAWN: Final = 3
DEFAULT_FILE: Final = Path(".slow/meetings.json")


def plan_of_seed(seed: int) -> Plan:
    """
    Return the parameters of a run that injects every fault kind and has two Byzantine hosts.

    The faults other than attacks are evenly spaced, in random order.
    """
    random = Random(seed)
    attackers = random.sample(range(1, NODES), ATTACKERS)
    attacks = list(GROUPS["byzantine"])
    others = [kind for kind in FAULTS if kind not in attacks for _ in range(TIMES.get(kind, 1))]
    random.shuffle(attacks)
    random.shuffle(others)
    strikes = [
        Strike(round(ATTACKS_AT_S * SECOND_US), _duration_us(), kind, (attackers[n % ATTACKERS],))
        for n, kind in enumerate(attacks)
    ]
    strikes += _spread(random, others)
    strikes.sort(key=lambda strike: strike.at_us)
    return Plan(
        scenario="meetings",
        seed=seed,
        nodes=NODES,
        minutes=MINUTES,
        strikes=tuple(strikes),
        load=Load(agents=2, work_s=10.0),
    )


def _duration_us() -> int:
    return round(MINUTES * 60 * SECOND_US)


def _spread(random: Random, kinds: list[str]) -> Iterator[Strike]:
    pause_us = _duration_us() // (len(kinds) + 1)
    for n, kind in enumerate(kinds, start=1):
        draws = [FAULTS[kind].draw(random, NODES) for _ in range(RATES_DRAWN)]
        drawn = max(draws, key=lambda item: item.amount) if kind in _RATES else draws[0]
        # Shorten long faults, so that later ones find running hosts and intact paths.
        yield evolve(drawn, at_us=n * pause_us, for_us=min(drawn.for_us, 4 * pause_us), kind=kind)


# -- the tally ----------------------------------------------------------------------------------


def load(path: Path, source: str) -> dict[str, Any]:
    """
    Load the saved counts of how often each checker ran after each kind of fault.

    Returns empty counts if the file is unreadable, or was not written for *source*, the hash of the
    current source code.
    """
    try:
        tally: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    except OSError, ValueError:
        tally = {}
    if tally.get("schema_version") != SCHEMA_VERSION or tally.get("source") != source:
        return {
            "schema_version": SCHEMA_VERSION,
            "source": source,
            "next_seed": 0,
            "cpu_s": 0.0,
            "faults": {},
            "met": {},
            "found": [],
        }
    return tally


def add(tally: dict[str, Any], result: Result, cpu_s: float) -> None:
    """
    Add one simulation run to the totals of faults injected and invariant checks after them.

    Its CPU time and any invariant violations are recorded too.
    """
    tally["next_seed"] = result.seed + 1
    tally["cpu_s"] = round(tally["cpu_s"] + cpu_s, 2)
    tally["met"] = merged([tally["met"], result.checks])
    tally["faults"] = merged([tally["faults"], result.faults])
    tally["found"] += [f"seed {result.seed}: {violation}" for violation in result.violations]


def gather(path: Path, *, least: int = COVERAGE_MIN, most: int | None = None) -> dict[str, Any]:
    """
    Simulate until each checker has run *least* times after each kind of fault.

    Stops early if an invariant fails. Returns the accumulated counts.

    Args:
        path: The file in which the counts are saved after each run.
        least: The required count for each (fault kind, checker) pair.
        most: The maximum number of runs in this call.
    """
    tally = load(path, source_digest())
    path.parent.mkdir(parents=True, exist_ok=True)
    runs = 0
    while uncovered(tally, least) and not tally["found"] and (most is None or runs < most):
        began_s = time.process_time()
        result = simulate(plan_of_seed(tally["next_seed"]))
        add(tally, result, time.process_time() - began_s)
        save(path, tally)
        runs += 1
    return tally


def uncovered(tally: dict[str, Any], least: int) -> dict[str, int]:
    """Return the (fault kind, checker) pairs exercised fewer than *least* times."""
    return undercovered(tally["met"], faults=FAULTS, checkers=CHECKERS, least=least)


def table(tally: dict[str, Any]) -> str:
    """Format one line per fault kind: its count, and the checker that ran least often after it."""
    lines = [f"{'fault':<18} {'injected':>8} {'checks':>6}  least exercised checker"]
    for fault in FAULTS:
        met = {name: tally["met"].get(key(fault, name), 0) for name in CHECKERS}
        name = min(met, key=lambda item: met[item])
        lines.append(f"{fault:<18} {tally['faults'].get(fault, 0):>8} {met[name]:>6}  {name}")
    runs = tally["next_seed"]
    cpu_s = tally["cpu_s"]
    return "\n".join([*lines, f"{runs} runs, {cpu_s:.0f} s of CPU time"])


@click.command()
@click.option(
    "--file",
    "path",
    type=click.Path(path_type=Path),
    default=DEFAULT_FILE,
    help="Keep the counts in this file, so that a later call resumes from them.",
)
@click.option(
    "--until",
    type=click.IntRange(1),
    default=COVERAGE_MIN,
    help="How often each invariant checker must have run after each fault kind.",
)
@click.option("--most", type=click.IntRange(1), help="Stop after this many runs.")
@click.option("--seed", type=click.IntRange(0), help="Run only this seed, without counting it.")
def main(*, path: Path, until: int, most: int | None, seed: int | None) -> None:
    """Simulate until every invariant checker has run after every fault kind; print the counts."""
    if seed is not None:
        result = simulate(plan_of_seed(seed))
        print(*result.violations, sep="\n")
        sys.exit(bool(result.violations))
    tally = gather(path, least=until, most=most)
    print(table(tally))
    for violation in tally["found"]:
        failed_seed = violation.split(":")[0].removeprefix("seed ")
        print(f"VIOLATION {violation}\n  python -m simulations.meetings --seed {failed_seed}")
    sys.exit(bool(tally["found"] or uncovered(tally, until)))


if __name__ == "__main__":
    main()
