"""
The rule that marks journeys and properties `full`, so that `make test` stays quick.

The marker `quick` exempts a test from this rule, but not from a `full` of its own or of its file.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

_FILE_MARKERS = re.compile(r"(?m)^pytestmark = (\[[^]]*\]|.*)")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--quick-files", action="store_true", help="Do not import files without quick tests."
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.getoption("quick_files") and collection_path.match("test_*.py"):
        return has_no_quick_tests(collection_path) or None
    return None


def has_no_quick_tests(file: Path) -> bool:
    """Whether that is certain without importing *file*."""
    text = file.read_text()
    markers = set(re.findall(r"\bmark\.(\w+)", "".join(_FILE_MARKERS.findall(text))))
    if markers & {"full", "slow", "bench"}:
        return True
    return "integration" in markers and "mark.quick" not in text


# This runs after conftest.py has marked the journeys, and before pytest applies `-m`.
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        is_journey = any(map(item.get_closest_marker, ("integration", "netns")))
        is_property = getattr(item.obj, "is_hypothesis_test", False)
        if (is_journey or is_property) and not item.get_closest_marker("quick"):
            item.add_marker(pytest.mark.full)
