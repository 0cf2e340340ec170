"""
How long does a write to a `consensus` field take, on one network and among three regions?

Three whole nodes vote in virtual time, in which only the links and the disks take time; see
`tests/fleet`. So the figures are the same on every machine, and leave out the time of the CPU.
Expected: one round trip: from the leader to its nearest voter, or from another voter to the leader.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from mesh.core.errors import Unknown
from tests.bench.measure import Results, Row, percentile
from tests.fleet import fleet as fleets
from tests.fleet.network import HERE

WRITES: Final = 200
#: The pause between two writes, so that each finds the voters idle.
PAUSE_S: Final = 0.5
SHAPES: Final = {"lan": "one network", "regions": "three regions"}


async def _do(machine, operation, **arguments):
    HERE.set(machine.place)
    return await machine.m.ask(operation, **arguments)


async def _write(machine, item, value) -> int:
    """Repeat a write until it is decided, and return how often it has timed out."""
    timeouts = 0
    while True:
        with suppress(Unknown):
            await _do(machine, "update", node=item, set=[["live", value]])
            return timeouts
        timeouts += 1


async def _delays(fleet) -> list[tuple[str, list[float], int]]:
    """Return for each voter its role, the delays of its writes in ms, and their timeouts."""
    first = fleet.machines[0]
    for number in fleet.machines:
        await _do(first, "voters_add", who=f"n{number}")
    await _do(first, "levels_set", field="live", level="consensus")
    item = (await _do(first, "create", title="Shop", kind="project"))["id"]
    await fleet.until(fleet.agrees)
    await _write(first, item, "elects a leader")
    found = []
    for machine in fleet.machines.values():
        await fleet.until(fleet.agrees)
        delays = []
        timeouts = 0
        for number in range(WRITES):
            await trio.sleep(PAUSE_S)
            began_s = trio.current_time()
            timeouts += await _write(machine, item, f"{machine.number} {number}")
            delays.append(1_000 * (trio.current_time() - began_s))
        found.append((_role(fleet, machine), delays, timeouts))
    return found


def _role(fleet, machine) -> str:
    keys = tuple(sorted(it.m.node_key for it in fleet.machines.values()))
    role = "the leader" if machine.m.voting(keys).raft.is_leader else "another voter"
    return f"{role}, in {machine.place.region}" if machine.place.region else role


def _rows(shape: str) -> Iterator[Row]:
    options = fleets.Options(shape, nodes=3, is_ephemeral=False, is_lean=False)
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        for role, delays, timeouts in fleets.run(options, Path(folder), _delays):
            size = f"{WRITES}, at {role}"
            yield Row("writes that timed out", SHAPES[shape], size, timeouts, "writes")
            for name, share in (("p50", 0.5), ("p99", 0.99)):
                what = f"a consensus write, {name}"
                yield Row(what, SHAPES[shape], size, percentile(delays, share), "ms")


def run_benchmark() -> Results:
    return Results(tuple(row for shape in SHAPES for row in _rows(shape)))
