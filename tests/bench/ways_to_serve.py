"""
The work of `tiny_tasks` through each way to serve it, beside a program with its own node.

The baseline runs a synchronous handler. Two further programs run an async one, under asyncio and
under trio. Another connects to a node of `mesh up`, and the last leaves the tasks to `mesh work`
on such a node. The CPU time is that of all processes, except the commands of `mesh work`.
Expected: O(1).
"""

from __future__ import annotations

from typing import Final

from tests.bench.measure import Results
from tests.bench.tiny_tasks import Entrant, compare, results_of

_WAYS: Final = {
    "mesh": Entrant("mesh"),
    "asyncio": Entrant("mesh asyncio"),
    "trio": Entrant("mesh trio"),
    "mesh up": Entrant("mesh up"),
    "mesh work": Entrant("mesh work"),
}


def run_benchmark() -> Results:
    return results_of(compare(_WAYS, rounds=3))
