"""
What 10,000 schedules cost a node while none is due, and what stating one costs.

Two nodes idle side by side, and only one has the schedules. Expected: O(1).
"""

from __future__ import annotations

import time
from typing import Final

import mesh
from tests.bench.measure import Results, Row, cpu_s
from tests.bench.tenants import node_in_process

_TENANTS: Final = 20
_EACH: Final = 500
#: The index and the snapshot have caught up after the first time.
_SETTLE_S: Final = 40.0
_IDLE_S: Final = 60.0

app = mesh.App("Service")
sync = mesh.Handler[int, None](app, "sync")


def run_benchmark() -> Results:
    with node_in_process() as (home, pid), node_in_process() as (_, bare_pid):
        stated_s = []
        with mesh.connect(home=home) as m:
            m.set_tenants(app.swarm(m))
            for tenant in range(_TENANTS):
                before_s = cpu_s(pid)
                for number in range(_EACH):
                    sync.schedule(m, "@yearly", number, tenant=f"c{tenant}", key=str(number))
                stated_s.append((cpu_s(pid) - before_s) / _EACH)
        time.sleep(_SETTLE_S)
        before = cpu_s(pid), cpu_s(bare_pid)
        time.sleep(_IDLE_S)
        idle_s, bare_s = cpu_s(pid) - before[0], cpu_s(bare_pid) - before[1]
    size = f"{_TENANTS * _EACH:,} schedules"
    rows = (
        Row(f"stating one of the first {_EACH}", "the node", size, 1e3 * stated_s[0], "ms"),
        Row(f"stating one of the last {_EACH}", "the node", size, 1e3 * stated_s[-1], "ms"),
        Row("an idle node, of one core", "the node", size, 100 * idle_s / _IDLE_S, "%"),
        Row("an idle node, of one core", "the node", "none", 100 * bare_s / _IDLE_S, "%"),
    )
    return Results(rows)
