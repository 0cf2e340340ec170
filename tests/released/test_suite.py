"""`make test-released` accepts only listed differences, and omits only unchanged tests."""

import tomllib
from pathlib import Path

import pytest

from tests.released.selection import has_changed, has_changed_file
from tests.released.suite import HERE, ROOT, apply_differences, upgrade_notes

CHANGELOG = "# Changelog\n## 2.0\n- **Changed result.** It counts right.\n- A typo.\n"
ENTRY = '[[correction]]\nwhy = "w"\nfile = "a.py"\nold = "1"\nnew = "2"\nnote = "counts right"'
TREE = {
    "tests/test_a.py": "from tests import aid\ndef test_a(): own\ndef test_b(): other",
    "tests/aid.py": "from tests.deep import x",
    "tests/deep.py": "x = helper",
    "tests/conftest.py": "fixture; tests.tiers; seed",
    "tests/tiers.py": "table",
}


def test_each_accepted_correction_is_in_the_upgrade_notes():
    corrections = tomllib.loads((HERE / "accepted.toml").read_text()).get("correction", [])
    notes = upgrade_notes((ROOT / "CHANGELOG.md").read_text())
    assert [entry["note"] for entry in corrections if entry["note"] not in notes] == []


def test_a_difference_edits_its_test(tmp_path):
    (tmp_path / "a.py").write_text("assert count == 1")
    apply_differences(tmp_path, ENTRY, CHANGELOG)
    assert (tmp_path / "a.py").read_text() == "assert count == 2"


@pytest.mark.parametrize(
    "edit", [("correction", "break"), ("counts right", "A typo"), ('"1"', '"3"'), ("why", "x")]
)
def test_an_unexplained_or_outdated_difference_is_refused(tmp_path, edit):
    (tmp_path / "a.py").write_text("assert count == 1")
    with pytest.raises(ValueError, match=r"needs|lacks"):
        apply_differences(tmp_path, ENTRY.replace(*edit), CHANGELOG)


@pytest.mark.parametrize(
    ("edit", "is_changed"),
    [
        *(((word, "edited"), True) for word in ("own", "test_a", "helper", "fixture")),
        (("other", "other\npytestmark = slow"), True),
        (("other", "edited"), False),
        (("table", "edited"), False),
        (("seed", "edited"), False),
        (("helper", "helper\ny = added"), False),
    ],
)
def test_a_test_changes_with_its_helpers(tmp_path, edit, is_changed):
    old, new = tmp_path / "old", tmp_path / "new"
    for name, text in TREE.items():
        for root, content in ((old, text), (new, text.replace(*edit))):
            (root / "tests").mkdir(parents=True, exist_ok=True)
            (root / name).write_text(content)
    assert has_changed(old, new, Path("tests/test_a.py"), "test_a") == is_changed
    assert has_changed_file(old, new, Path("tests/test_a.py")) == (is_changed or "other" in edit)
