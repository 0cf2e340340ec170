"""The command line, and the phases of a run."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from pathlib import Path
from typing import Any

import click
import httpx

from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import skip_reason
from tests.judging.history import History
from tests.judging.ledger import read_ledger
from tests.soak import observing
from tests.soak.assistant import verdict
from tests.soak.assistant.customers import Customers
from tests.soak.assistant.lab import FATAL, SURVIVED, ExampleLab
from tests.soak.assistant.outside import Outside
from tests.soak.faults import Nemesis
from tests.soak.process_lab import OWN_NAMESPACES
from tests.soak.report import VIOLATIONS_SHOWN_MAX
from tests.soak.run import SETTLE_S_MAX, run_and_close
from tests.soak.service import becomes_true

#: The time in which another host takes over a reply that was shown, but never stored.
TAKEOVER_S = 30


@click.command(context_settings={"show_default": True})
@click.option("--seed", default=1, help="Fixes what the customers and the faults draw.")
@click.option("--duration", "duration_s", default=3600.0, help="Seconds before the last kills.")
@click.option("--tenants", default=200, help="The number of customers.")
@click.option("--pace", "visits_per_s", default=1.5, help="The customers' questions per second.")
@click.option("--day", "day_s", default=120, help="Seconds between two daily prunings.")
@click.option("--gap", "gap_s", default=60.0, help="Mean seconds between the faults of a lane.")
@click.option("--out", type=Path, help="A new folder for the ledger; by default in reports/soak.")
@click.option("--check", type=Path, help="Run nothing, and judge the ledger in this folder again.")
@click.option("--inside", is_flag=True, hidden=True)
def main(*, out: Path | None, check: Path | None, inside: bool, **options: Any) -> None:
    """Run examples/assistant under faults. Exit with 1 on a violation, and 2 if it broke off."""
    if check:
        sys.exit(_print_report(History(read_ledger(check))))
    if not inside:
        if reason := skip_reason():
            raise click.UsageError(reason)
        command = (*OWN_NAMESPACES, sys.executable, "-m", __package__, "--inside", *sys.argv[1:])
        os.execvp(command[0], command)
    name = f"assistant-{time.strftime('%Y%m%d-%H%M%S')}"
    out = (out or REPOSITORY / "reports/soak" / name).resolve()
    if out.exists():
        raise click.UsageError(f"{out} exists; give --out a new folder")
    out.mkdir(parents=True)
    print(f"The ledger and the logs are in {out}", flush=True)
    lab = ExampleLab(out, options.pop("seed"), options.pop("day_s"))
    with lab.network.lan.on_switch() as address:
        asyncio.run(run_and_close(lab, _go_through_phases(lab, address, **options)))
    sys.exit(_print_report(History(read_ledger(out))))


async def _go_through_phases(lab: ExampleLab, address: str, tenants: int, **load: float) -> None:
    def note(event: str, **facts: Any) -> None:
        lab.note(event, **facts)
        if event == "paid":
            customers.payments[facts["order"]] += 1

    limits = httpx.Limits(max_connections=None, max_keepalive_connections=0)
    async with httpx.AsyncClient(timeout=20, limits=limits, trust_env=False) as client:
        customers = Customers(lab, client, tenants)
        with Outside(address, note, delay_s=0.2).serving() as outside:
            for host in lab.hosts.values():
                host.environment.update(outside.environment)
            await asyncio.wait_for(lab.form_mesh(), SETTLE_S_MAX)
            await _load(lab, customers, **load)
            await becomes_true(lambda: not customers.waiting, SETTLE_S_MAX)
            await asyncio.sleep(TAKEOVER_S)
            await _read_back(lab, customers)
    lab.note("finished")


async def _load(
    lab: ExampleLab, customers: Customers, duration_s: float, visits_per_s: float, gap_s: float
) -> None:
    lab.note("begin", seed=lab.seed, middle=None)
    lab.spawn(observing.sample(lab))
    lab.spawn(customers.visit(visits_per_s))
    # The faults of the deck need neither the soak's users nor its operator.
    nemesis = Nemesis(lab, None, None, SURVIVED + FATAL)
    lanes = [lab.spawn(nemesis.lane(f"lane{number}", gap_s=gap_s)) for number in range(2)]
    await asyncio.sleep(duration_s / 4)
    # Only a process that lives through the second half can show whether its memory grows.
    nemesis.draw_from(SURVIVED)
    await asyncio.sleep(duration_s * 3 / 4)
    lab.note("measured")
    # The homes are now as old, and as often pruned, as they get.
    nemesis.draw_from(FATAL)
    await asyncio.sleep(duration_s / 10)
    lab.calm.set()
    lab.note("calm")
    await asyncio.wait(lanes, timeout=SETTLE_S_MAX)


async def _read_back(lab: ExampleLab, customers: Customers) -> None:
    chats = list(customers.chats.values())

    async def leave_some() -> None:
        while chats:
            await customers.leave(chats.pop())

    await asyncio.wait([lab.spawn(leave_some()) for _ in range(8)], timeout=SETTLE_S_MAX)
    for host in lab.hosts.values():
        host.note("status", pruning=(await host.call("ask", "status"))["pruning"])


def _print_report(history: History) -> int:
    for error in history["harness_error"]:
        print(error["trace"])
    if not history["calm"]:
        return 2
    found = {check.__name__: list(check(history)) for check in verdict.CHECKS}
    for name, violations in found.items():
        print(f"FAIL {name}: {len(violations)}" if violations else f"ok   {name}")
        for text in violations[:VIOLATIONS_SHOWN_MAX]:
            print(f"       {text}")
    for name, value in verdict.totals(history).items():
        print(f"{name}: {json.dumps(value)}")
    if history["harness_error"] or not history["finished"]:
        print("The run broke off, so the checks have seen only part of it.")
        return 2
    return int(any(found.values()))


if __name__ == "__main__":
    main()
