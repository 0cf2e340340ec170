"""
Each test's CPU time, with that of all processes that it has started.

`--cost FILE` appends a line for each test. `python -m tests.cost FILE` lists the costliest ones,
and with `--costly` it prints `costly.txt`, the cases that CI runs in turns.

`os.times` would miss the nodes, for which no test waits, so this reads a counter of Linux that
every descendant inherits.
"""

from __future__ import annotations

import argparse
import ctypes
import os
import platform
import struct
import sys
import time
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest

_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
#: A `perf_event_attr`: the software event "task clock", with the flag `inherit`.
_TASK_CLOCK = struct.pack("IIQQQQQ", 1, 128, 1, 0, 0, 0, 2).ljust(128, b"\0")
_CLOSE_ON_EXEC = 8
_LISTED = 30
#: A case that takes more CPU time is costly. In `make test-full`, about one case in five does.
CHEAP_CPU_S_MAX = 1.0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cost", type=Path, help="Append each test's CPU time to this file.")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("cost"):
        config.pluginmanager.register(Recorder(path.absolute()))


class Recorder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._counter = -1
        if sys.platform == "linux" and (call := _PERF_EVENT_OPEN.get(platform.machine())):
            self._counter = ctypes.CDLL(None).syscall(call, _TASK_CLOCK, 0, -1, -1, _CLOSE_ON_EXEC)
        if self._counter < 0:
            raise pytest.UsageError("--cost needs Linux's perf_event_open; try it as root")
        path.parent.mkdir(parents=True, exist_ok=True)

    def _seconds(self) -> tuple[float, float]:
        """Return the CPU time with all descendants, and that of this process alone."""
        (nanoseconds,) = struct.unpack("Q", os.read(self._counter, 8))
        return nanoseconds / 1e9, time.process_time()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None]:
        total_before_s, own_before_s = self._seconds()
        result = yield
        total_s, own_s = self._seconds()
        with self._path.open("a") as file:
            file.write(
                f"{total_s - total_before_s:.3f}\t{own_s - own_before_s:.3f}\t{item.nodeid}\n"
            )
        return result


def costly_cases(rows: list[list[str]]) -> list[str]:
    return sorted({name for total_s, _, name in rows if float(total_s) > CHEAP_CPU_S_MAX})


def print_costliest(rows: list[list[str]]) -> None:
    for title, separator in (("file", "::"), ("test", "[")):
        totals, own = Counter(), Counter()
        for total_s, own_s, name in rows:
            totals[name.partition(separator)[0]] += float(total_s)
            own[name.partition(separator)[0]] += float(own_s)
        print(f"  CPU s  in pytest  {title}")
        print(f"{totals.total():7.0f} {own.total():10.0f}  all {len(totals)}")
        for name, total_s in totals.most_common(_LISTED):
            print(f"{total_s:7.1f} {own[name]:10.1f}  {name}")


def main() -> None:
    parser = argparse.ArgumentParser(description="List the tests that cost most CPU time.")
    parser.add_argument("file", type=Path, help="What --cost has recorded.")
    parser.add_argument("--costly", action="store_true", help="Print the ids of all costly cases.")
    arguments = parser.parse_args()
    rows = [line.split("\t", 2) for line in arguments.file.read_text().splitlines()]
    if arguments.costly:
        print(*costly_cases(rows), sep="\n")
    else:
        print_costliest(rows)


if __name__ == "__main__":
    main()
