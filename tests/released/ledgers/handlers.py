"""
`python handlers.py BATCH SIZE`: the faults in the ledgers of generated handlers.

The package `tests` is the release's here, so a seed draws the same handler for both versions, and a
later change to the judge cannot excuse a break.
"""

import json
import logging
import sys

from tests.mesh.api.sdk.handlers.campaign import run_batch
from tests.mesh.api.sdk.handlers.judge import violations

#: Handlers that make one call at a time.
_IN_ORDER = {"loop", "nested", "in_turn"}


def faults(ending, worker):
    ledger = ending.ledger
    found = [invariant for invariant, _ in violations(ending, worker)]
    # The other ledgers depend on timing, and can differ between two runs of one version.
    if ledger.case.place not in _IN_ORDER or ledger.case.control == "timeout" or ending.was_apart:
        return found
    # A stop races with the storing of a step, and so decides whether a later cut follows an outage.
    cuts = sorted(ledger.case.cuts, key=lambda cut: cut.point)
    if not worker.replay and ledger.case.outages and any(it.kind == "stop" for it in cuts[:-1]):
        return found
    # The manual does not promise these for every handler, but a program may rely on them.
    if ending.end != "done":
        found.append("it does not finish")
    if ending.flags:
        found.append("it is flagged")
    if ledger.mix_ups:
        found.append("a call gets another's result")
    if any(times > 1 + ledger.cut_off[effect] for effect, times in ledger.effects.items()):
        found.append("it pays twice")
    return found


if __name__ == "__main__":
    logging.getLogger("mesh").setLevel(logging.CRITICAL)
    worker, endings = run_batch(*map(int, sys.argv[1:]))
    print(json.dumps({f"{it.ledger.case} with {worker}": faults(it, worker) for it in endings}))
