"""
`python -m tests.bench.progress_reports [AGENTS]`: the cost of `task.report` beside the release.

AGENTS handlers, 100 by default, each report ten times a second to the node in their process. The
figure is that process's CPU time, less that of the same handlers without reports.
"""

import subprocess
import sys
import tempfile
from statistics import median

from tests.released.release import LATEST, release_python

ROUNDS = 3
PROGRAM = """
import asyncio, sys, time, mesh

SECONDS = 8
agents, reports, started, marks = int(sys.argv[2]), False, [], []

async def handler(task):
    started.append(task.id)
    number = 0
    while len(marks) < 4:
        await asyncio.sleep(0.1)
        number += 1
        if reports:
            await task.report(number % 100)

async def measure():
    global reports
    while len(started) < agents:
        await asyncio.sleep(0.1)
    for reports in (False, True):
        await asyncio.sleep(3)
        marks.append(time.process_time())
        await asyncio.sleep(SECONDS)
        marks.append(time.process_time())

async def main():
    async with mesh.init(home=sys.argv[1], listen=(), mdns=False) as m:
        swarm = await m.create("Swarm", kind="swarm")
        for number in range(agents):
            await m.create(f"Task {number}", under=swarm)
        serving = m.serve(handler, under=swarm, jobs=agents, until_empty=True)
        await asyncio.gather(measure(), serving)
    print(100 * (marks[3] - marks[2] - marks[1] + marks[0]) / SECONDS)

asyncio.run(main())
"""


def this_python(*arguments):
    return subprocess.check_output([sys.executable, *map(str, arguments)], text=True)


def percent_of_a_core(python, agents):
    with tempfile.TemporaryDirectory() as folder:
        return float(python("-P", "-c", PROGRAM, f"{folder}/home", agents))


def main(agents):
    rounds = []
    for number in range(ROUNDS):
        print(f"round {number + 1} of {ROUNDS}", file=sys.stderr)
        rounds.append([percent_of_a_core(it, agents) for it in (release_python, this_python)])
    before, now = map(median, zip(*rounds, strict=True))
    print(f"share of a core: {LATEST} {before:.1f} %, now {now:.1f} % ({now / before:.2f}x)")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 100)
