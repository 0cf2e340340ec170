"""Usage: python -m tests.lifecycle [--depth N [START ...]] [--seeds FIRST COUNT]"""

import argparse
import re
import sys
import time
from collections import defaultdict

import trio

from tests.lifecycle.schedules import every_schedule, random_schedule
from tests.lifecycle.world import STARTS


async def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("starts", nargs="*", default=list(STARTS))
    parser.add_argument("--depth", type=int)
    parser.add_argument("--seeds", type=int, nargs=2, default=(0, 0))
    options, results = parser.parse_args(), []
    for start in options.starts if options.depth else ():
        found = await every_schedule(start, options.depth)
        results += [((start, steps), broken) for steps, broken in found.items()]
        print(f"{start}: {len(found)} schedules, {sum(map(bool, found.values()))} broken")
    for seed in range(options.seeds[0], sum(options.seeds)):
        results.append(await random_schedule(seed))
        if seed % 1_000 == 999:
            print(f"seed {seed}: {[it for it in results[-1_000:] if it[1]][:5] or 'none broken'}")
    faults = defaultdict(list)
    for schedule, broken in results:
        for text in broken[:1]:
            faults[re.sub(r"\b(?=\w*\d)\w{8}\b", "ID", text)].append(schedule)
    for text, schedules in faults.items():
        print(f"{len(schedules)} times {text}")
        for schedule in sorted(schedules, key=lambda it: it[1].count(" "))[:3]:
            print(f"    play{schedule}")
    print(f"{len(results)} schedules in {time.process_time():.0f} s of CPU")
    return bool(faults)


sys.exit(trio.run(main))
