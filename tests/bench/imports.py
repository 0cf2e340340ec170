"""
The CPU time of importing a table, and of importing it again with one more row at the top.

Rows have labels, a parent and a dependency. They have no ids, and titles repeat, so the second
import must match every row by content. Expected: O(rows).
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

import trio

from tests.bench.measure import Results, Row
from tests.mesh.features.imports.importing import import_text, offline_member

SIZES = (2_000, 20_000)
_HEADER = "Title,Status,Due,Labels,Description,Parent,Blocked by\n"


def _rows(count: int) -> str:
    return "".join(
        f"Write tests,open,2031-03-24,a,For step {n},Step {n // 50 * 50},Step {n - 1}\n"
        if n % 2
        else f"Step {n},done,,b,,,\n"
        for n in range(count)
    )


async def _measure(count: int, home: Path) -> list[Row]:
    rows, figures = _rows(count), []
    runs = (("import", rows, count), ("import again", f"Write tests,open\n{rows}", 1))
    async with offline_member(home) as member:
        for what, text, created in runs:
            start = time.process_time()
            report = await import_text(member, _HEADER + text, "plan.csv")
            cpu_s = time.process_time() - start
            assert (report["created"], report["updated"]) == (created, 0), report
            figures.append(Row(f"{what}, CPU", "mesh", f"{count:,} rows", cpu_s, "s", "linear"))
    return figures


def run_benchmark() -> Results:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        runs = [trio.run(_measure, count, Path(folder) / str(count)) for count in SIZES]
    return Results(tuple(row for rows in runs for row in rows))
