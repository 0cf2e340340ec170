"""
The CPU time of a step, beside one of DBOS on SQLite, and of resuming after many steps.

One task or workflow runs steps that each return 200 characters, after another has warmed the
process up. Both systems sync each step to disk. A resumed run only reads its stored steps.
Expected: O(1) for a step, and O(steps) for resuming.
"""

from __future__ import annotations

import tempfile
import time
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import mesh
from tests.bench.measure import Results, Row, version_of

STEPS: Final = 1_000


def text(number):
    return f"{number:200}"


def mesh_s(m, steps):
    """Return the CPU time of running this many steps, and of resuming after them."""

    def handler(task):
        began_s = time.process_time()
        for number in range(steps):
            task.step("call", text, number)
        readings.append(time.process_time() - began_s)
        if len(readings) < 4:
            raise mesh.Snooze(0)

    readings = []
    m.create("An agent")
    m.serve(handler, under="/", until_empty=True)
    return readings[0], min(readings[1:])


def dbos_s(folder):
    from dbos import DBOS

    def agent(steps):
        began_s = time.process_time()
        for number in range(steps):
            step(number)
        return time.process_time() - began_s

    database = f"sqlite:///{folder}/dbos.db"
    DBOS(config={"name": "bench", "system_database_url": database, "log_level": "ERROR"})
    step, workflow = DBOS.step()(text), DBOS.workflow()(agent)
    DBOS.launch()
    try:
        return [workflow(steps) for steps in (100, STEPS)][-1]
    finally:
        DBOS.destroy()


def run_benchmark() -> Results:
    with tempfile.TemporaryDirectory(prefix="steps-") as folder:
        with mesh.init(home=Path(folder) / "home", listen=[], mdns=False) as m:
            readings = {steps: mesh_s(m, steps) for steps in (10, STEPS // 10, STEPS)}
        systems = {"mesh": readings[STEPS][0]}
        if find_spec("dbos"):
            systems[f"DBOS {version_of('dbos')}"] = dbos_s(folder)
    rows = [
        Row("CPU per step", name, f"{STEPS:,} steps", 1e3 * seconds / STEPS, "ms")
        for name, seconds in systems.items()
    ]
    rows += (
        Row("CPU to resume", "mesh", f"{steps:,} steps", 1e3 * readings[steps][1], "ms")
        for steps in (STEPS // 10, STEPS)
    )
    return Results(tuple(rows))
