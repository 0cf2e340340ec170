"""
`python racing_agent.py HOME SWARM`: run a subscription once. It uses only what 0.9.0 has.

The task's input lists the attempts in which a charge fails. With the field `hold`, the task
needs a further run after its message.
"""

import asyncio
import sys

import mesh


async def subscription(task):
    for month in range(3):
        await task.step(f"charge {month}", charge, task)
        period = asyncio.ensure_future(task.sleep("1s" if month == 0 else "30d"))
        message = asyncio.ensure_future(task.receive())
        ended, losers = await asyncio.wait([period, message], return_when=asyncio.FIRST_COMPLETED)
        for loser in losers:
            loser.cancel()
        for winner in ended:
            winner.result()
        if message in ended:
            await task.sleep("1s" if task.fields.get("hold") else 0)
            return [month, message.result()]
    return None


def charge(task):
    if task.attempt in task.input:
        raise ConnectionError("reset by peer")


async def run_once(home, swarm, **options):
    async with mesh.connect(home=home) as m:
        task = await anext(m.work(under=swarm, replay=True, **options))
        async with task:
            task.result = await subscription(task)


if __name__ == "__main__":
    asyncio.run(run_once(*sys.argv[1:]))
