"""The command line of the search."""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path

import click

from mesh.observe.loading import load_lazy_modules
from mesh.testing import Cluster
from tests.judging.checkers.bills import cents_of
from tests.judging.history import ALL
from tests.judging.ledger import Line
from tests.judging.programs import root_of
from tests.search.features import FEATURES
from tests.search.running import Outcome, play_in_child
from tests.search.scenarios import Scenario, draw_scenario
from tests.search.shrinking import shrink

TEXT_CHARACTERS_MAX = 400

only_option = click.option(
    "--only",
    type=click.Choice(list(FEATURES)),
    multiple=True,
    help="Draw a short scenario with just this feature; may be repeated.",
)


@click.group()
def main() -> None:
    """Search for faults where features meet. A SCENARIO is a seed, or a file of `shrink`."""
    # Load the lazy modules once, and not in each child.
    with Cluster(1, virtual=True) as cluster, cluster.connect("node-1") as session:
        session.create("Warm up", input=1)
        session.serve(lambda task: task.step("one", int), under="/", until_empty=True)
        session.ask("report")
        cluster.verdict()
    load_lazy_modules()


@main.command()
@click.argument("first", type=int)
@click.argument("last", type=int)
@click.option(
    "--with",
    "features",
    type=click.Choice(list(FEATURES)),
    multiple=True,
    help="Skip the seeds without it; may be repeated.",
)
@only_option
def run(first: int, last: int, features: tuple[str, ...], only: tuple[str, ...]) -> None:
    """Play the seeds from FIRST to LAST. Exit with 1 after a violation."""
    totals: Counter[str] = Counter()
    for seed in range(first, last + 1):
        scenario = draw_scenario(seed, only)
        if not all(feature in scenario["features"] for feature in features):
            continue
        outcome = play_in_child(scenario)
        found = outcome.violations
        print(seed, "FAIL" if found else "ok", flush=True)
        _print_violations(found)
        has_restarted = any(end["outcome"] == "restarted" for end in outcome.history["end"])
        totals.update(seeds=1, failed=int(bool(found)), restarted=int(has_restarted))
        totals.update(cents_of(outcome.history))
    print(json.dumps(totals))
    sys.exit(1 if totals["failed"] else 0)


@main.command()
@click.argument("source", metavar="SCENARIO")
@click.argument("key", required=False)
@only_option
def show(source: str, key: str | None, only: tuple[str, ...]) -> None:
    """Play one scenario, and print its ledger, or the lines that concern the task KEY."""
    scenario = _load(source, only)
    print(json.dumps(scenario))
    outcome = play_in_child(scenario)
    _print_ledger(outcome, key)
    _print_violations(outcome.violations)


@main.command("shrink")
@click.argument("source", metavar="SCENARIO")
@click.argument("checker")
@only_option
def shrink_command(source: str, checker: str, only: tuple[str, ...]) -> None:
    """Write the smallest scenario that still fails CHECKER into reports/search."""
    scenario = _load(source, only)

    def fails(candidate: Scenario) -> bool:
        return any(name == checker for name, _ in play_in_child(candidate).violations)

    if not fails(scenario):
        raise click.UsageError(f"{source} does not fail {checker}; `show` names what it fails")
    file = Path("reports/search", f"{checker}-{scenario['seed']}.json")
    file.parent.mkdir(parents=True, exist_ok=True)
    for smaller in shrink(scenario, fails):
        file.write_text(json.dumps(smaller))
        print(f"{file}: {len(smaller['tasks'])} tasks, {len(smaller['events'])} events", flush=True)


def _load(source: str, only: tuple[str, ...]) -> Scenario:
    if source.isdigit():
        return draw_scenario(int(source), only)
    return json.loads(Path(source).read_text())


def _print_ledger(outcome: Outcome, key: str | None) -> None:
    history = outcome.history
    for line in outcome.lines:
        if line["event"] != "tries" and _concerns(line, key):
            facts = (f"{name}={line[name]}" for name in line if name not in {"t", "event", "life"})
            print(f"{history.at(line['t']):>8} {line['event']}", *facts)


def _concerns(line: Line, key: str | None) -> bool:
    subject = line.get("key") or line.get("subject") or ALL
    return key is None or subject == ALL or root_of(subject) == key


def _print_violations(found: list[tuple[str, str]]) -> None:
    for checker, text in found:
        print(f"    {checker}: {text[-TEXT_CHARACTERS_MAX:]}", flush=True)


if __name__ == "__main__":
    main()
