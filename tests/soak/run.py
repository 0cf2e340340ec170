"""The phases of a run: form the mesh, load and disturb it, let it settle, and read it back."""

from __future__ import annotations

import asyncio
from pathlib import Path

from attrs import frozen

from tests.soak import observing
from tests.soak.faults import Nemesis
from tests.soak.lab import Lab, Shape
from tests.soak.operator import Operator
from tests.soak.service import HEARTBEAT_S
from tests.soak.workload import Users

#: A takeover needs three heartbeats, a wait for a hub four, and a clock may have been 150 s ahead.
SETTLE_S_MAX = 300
SET_UP_S_MAX = 600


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


async def soak(plan: Plan, out: Path) -> None:
    """Write the ledger and the logs of one run into the folder *out*."""
    lab = Lab(out, plan.seed, plan.shape)
    # As an activity, the run has its errors noted, so the logs are saved in any case.
    await lab.spawn(_go_through_phases(lab, plan))
    for activity in list(lab.activities):
        activity.cancel()
    await asyncio.gather(*(host.stop() for host in lab.hosts.values()))
    for host in lab.hosts.values():
        host.save_log()
    await lab.close()


async def _go_through_phases(lab: Lab, plan: Plan) -> None:
    users = Users(lab)
    operator = Operator(lab)
    nemesis = Nemesis(lab, users, operator, plan.faults)
    async with asyncio.timeout(SET_UP_S_MAX):
        await lab.form_mesh()
        await users.set_up()

    lab.note("begin", seed=plan.seed, middle=lab.middle)
    users.start(actions_per_s=plan.actions_per_s)
    lab.spawn(operator.watch())
    lab.spawn(observing.sample(lab))
    lanes = [
        lab.spawn(nemesis.lane(f"lane{number}", gap_s=plan.gap_s)) for number in range(plan.lanes)
    ]
    if plan.has_guests:
        lanes.append(lab.spawn(nemesis.guests()))
    await asyncio.sleep(plan.duration_s)

    lab.is_loaded = False
    await asyncio.wait(lanes, timeout=SETTLE_S_MAX)
    lab.note("calm")
    await asyncio.wait_for(users.wind_down(), 60)
    await observing.settle(lab, users, operator, SETTLE_S_MAX)
    # An alert ends at its node's next look.
    await asyncio.sleep(HEARTBEAT_S)
    await observing.read_back(lab, users, operator)
    lab.note("finished")
