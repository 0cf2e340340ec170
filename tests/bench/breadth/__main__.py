"""
Measure every operation on a small and on a large mesh, and fail if one grows too fast.

All times are CPU milliseconds of the node and the client together, so a busy machine changes them
little. `first` is the first call, and `again` the cheapest repetition. `stall` is the most CPU time
that the node spent while a trivial call waited. `MiB` is the rise of the node's peak memory, or the
whole peak of a command that runs without a node, which Linux reports as at least this tool's size.

Some calls can be made only once in a home, and a node's timer may fire meanwhile. So a row that
seems to grow is measured once more on fresh copies, and keeps the cheaper cost of each size.

Nodes listen on loopback only. The exit code is 1 if a row has failed, or has grown faster than its
class allows, and 2 if the set-up has failed.
"""

from __future__ import annotations

import argparse
import re
import shutil
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from tests.bench.breadth.homes import Home, Refused
from tests.bench.breadth.service import built_home
from tests.bench.breadth.survey import Row, Survey

#: A row of class `one` may cost this many times more on the large mesh.
ONE_GROWTH_MAX = 3.0
#: A row of class `all` may grow this much faster than the mesh, as a small one fits in the caches.
ALL_EXCESS_MAX = 2.5
#: A difference below this is noise.
NOISE_MS = 15.0


def is_too_steep(row: Row, factor: float) -> bool:
    (_, small), (_, large) = row.costs
    allowed = ONE_GROWTH_MAX if row.growth == "one" else factor * ALL_EXCESS_MAX
    return large.ms > small.ms * allowed + NOISE_MS


def error_of(row: Row) -> str:
    return next((first.error for first, _ in row.costs if first.error), "")


def print_table(table: dict[str, Row], factor: float) -> None:
    """Print the rows, dearest first."""
    print(f"{'':6}{'small':>14}{'large':>16}")
    print("class   first  again   first   again growth  stall  MiB")
    for title, row in sorted(table.items(), key=lambda item: -item[1].costs[1][0].ms):
        (small_first, small), (first, large) = row.costs
        mark = "TOO STEEP " if is_too_steep(row, factor) else ""
        error = f"  FAILED: {error_of(row)[:80]}" if error_of(row) else ""
        print(
            f"{row.growth:6}{small_first.ms:7.0f}{small.ms:7.0f}{first.ms:8.0f}{large.ms:8.0f}"
            f"{large.ms / small.ms:7.1f}{first.stall_ms:7.0f}{first.mib:5.0f}  {mark}{title}{error}"
        )


def measured(homes: Mapping[int, tuple[Path, dict[str, str]]], only: str) -> dict[str, Row]:
    """Measure the rows that match *only*, on a copy of each home."""
    survey = Survey(only)
    for size, (built, items) in homes.items():
        with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
            survey.visit(Home(shutil.copytree(built, Path(scratch, "home")), dict(items)), size)
    return survey.rows


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.breadth",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--sizes", type=int, nargs=2, default=[500, 5_000], metavar="TASKS")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the homes, or reuse them")
    parser.add_argument("--only", default="", help="a regular expression for the rows' titles")
    options = parser.parse_args()
    small, large = options.sizes
    if not 400 <= small < large:
        parser.error("the sizes must rise, from at least 400")
    factor = large / small
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        homes = {size: built_home(options.keep or Path(scratch), size) for size in (small, large)}
        try:
            rows = measured(homes, options.only)
            if steep := [title for title, row in rows.items() if is_too_steep(row, factor)]:
                print(f"Measured a second time: {'; '.join(steep)}")
                again = measured(homes, "|".join(f"^{re.escape(title)}$" for title in steep))
                rows |= {title: rows[title].cheapest_with(again[title]) for title in steep}
        except Refused as error:
            print(f"The set-up failed: {error}", file=sys.stderr)
            return 2
    print_table(rows, factor)
    failures = sum(is_too_steep(it, factor) or bool(error_of(it)) for it in rows.values())
    print(f"{failures} of {len(rows)} rows have failed or grow too fast.")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
