"""
The test tiers: no marker (`make test`), `full` (`make test-full`) and `slow` (`make slow`).

`quick_tier.py` and `slow_tier.py` add those markers by rule. These tiers are gates: they have the
same cases and seeds in every run. A slow test that is also marked `search` looks for new faults on
new seeds, and `make seeds` runs it instead.

A *campaign* is a search that uses the fixture `campaign` or `share_s`. Campaigns run last, and
share the time that the other tests have left of `--minutes`.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

pytest_plugins = ["tests.cli.forked", "tests.slow_tier"]

#: The first of this run's seeds.
SEED = "MESH_SIM_SEED"
#: The name of the test property whose values are printed at the end, from any worker process.
SUMMARY = "summary"
#: An unmarked test that takes more CPU time is listed at the end. It does not fail, because the
#: time depends on the machine.
UNMARKED_CPU_S_MAX = 3.0

#: Yields new seeds until the test's time is used up; the argument is the least number of them.
Campaign = Callable[..., Iterator[int]]

_DEADLINE = "MESH_SLOW_UNTIL"
_FRACTION = pytest.StashKey[float]()


def tiered(cases: Iterable[Any], *, quick: int, full: int | None = None) -> list[Any]:
    """Mark parameters: none on the first *quick*, `full` on the next *full*, `slow` on the rest."""
    slow_from = sys.maxsize if full is None else quick + full
    return [
        pytest.param(case, marks=pytest.mark.slow if at >= slow_from else pytest.mark.full)
        if at >= quick
        else case
        for at, case in enumerate(cases)
    ]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--longest-first", action="store_true", help="Start each worker on long files."
    )


def pytest_configure(config: pytest.Config) -> None:
    # Worker processes inherit the variable.
    if not hasattr(config, "workerinput"):
        os.environ[_DEADLINE] = str(time.time() + 60 * config.getoption("minutes"))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    """Move the campaigns to the end, and give each its fraction of the time left when it starts."""
    if config.getoption("longest_first"):
        items[:] = longest_first(items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
    campaigns = [item for item in items if "share_s" in item.fixturenames]
    cases = Counter(item.function for item in campaigns)
    weights = {
        item: item.get_closest_marker("slow").kwargs.get("shares", 1) / cases[item.function]
        for item in campaigns
    }
    items.sort(key=lambda item: (item in weights, -weights.get(item, 0)))
    left = sum(weights.values())
    for item in items[len(items) - len(campaigns) :]:
        item.stash[_FRACTION] = weights[item] / left
        left -= weights[item]
        item.add_marker(pytest.mark.timeout(60 * config.getoption("minutes") + 3_600), append=False)


def longest_first(items: list[pytest.Function], workers: int) -> list[pytest.Function]:
    """
    Order tests for `--dist worksteal`, which gives each worker one equal slice, in order.

    Every slice starts with the files that have the longest time limits, so that no long test is
    left for the end. A file stays together where it fits, because its tests share fixtures.
    """
    files: dict[Path, list[pytest.Function]] = {}
    for item in items:
        files.setdefault(item.path, []).append(item)
    sizes = [(len(items) + worker) // workers for worker in range(workers)]
    slices: list[list[pytest.Function]] = [[] for _ in sizes]
    for waiting in sorted(files.values(), key=lambda tests: -max(map(_time_limit_s, tests))):
        while waiting:
            worker = max(range(workers), key=lambda it: sizes[it] - len(slices[it]))
            room = sizes[worker] - len(slices[worker])
            slices[worker] += waiting[:room]
            del waiting[:room]
    return [item for tests in slices for item in tests]


def _time_limit_s(item: pytest.Function) -> float:
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker and marker.args else 0


@pytest.fixture
def share_s(request: pytest.FixtureRequest) -> float:
    """This campaign's seconds: at most half of those left, since another may be queued behind."""
    left_s = max(0.0, float(os.environ[_DEADLINE]) - time.time())
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    return left_s * min(0.5, workers * request.node.stash[_FRACTION])


@pytest.fixture
def campaign(request: pytest.FixtureRequest, share_s: float) -> Iterator[Campaign]:
    """New seeds for this campaign. After a failure, the last one printed repeats it."""
    first, end_s, drawn = int(os.environ[SEED]), time.monotonic() + share_s, 0

    def seeds(at_least: int = 1) -> Iterator[int]:
        nonlocal drawn
        while drawn < at_least or time.monotonic() < end_s:
            print(f"{SEED}={first + drawn}")
            drawn += 1
            yield first + drawn - 1

    yield seeds
    request.node.user_properties.append((SUMMARY, f"{request.node.name}: {drawn} from {first}"))


def _cpu_s() -> float:
    return sum(os.times()[:4])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    began_s = _cpu_s()
    result = yield
    is_marked = any(map(item.get_closest_marker, ("full", "slow", "bench", "hypothesis")))
    if not is_marked and (took_s := _cpu_s() - began_s) > UNMARKED_CPU_S_MAX:
        item.user_properties.append(("expensive", f"{item.nodeid}: {took_s:.1f} s of CPU time"))
    return result


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for reports in terminalreporter.stats.values() for report in reports]
    properties = [pair for report in reports for pair in getattr(report, "user_properties", ())]
    for wanted, title in ((SUMMARY, "seeds"), ("expensive", "consider marking these `full`")):
        if lines := sorted({str(line) for name, line in properties if name == wanted}):
            terminalreporter.section(title)
            terminalreporter.write_line("\n".join(lines))
    if count := terminalreporter.config.getoption("durations"):
        seconds: Counter[str] = Counter()
        for report in reports:
            if isinstance(report, pytest.TestReport):
                seconds[report.fspath] += report.duration
        terminalreporter.section(f"slowest files, of {seconds.total():.0f}s in all workers")
        for file, took_s in seconds.most_common(count):
            terminalreporter.write_line(f"{took_s:.0f}s {file}")
