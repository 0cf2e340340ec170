"""The tables and rules that choose the tests of `make test`."""

from tests.quick_tier import COSTLY, KEPT, TESTS, has_no_quick_tests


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
