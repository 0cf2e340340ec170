"""
A program with its own node that refunds orders after a confirmation, and keeps a ledger.

Its arguments are the folder, the node's name and port, the ticket, and the other nodes' ports.
"""

import asyncio
import os
import sys
from pathlib import Path

import mesh

STEP_S = 0.2


def main(folder, name, port, ticket, *peers):
    ledger = os.open(Path(folder, "ledger"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def record(*words):
        os.write(ledger, " ".join(map(str, (os.getpid(), *words))).encode() + b"\n")

    async def call(order, step):
        record("called", order, step)
        await asyncio.sleep(STEP_S)

    async def run_step(task, step):
        await task.step(step, call, task.input, step)
        record("stored", task.input, step)

    async def refund(task):
        await run_step(task, "quote")
        if await task.confirm(f"Refund order {task.input}?"):
            await run_step(task, "pay")
            await run_step(task, "notify")

    options = {"home": Path(folder, name), "name": name, "mdns": False}
    options["listen"] = [("127.0.0.1", int(port))]
    options["peers"] = [("127.0.0.1", int(peer)) for peer in peers]
    with mesh.join(ticket, **options) as m:
        record("serves")
        m.serve(refund, under="/Refunds", jobs=3, replay=True, grace="20s")


if __name__ == "__main__":
    main(*sys.argv[1:])
