"""
`python -m tests.bench.model_calls [PYTHON …]`: what agents that wait for a model cost their node.

One program carries the node, and serves a `map` with 1,000 jobs under a hard budget. Each task has
three steps, each of which waits 10 s for a stand-in model and reports its tokens. The tasks start
evenly spread, as in a batch that has run for a while. The second figure is the CPU time of a node
whose handlers all only wait. Each further interpreter, such as one with a release installed, runs
the same programs at the same time. Expected: O(1) for a task, and for a second of waiting.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from typing import Final

from mesh.api.socket.server import LOAD_S
from tests.bench.measure import Results, Row, table

JOBS: Final = 1_000
FEW_JOBS: Final = 5
TASKS: Final = 2_000
_SWARM: Final = f"""
import asyncio, json, os, time, mesh

async def run(m, handler, inputs):
    swarm = await m.create("Agents", kind="swarm")
    await m.set_budget(swarm, cost=10_000, hard=True)
    serving = asyncio.create_task(m.serve(handler, under=swarm, jobs={JOBS}))
    results = [done.result async for done in m.map(inputs, under=swarm)]
    serving.cancel()
    return results

async def main():
    async with mesh.init(home="hub", listen=[], mdns=False) as m:
        print(json.dumps(await measure(m)), flush=True)
        os._exit(0)
"""
CALLS: Final = f"""{_SWARM}
async def call_model(task, seconds):
    await asyncio.sleep(seconds)
    await task.spend(model="gpt-4o", input_tokens=900, output_tokens=50)
    return "An answer. " * 20

async def agent(task):
    offset_s = 30 * task.input / {JOBS} if task.input < {JOBS} else 0
    for seconds in (10 + offset_s, 10, 10):
        answer = await task.step("call", call_model, task, seconds)
    return len(answer)

async def measure(m):
    began_s = time.process_time()
    assert await run(m, agent, range({TASKS})) == [220] * {TASKS}
    return {{"CPU per task": (time.process_time() - began_s) / {TASKS}}}

asyncio.run(main())
"""
WAITING: Final = f"""{_SWARM}
waiting, batches = set(), []

async def wait(task):
    waiting.add(task.id)
    await asyncio.sleep(3_600)

async def cost_of_waiting(m, jobs):
    batches.append(asyncio.create_task(run(m, wait, range(jobs - len(waiting)))))
    while len(waiting) < jobs:
        await asyncio.sleep(0.2)
    await asyncio.sleep(10)
    cpu_s, wall_s = time.process_time(), time.monotonic()
    await asyncio.sleep(30)
    return (time.process_time() - cpu_s) / (time.monotonic() - wall_s)

async def measure(m):
    # A node imports the rest of its modules some time after its start.
    await asyncio.sleep({LOAD_S})
    return {{
        f"CPU per second while {{jobs:,}} handlers wait": await cost_of_waiting(m, jobs)
        for jobs in ({FEW_JOBS}, {JOBS})
    }}

asyncio.run(main())
"""


def side_by_side(program: str, pythons: dict[str, str]) -> list[Row]:
    with ExitStack() as stack:
        processes = {}
        for name, python in pythons.items():
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="calls-"))
            process = subprocess.Popen([python, "-c", program], cwd=folder, stdout=subprocess.PIPE)
            processes[name] = stack.enter_context(process)
        return [
            Row(what, name, f"{JOBS:,} jobs", 1e3 * seconds, "ms")
            for name, process in processes.items()
            for what, seconds in json.loads(process.communicate()[0]).items()
        ]


def run_benchmark(*others: str) -> Results:
    pythons = {"mesh": sys.executable, **{python: python for python in others}}
    return Results((*side_by_side(CALLS, pythons), *side_by_side(WAITING, pythons)))


if __name__ == "__main__":
    print(table(run_benchmark(*sys.argv[1:]).rows))
