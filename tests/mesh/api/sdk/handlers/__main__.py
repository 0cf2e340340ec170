"""`python -m tests.mesh.api.sdk.handlers FIRST_SEED COUNT`: run generated handlers."""

import logging
import sys
from collections import Counter

from tests.mesh.api.sdk.handlers.campaign import BATCH, broken, described, run_batch

first, count = map(int, sys.argv[1:])
logging.getLogger("mesh").setLevel(logging.CRITICAL)
totals = Counter()
for number in range(first // BATCH, (first + count) // BATCH):
    worker, endings = run_batch(number, with_waits=True)
    found = broken(endings, worker)
    totals.update(ending.end for ending in endings)
    totals.update(flagged=sum(bool(ending.flags) for ending in endings))
    totals.update(invariant for invariant, *_ in found)
    print(*(described(worker, *it) for it in found[:3]), sep="\n", end="\n" if found else "")
    print(f"seeds from {number * BATCH}, {worker}: so far {dict(totals)}", flush=True)
    totals.update(broken=len(found))
sys.exit(bool(totals["broken"]))
