"""The phases of a run: form the mesh, load and disturb it, let it settle, and read it back."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from attrs import frozen

from tests.soak import observing
from tests.soak.faults import Nemesis
from tests.soak.lab import Lab, Shape
from tests.soak.operator import Operator
from tests.soak.process_lab import ProcessLab
from tests.soak.service import HEARTBEAT_S, becomes_true
from tests.soak.virtual_lab import virtual_lab
from tests.soak.workload import Users

#: A takeover needs three heartbeats, a wait for a hub four, and a clock may have been 150 s ahead.
SETTLE_S_MAX = 300
SET_UP_S_MAX = 600
DAY_S = 86_400
EVENING_S_MAX = 60


@frozen(kw_only=True)
class Plan:
    """The options of `python -m tests.soak`."""

    seed: int
    duration_s: float
    shape: Shape
    faults: tuple[str, ...]
    lanes: int
    gap_s: float
    actions_per_s: float
    has_guests: bool
    is_mixed: bool
    is_virtual: bool
    days: int


def soak(plan: Plan, out: Path) -> None:
    """Write the ledger and the logs of one run into the folder *out*."""
    if plan.is_virtual:
        with virtual_lab(out, plan.seed, plan.shape) as lab:
            asyncio.run(_run(lab, plan))
    else:
        asyncio.run(_run(ProcessLab(out, plan.seed, plan.shape, is_mixed=plan.is_mixed), plan))


async def _run(lab: Lab, plan: Plan) -> None:
    await run_and_close(lab, _go_through_phases(lab, plan))


async def run_and_close(lab: Lab, phases: Coroutine[Any, Any, None]) -> None:
    # As an activity, the run has its errors noted, so the logs are saved in any case.
    await lab.spawn(phases)
    for activity in list(lab.activities):
        activity.cancel()
    await asyncio.gather(*(host.stop() for host in lab.hosts.values()))
    for host in lab.hosts.values():
        host.save_log()
    await lab.close()


async def _go_through_phases(lab: Lab, plan: Plan) -> None:
    users = Users(
        lab,
        has_commands=not plan.is_virtual,
        has_restarts=not plan.is_mixed,
        # The faults leave most voters their keys, as a majority of hosts needs too.
        hosts_of_majority=() if plan.is_mixed else lab.voters,
        tick_s=60 if plan.days == 1 else DAY_S // 4,
    )
    operator = Operator(lab)
    nemesis = Nemesis(lab, users, operator, plan.faults)
    async with asyncio.timeout(SET_UP_S_MAX):
        await lab.form_mesh()
        envelope = await lab.founder.mesh("voters", "add", *lab.voters)
        assert "data" in envelope, envelope
        await users.set_up()

    lab.note("begin", seed=plan.seed, middle=lab.middle)
    lab.spawn(operator.watch())
    lab.spawn(observing.sample(lab))
    for day in range(plan.days):
        if day:
            # The users, who keep to the monotonic clock, get some time for their last actions.
            await becomes_true(lambda: not users.awaited, EVENING_S_MAX)
            lab.leap(DAY_S)
        await _load(lab, plan, users, nemesis, day)

    await operator.repeat_lost_revocations()
    await asyncio.wait_for(users.wind_down(), 60)
    await observing.settle(lab, users, operator, SETTLE_S_MAX)
    # An alert ends at its node's next look.
    await asyncio.sleep(HEARTBEAT_S)
    await observing.read_back(lab, users, operator)
    lab.note("finished")


async def _load(lab: Lab, plan: Plan, users: Users, nemesis: Nemesis, day: int) -> None:
    """Let users and faults act for the plan's duration, and wait until all faults have healed."""
    lab.calm.clear()
    await users.start(actions_per_s=plan.actions_per_s)
    numbers = range(day * plan.lanes, (day + 1) * plan.lanes)
    lanes = [lab.spawn(nemesis.lane(f"lane{number}", gap_s=plan.gap_s)) for number in numbers]
    if plan.has_guests:
        lanes.append(lab.spawn(nemesis.guests()))
    await asyncio.sleep(plan.duration_s)
    lab.calm.set()
    await asyncio.wait(lanes, timeout=SETTLE_S_MAX)
    lab.note("calm")
