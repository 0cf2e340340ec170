"""The rules that choose the tests of `make test` and of CI, and their order."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.quick_tier import has_no_quick_tests
from tests.tiers import longest_first

TESTS = Path(__file__).parent


@pytest.mark.parametrize(
    ("text", "is_left_out"),
    [
        ("pytestmark = pytest.mark.full", True),
        ("pytestmark = [\n    pytest.mark.timeout(9),\n    pytest.mark.slow,\n]", True),
        ("pytestmark = pytest.mark.integration", True),
        ("pytestmark = pytest.mark.integration\n@pytest.mark.quick", False),
        ("pytestmark = pytest.mark.timeout(9)\n@pytest.mark.full", False),
    ],
)
def test_only_a_marker_of_the_whole_file_spares_its_import(tmp_path, text, is_left_out):
    (tmp_path / "test_a.py").write_text(text)
    assert has_no_quick_tests(tmp_path / "test_a.py") == is_left_out


def test_the_quick_tier_has_a_file_for_every_package():
    folders = {file.parent.relative_to(TESTS) for file in TESTS.rglob("test_*.py")}
    packages = [it for it in folders if (TESTS.parent / it / "__init__.py").exists()]
    lacking = [
        it for it in packages if all(map(has_no_quick_tests, (TESTS / it).rglob("test_*.py")))
    ]
    assert packages and lacking == []


def test_each_workers_slice_starts_with_a_long_file_and_no_test_is_lost():
    def file(name, count, limit_s):
        marker = pytest.mark.timeout(limit_s).mark if limit_s else None
        return [SimpleNamespace(path=name, get_closest_marker=lambda _: marker)] * count

    items = [*file("a", 6, 0), *file("b", 2, 300), *file("c", 1, 900), *file("d", 2, 600)]
    # xdist gives the three workers 3, 4 and 4 tests.
    assert "".join(item.path for item in longest_first(items, 3)) == "bbacaaaddaa"
