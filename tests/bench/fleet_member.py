"""
One process of `tests.bench.fleet_processes`: the README's program, whose handler keeps a ledger.

It imports nothing of the tests, since it also runs on a release.
"""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

import mesh

PLAN = json.loads(sys.argv[1])
FOLDER = Path(PLAN["folder"])


def note(file, line):
    with (FOLDER / file).open("a") as ledger:
        ledger.write(f"{line}\n")


async def call(task):
    note("calls", task.id)
    await asyncio.sleep(1)
    if PLAN["budget"]:
        await task.spend(cost=1, last=True)


async def run_batch(m, swarm):
    while not (FOLDER / "go").exists():  # noqa: ASYNC110 - another process creates it
        await asyncio.sleep(0.5)
    began_s = time.monotonic()
    async for _ in m.map(range(PLAN["rows"]), under=swarm, key="rows"):
        pass
    note("done", time.monotonic() - began_s)
    for number in range(PLAN["singles"]):
        await asyncio.sleep(0.2)
        await m.result(await m.create(f"Single {number}", under=swarm))
    note("done", time.monotonic() - began_s)


async def main():
    name = PLAN["name"]
    options = {"home": FOLDER / name, "name": name, "mdns": False, "timeout_s": 120}
    options["listen"] = [tuple(address) for address in PLAN["listen"]]
    ticket = os.environ.get("MESH_TICKET")
    if PLAN["relay"] and not ticket:
        options["relay"] = PLAN["relay"]
    began_s = time.monotonic()
    async with mesh.join(ticket, **options) if ticket else mesh.init(**options) as m:
        swarm = await m.create("Rows", kind="swarm", key="rows")
        if PLAN["budget"] and not ticket:
            await m.set_budget(swarm, cost=PLAN["budget"])
        if not ticket:
            note("ticket", await m.invite(reusable=True, ephemeral=True, role="worker"))
        note("joined", time.monotonic() - began_s)
        async with asyncio.TaskGroup() as group:
            if PLAN["serves"]:
                group.create_task(m.serve(call, under=swarm, jobs=4))
            if PLAN["rows"]:
                group.create_task(run_batch(m, swarm))
            await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
