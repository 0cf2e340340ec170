"""The tables and rules that choose the tests of `make test` and of CI, and their order."""

from types import SimpleNamespace

import pytest

from tests.cli.forked import NEW_INTERPRETER
from tests.quick_tier import COSTLY, KEPT, TESTS, has_no_quick_tests
from tests.slow_tier import CASES_IN_CI, EVERY_RELEASE
from tests.tiers import longest_first


def test_the_tables_name_existing_tests():
    for entry in (*COSTLY, *KEPT):
        path, _, function = entry.partition("::")
        assert (TESTS / path).exists(), entry
        assert not function or f"def {function}(" in (TESTS / path).read_text(), entry


def test_the_quick_tier_has_a_file_for_every_package():
    folders = {file.parent.relative_to(TESTS) for file in TESTS.rglob("test_*.py")}
    packages = [it for it in folders if (TESTS.parent / it / "__init__.py").exists()]
    lacking = [
        it for it in packages if all(map(has_no_quick_tests, (TESTS / it).rglob("test_*.py")))
    ]
    assert packages and lacking == []


def test_the_slow_tier_and_the_fork_server_name_existing_tests():
    names = [f"{file}::{start}" for file, starts in CASES_IN_CI.items() for start in starts]
    for name in (*names, *EVERY_RELEASE, *NEW_INTERPRETER):
        path, _, start = name.partition("::")
        assert f"def {start.partition('[')[0]}" in (TESTS / path).read_text(), name


def test_each_workers_slice_starts_with_a_long_file_and_no_test_is_lost():
    def file(name, count, limit_s):
        marker = pytest.mark.timeout(limit_s).mark if limit_s else None
        return [SimpleNamespace(path=name, get_closest_marker=lambda _: marker)] * count

    items = [*file("a", 6, 0), *file("b", 2, 300), *file("c", 1, 900), *file("d", 2, 600)]
    # xdist gives the three workers 3, 4 and 4 tests.
    assert "".join(item.path for item in longest_first(items, 3)) == "bbacaaaddaa"
