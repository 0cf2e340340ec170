"""
The rules that mark single cases of a test `slow`, so that CI stays short. `make slow` runs them.

A case is slow if one of its parameters is a release between the oldest and the latest, unless the
test is marked `every_release`. The marker `slow_with` names further such parameters.
Every campaign is also marked `search`, which leaves it to `make seeds`.
"""

from __future__ import annotations

import pytest

from tests.released.release import COMMITS, FIRST, LATEST

OTHER_RELEASES = tuple(release for release in COMMITS if release not in {FIRST, LATEST})


# This runs before pytest applies `-m` and `-k`.
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if "share_s" in item.fixturenames:
            item.add_marker(pytest.mark.search)
        if _has_slow_parameter(item):
            item.add_marker(pytest.mark.slow)


def _has_slow_parameter(item: pytest.Function) -> bool:
    slow = [value for marker in item.iter_markers("slow_with") for value in marker.args]
    if not item.get_closest_marker("every_release"):
        slow += OTHER_RELEASES
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return any(isinstance(value, str) and value in slow for value in parameters.values())
