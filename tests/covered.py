"""
Coverage by package: `make coverage` prints it, and fails below the minimum for lines.

Only the test process is measured, so processes that a test starts and kills do not change the
result.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from attrs import frozen
from coverage import Coverage

ROOT: Final = Path(__file__).resolve().parents[1]
#: Packages in which a bug could lose or forge data, so that the minimum applies.
CRITICAL: Final = ("crdt", "capability", "mesh/replica", "mesh/gossip", "mesh/storage")
PERCENT_MIN: Final = 95.0


@frozen
class PackageCoverage:
    """A package's numbers of executable lines and branches, and the missed lines by file."""

    package: str
    lines: int
    missed: dict[str, str]
    missed_count: int
    branches: int
    branches_taken: int

    @property
    def percent(self) -> float:
        return 100 * (1 - self.missed_count / self.lines)

    @property
    def is_enough(self) -> bool:
        return self.package not in CRITICAL or self.percent >= PERCENT_MIN


def packages() -> Iterator[str]:
    """Yield the folder of every package."""
    for top in ("crdt", "capability", "mesh"):
        for path in sorted((ROOT / top).rglob("__init__.py")):
            yield str(path.parent.relative_to(ROOT))


def measure(data: Coverage, package: str) -> PackageCoverage:
    lines, count, missed, exits = 0, 0, {}, []
    for path in sorted((ROOT / package).glob("*.py")):
        _, statements, _, absent, ranges = data.analysis2(str(path))
        lines += len(statements)
        count += len(absent)
        exits += data.branch_stats(str(path)).values()
        if absent:
            missed[str(path.relative_to(ROOT))] = ranges
    branches, taken = sum(total for total, _ in exits), sum(taken for _, taken in exits)
    return PackageCoverage(package, lines, missed, count, branches, taken)


def main() -> int:
    data = Coverage(config_file=str(ROOT / "pyproject.toml"))
    data.load()
    found = [result for result in (measure(data, name) for name in packages()) if result.lines]
    for result in found:
        if result.package in CRITICAL:
            for path, ranges in result.missed.items():
                print(f"{path}: {ranges}")
    print(f"\n{'package':<18} {'lines':>6} {'missed':>6} {'run':>8} {'branches':>11}")
    for result in found:
        limit = f"  at least {PERCENT_MIN:g} %" if result.package in CRITICAL else ""
        print(
            f"{result.package:<18} {result.lines:>6} {result.missed_count:>6} "
            f"{result.percent:>6.1f} % {f'{result.branches_taken}/{result.branches}':>11}"
            f"{limit}{'' if result.is_enough else '  TOO FEW'}"
        )
    return not all(result.is_enough for result in found)


if __name__ == "__main__":
    sys.exit(main())
