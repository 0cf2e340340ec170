"""A coverage gate asks for the product's files only, as ordinary reports do."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from mesh.worker.code_metrics import findings
from mesh.worker.shell import Shell

pytest.importorskip("lizard")


@pytest.mark.parametrize(
    ("reported", "changed", "is_missing"),
    [
        ("src/a.py", "tests/test_a.py", False),
        ("src/a.py", "src/a_test.py", False),
        ("src/a.py", "conftest.py", False),
        ("src/a.py", "scripts/release.py", False),
        ("src/a.py", "src/new/b.py", True),
        ("src/a.py", "src/latest.py", True),
        ("a.py", "lib/b.py", True),
        ("tests/test_a.py", "src/a.py", True),
        ("/another/checkout/src/a.py", "src/a.py", True),
    ],
)
def test_a_file_is_missing_only_where_the_report_measures(
    tmp_path: Path, reported: str, changed: str, is_missing: bool
) -> None:
    (tmp_path / changed).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / changed).write_text("def f():\n    return 1\n")
    (tmp_path / "lcov").write_text(f"SF:{reported}\nDA:1,1\nend_of_record\n")
    gate = {"name": "covered", "coverage": 90, "report": "lcov"}
    with closing(Shell(60)) as shell:
        assert len(list(findings(tmp_path, [gate], [changed], shell))) == is_missing
