"""Run nights: one with its trace, or a range of seeds with a line each and the trace's checksum."""

from __future__ import annotations

import argparse
import gc
import os
import sys
import tempfile
import zlib
from collections import Counter
from pathlib import Path

from tests.nights.faults import FAULTS
from tests.nights.night import Night
from tests.nights.world import Violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.nights", description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, default=1, help="run this many consecutive seeds")
    parser.add_argument("--faults", nargs="*", metavar="KIND", help="draw only these")
    parser.add_argument("--keep", type=Path, help="leave the repositories and homes in this folder")
    arguments = parser.parse_args()
    if unknown := set(arguments.faults or ()) - set(FAULTS):
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}; use {', '.join(FAULTS)}")
    gc.freeze()  # The imported modules are most of what a collection would scan.
    broken, first_cpu_s = Counter(), sum(os.times()[:4])
    for seed in range(arguments.seed, arguments.seed + arguments.count):
        began_s = sum(os.times()[:4])
        with tempfile.TemporaryDirectory(prefix="night-") as temporary:
            folder = arguments.keep / str(seed) if arguments.keep else Path(temporary)
            folder.mkdir(parents=True, exist_ok=True)
            night = Night(seed, folder, arguments.faults)
            try:
                night.run()
            except Violation:
                broken[night.violation.partition(":")[0]] += 1
        if arguments.count == 1:
            print("\n".join(night.trace))
        kinds = ",".join(sorted({kind for _, kind, _ in night.faults}))
        cost = f"{night.clock.now():.0f} s in {sum(os.times()[:4]) - began_s:.1f} s of CPU"
        outcome = (night.violation or "ok").partition("\n")[0][:200]
        digest = zlib.crc32("".join(night.trace).encode())
        print(f"{seed} {digest:08x} {night.summary()} {kinds} ({cost}): {outcome}", flush=True)
    mean_s = (sum(os.times()[:4]) - first_cpu_s) / arguments.count
    print(f"{broken.total()} of {arguments.count} broken; {mean_s:.1f} s of CPU per night")
    for invariant, count in broken.most_common():
        print(f"{count:5} {invariant}")
    return bool(broken)


if __name__ == "__main__":
    sys.exit(main())
