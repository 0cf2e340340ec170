"""
The tally of seeds run on each version of the source, which `make seeds` extends.

Each run is the scenario `hunt`: fifteen hosts for ten virtual minutes. The file is rewritten
atomically after every run, so the process can be stopped and resumed at any time. Runs on older
sources are kept under their own digests; they record past effort and say nothing about the current
code.
"""

from __future__ import annotations

import hashlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import click

from simulations.run import Plan, Result, attempt
from simulations.scenarios import plan_of
from simulations.shrink import command_of
from simulations.sweep import cores, sweep

SCHEMA_VERSION: Final = 1
ROOT: Final = Path(__file__).parent.parent
#: The packages that a run depends on. Changing any of them starts a new count.
SOURCES: Final = ("crdt", "capability", "mesh", "simulations")
#: Source versions that are counted separately; older ones are summed.
SOURCES_KEPT_MAX: Final = 20
OLDER: Final = "older"
#: Violations that are kept with their seeds.
FOUND_MAX: Final = 200


def source_digest() -> str:
    """Return a 12-digit hex hash of all the source code that a simulation run depends on."""
    digest = hashlib.blake2b(digest_size=6)
    for package in SOURCES:
        for path in sorted((ROOT / package).rglob("*.py")):
            digest.update(str(path.relative_to(ROOT)).encode() + b"\0" + path.read_bytes())
    return digest.hexdigest()


def empty() -> dict[str, Any]:
    """Return an empty tally."""
    return {"schema_version": SCHEMA_VERSION, "next_seed": 0, "found": [], "sources": {}}


def load(path: Path) -> dict[str, Any]:
    """
    Load the tally of past runs from *path*; empty if there is no file.

    Raises:
        click.ClickException: The file is not valid JSON, or has another schema version.
    """
    if not path.exists():
        return empty()
    try:
        tally: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise click.ClickException(
            f"{path} is not a JSON record of simulation runs ({error}); move it or use --file"
        ) from None
    if tally.get("schema_version") != SCHEMA_VERSION:
        raise click.ClickException(
            f"{path} records simulation runs in another version's format; move it or use --file"
        )
    return tally


def save(path: Path, tally: dict[str, Any]) -> None:
    """Write the tally to *path* as JSON, atomically."""
    path.parent.mkdir(exist_ok=True)
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(tally, indent=1, sort_keys=True) + "\n", encoding="utf-8")
    temporary.replace(path)


def add(tally: dict[str, Any], source: str, plan: Plan, result: Result, cpu_s: float) -> None:
    """Add one simulation run to the totals for the source code version with the hash *source*."""
    tally["next_seed"] = max(tally["next_seed"], result.seed + 1)
    row = tally["sources"].setdefault(source, _row())
    row["runs"] += 1
    row["cpu_s"] = round(row["cpu_s"] + cpu_s, 1)
    row["virtual_s"] = round(row["virtual_s"] + result.virtual_s, 1)
    row["messages"] += result.messages
    for kind, count in result.faults.items():
        row["faults"][kind] = row["faults"].get(kind, 0) + count
    if result.violations:
        row["violations"] += 1
        found = {"source": source, "command": command_of(plan), "said": list(result.violations)}
        tally["found"] = [*tally["found"], found][-FOUND_MAX:]
    _merge_older(tally)


def _row() -> dict[str, Any]:
    return {
        "runs": 0,
        "violations": 0,
        "cpu_s": 0.0,
        "virtual_s": 0.0,
        "messages": 0,
        "faults": {},
        "order": time.time_ns(),
    }


def _merge_older(tally: dict[str, Any]) -> None:
    rows = tally["sources"]
    named = sorted((name for name in rows if name != OLDER), key=lambda name: rows[name]["order"])
    for name in named[:-SOURCES_KEPT_MAX]:
        row = rows.pop(name)
        total = rows.setdefault(OLDER, _row())
        for key in ("runs", "violations", "cpu_s", "virtual_s", "messages"):
            total[key] = round(total[key] + row[key], 1)
        for kind, count in row["faults"].items():
            total["faults"][kind] = total["faults"].get(kind, 0) + count


def runs(tally: dict[str, Any], source: str | None = None) -> int:
    """Return the number of recorded simulation runs, in total or for one source code version."""
    rows = tally["sources"]
    chosen = rows.values() if source is None else [rows[source]] if source in rows else []
    return sum(int(row["runs"]) for row in chosen)


def timed(plan: Plan) -> tuple[Result, float]:
    """Run a simulation; return its result and CPU seconds. A crash becomes a violation."""
    began_s = time.process_time()
    result = attempt(plan)
    return result, time.process_time() - began_s


def _plans(first: int, count: int, nodes: int, minutes: float) -> Iterator[Plan]:
    for seed in range(first, first + count):
        yield plan_of("hunt", seed=seed, nodes=nodes, minutes=minutes)


@click.command()
@click.option(
    "--file",
    "path",
    type=click.Path(path_type=Path),
    default=Path(".slow/seeds.json"),
    help="Keep the results in this file, so that a later call resumes from them.",
)
@click.option(
    "--until",
    type=click.IntRange(1),
    default=10_000,
    help="Stop when this many runs are recorded for the current source code.",
)
@click.option("--most", type=click.IntRange(1), help="Stop after this many runs.")
@click.option(
    "--nodes",
    type=click.IntRange(2),
    default=15,
    show_default=True,
    help="Number of simulated machines.",
)
@click.option(
    "--minutes",
    type=click.FloatRange(0.1),
    default=10.0,
    show_default=True,
    help="Duration of each run, in simulated minutes.",
)
@click.option(
    "--jobs",
    type=click.IntRange(0),
    default=0,
    help="Number of runs to execute in parallel; 0 uses all cores.",
)
def main(
    *, path: Path, until: int, most: int | None, nodes: int, minutes: float, jobs: int
) -> None:
    """Simulate consecutive random seeds with all kinds of faults, and save the results."""
    tally = load(path)
    source = source_digest()
    count = until - runs(tally, source)
    count = min(count, most) if most is not None else count
    plans = {plan.seed: plan for plan in _plans(tally["next_seed"], count, nodes, minutes)}
    began_s = time.monotonic()
    broken = 0
    runs_now = sweep(timed, plans.values(), jobs=jobs or cores())
    for done, (result, cpu_s) in enumerate(runs_now, start=1):
        add(tally, source, plans[result.seed], result, cpu_s)
        save(path, tally)
        for violation in result.violations:
            broken += 1
            print(f"\nVIOLATION {violation}\n  {command_of(plans[result.seed])}", flush=True)
        pace_s = (time.monotonic() - began_s) / done
        line = f"{runs(tally, source):,} runs, {broken} failed; {pace_s:.1f} s each"
        print(f"\r{line}", end="", file=sys.stderr, flush=True)
    print(f"\n{runs(tally, source):,} runs on this source, {runs(tally):,} in all", file=sys.stderr)
    sys.exit(broken > 0)


if __name__ == "__main__":
    main()
