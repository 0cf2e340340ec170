"""The service whose homes are measured."""

from __future__ import annotations

import asyncio
import json
import logging
import random
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import mesh

TENANT_TASKS = 50
SECRET = "hunter2-not-a-real-secret"

app = mesh.App("Shop")
WORDS = [f"w{number}x" for number in range(3_000)]


@dataclass
class Order:
    id: int
    text: str


def orders(first: int, count: int) -> list[Order]:
    """Return inputs of about a kilobyte each."""
    return [
        Order(number, " ".join(random.Random(number).choices(WORDS, k=150)))
        for number in range(first, first + count)
    ]


@mesh.step
async def think(number: int) -> str:
    return f"answer {number}"


@app.handler
async def sell(task: mesh.Task, order: Order) -> str:
    answer = await think(order.id)
    await task.spend(cost=0.001, last=True)
    return answer


@app.handler
async def chat(task: mesh.Task, order: Order) -> None:
    await task.receive(timeout="30d", name="turn")


@app.handler
async def refuse(task: mesh.Task, order: Order) -> None:
    raise mesh.Fail(f"order {order.id} was declined")


#: No worker implements it, so its tasks stay ready.
ship = mesh.Handler[Order, None](app, "ship")


async def add_finished(m: Any, size: int, *, before: int = 0) -> None:
    """Raise the finished tasks to *size*: half in the tenant `big`, the rest in tenants of 50."""
    swarm = await app.swarm(m)
    await m.set_tenants(swarm, running=16)
    await m.set_budget(swarm, cost=1_000, per="30d", hard=True, each_tenant=True)
    for part in range(before // TENANT_TASKS, size // TENANT_TASKS):
        tenant = "big" if part % 2 else f"t{part // 2}"
        await sell.submit_many(m, orders(part * TENANT_TASKS, TENANT_TASKS), tenant=tenant)
        await asyncio.sleep(0.002)  # In virtual time, all would be created at the same instant.
    await app.serve(m, sell, jobs=32, until_empty=True)


async def add_rest(m: Any, size: int) -> dict[str, str]:
    """Add waiting, failed and ready tasks, a batch and trimmings. Return the items to ask about."""
    count = size // 20
    waiting = await chat.submit_many(m, orders(0, count), tenant="big")
    failed = await refuse.submit_many(m, orders(0, count), tenant="big")
    serving = asyncio.create_task(app.serve(m, chat, refuse, jobs=16, linger=0))
    for stage in "ready", "running":
        while await m.ask("list", under="/Shop", stage=stage, limit=1):  # noqa: ASYNC110
            await asyncio.sleep(1)
    serving.cancel()
    ready = await ship.submit_many(m, orders(0, count), tenant="big")

    async def square(task: mesh.Task) -> int:
        return task.input**2

    batches = await m.create("Batches", kind="swarm")
    serving = asyncio.create_task(m.serve(square, under=batches, jobs=16))
    async for _ in m.map(range(count), under=batches, key="squares"):
        pass
    serving.cancel()

    done = await m.list(under="/Shop/big", status="completed", limit=size // 50)
    for number, task in enumerate(done):
        await m.ask("comment", node=task.id, text=f"Checked by support, case {number}.")
        if number % 2 == 0:
            await m.attach(task, data=b"%d" % number * 500, name="receipt.txt")
    for day in range(1, 6):
        await ship.schedule(m, f"0 3 {day} 2 *", Order(day, ""), tenant="t1", key=str(day))
    project = await m.create("Notes", kind="project")
    note = await m.create("Rotate the key", under=project, set={"description": SECRET})
    await m.ask("remember", text="Refunds need a receipt.")
    await m.ask("view_save", name="failed", where="status == 'failed'")
    entries = [it["entry"] for it in await m.ask("history", node=done[0].id)]
    return {
        "first_entry": entries[0],
        "second_entry": entries[-1],
        "schedule": (await m.ask("trigger_list"))[0]["id"],
        "done": done[0].id,
        "file": (await m.file_list(done[0]))[0]["id"],
        "waiting": waiting[0],
        "failed": failed[0],
        "ready": ready[0],
        "note": note.id,
    }


async def _build(home: Path, size: int) -> dict[str, str]:
    async with mesh.init(home=home, listen=[("127.0.0.1", 0)], mdns=False) as m:
        await add_finished(m, size)
        return await add_rest(m, size)


def built_home(folder: Path, size: int) -> tuple[Path, dict[str, str]]:
    """Return a home with *size* finished tasks, and the items to ask about. One is reused."""
    home = folder / f"built-{size}"
    items = home.with_suffix(".json")
    if not items.exists():
        print(f"Building a home with {size:,} finished tasks", file=sys.stderr)
        logging.disable(logging.ERROR)  # The failures of `refuse` are meant.
        items.write_text(json.dumps(asyncio.run(_build(home, size))))
        logging.disable(logging.NOTSET)
    return home, json.loads(items.read_text())
