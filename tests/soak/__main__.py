"""The command line of the soak."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import Any

import click
from attrs import evolve

from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import skip_reason
from tests.judging.history import History
from tests.judging.ledger import read_ledger
from tests.soak.faults import DECK
from tests.soak.lab import Shape
from tests.soak.process_lab import MIXED_DECK, OWN_NAMESPACES
from tests.soak.report import print_report
from tests.soak.run import Plan, soak
from tests.soak.virtual_lab import DECK as VIRTUAL_DECK


@click.command(context_settings={"show_default": True})
@click.option("--seed", default=1, help="Fixes what the users and the faults draw.")
@click.option("--duration", "duration_s", default=600.0, help="Seconds of load and faults.")
@click.option(
    "--shape",
    type=click.Choice([shape.value for shape in Shape]),
    default=Shape.LAN.value,
    help="Who can be dialled: every host, only the founder, or only a relay.",
)
@click.option(
    "--fault",
    "faults",
    type=click.Choice(sorted(set(DECK))),
    multiple=True,
    help="Draw only this fault; may be repeated.",
)
@click.option("--lanes", type=click.IntRange(1), default=2, help="How many faults may overlap.")
@click.option("--gap", "gap_s", default=22.0, help="Mean seconds between the faults of a lane.")
@click.option("--pace", "actions_per_s", default=1.0, help="The users' actions per second.")
@click.option("--guests/--no-guests", "has_guests", default=True, help="Let members come and go.")
@click.option(
    "--mixed", "is_mixed", is_flag=True, help="Run half of the hosts on the last release."
)
@click.option(
    "--virtual", "is_virtual", is_flag=True, help="Run in virtual time, where a seed repeats a run."
)
@click.option(
    "--days",
    type=click.IntRange(1, 80),
    default=1,
    help="With --virtual: how often the load and the faults come, with a day's leap between.",
)
@click.option("--out", type=Path, help="A new folder for the ledger; by default in reports/soak.")
@click.option(
    "--check",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Run nothing, and judge the ledger in this folder again.",
)
@click.option("--inside", is_flag=True, hidden=True)
def main(
    *, out: Path | None, check: Path | None, inside: bool, shape: str, faults: Any, **options: Any
) -> None:
    """Run a service under random faults. Exit with 1 on a violation, and 2 if the run broke off."""
    if check:
        sys.exit(print_report(History(read_ledger(check))))
    plan = _checked(Plan(shape=Shape(shape), faults=faults, **options))
    if not inside and not plan.is_virtual:
        if reason := skip_reason():
            raise click.UsageError(reason)
        command = (*OWN_NAMESPACES, sys.executable, "-m", "tests.soak", "--inside", *sys.argv[1:])
        os.execvp(command[0], command)
    name = f"{plan.seed}-{time.strftime('%Y%m%d-%H%M%S')}"
    out = (out or REPOSITORY / "reports/soak" / name).resolve()
    if out.exists():
        raise click.UsageError(f"{out} exists; give --out a new folder")
    out.mkdir(parents=True)
    print(f"The ledger and the logs are in {out}", flush=True)
    soak(plan, out)
    sys.exit(print_report(History(read_ledger(out))))


def _checked(plan: Plan) -> Plan:
    """Return the plan with the faults and the guests that its lab can have."""
    if not plan.is_virtual:
        if plan.days > 1:
            raise click.UsageError("--days needs --virtual")
        return evolve(plan, faults=plan.faults or (MIXED_DECK if plan.is_mixed else DECK))
    if plan.is_mixed:
        raise click.UsageError("--mixed needs real processes; leave out --virtual")
    if real := sorted({*plan.faults} - {*VIRTUAL_DECK}):
        raise click.UsageError(f"--fault {real[0]} needs real processes; leave out --virtual")
    if plan.shape is Shape.RELAY:
        raise click.UsageError("--shape relay needs real processes; leave out --virtual")
    return evolve(plan, faults=plan.faults or VIRTUAL_DECK, has_guests=False)


if __name__ == "__main__":
    main()
