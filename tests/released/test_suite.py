"""`make test-released` accepts only listed differences, and omits only unchanged tests."""

import runpy
import tomllib
from pathlib import Path

import pytest

from tests.released.selection import has_changed, has_changed_file
from tests.released.suite import HERE, ROOT, apply_differences, upgrade_notes

CHANGELOG = "# Changelog\n## 2.0\n- **Changed result.** It counts right.\n- A typo.\n"
ENTRY = '[[correction]]\nwhy = "w"\nfile = "a.py"\nold = "1"\nnew = "2"\nnote = "counts right"'
TREE = {
    "tests/test_a.py": "from tests import aid\nimport own\ndef test_a(): own\ndef test_b(): other",
    "tests/aid.py": "from tests.deep import x",
    "tests/deep.py": "x = helper",
    "tests/conftest.py": "fixture; tests.tiers; seed",
    "tests/tiers.py": "table",
}


def write_tree(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_each_accepted_correction_is_in_the_upgrade_notes():
    corrections = tomllib.loads((HERE / "accepted.toml").read_text()).get("correction", [])
    notes = upgrade_notes((ROOT / "CHANGELOG.md").read_text())
    assert [entry["note"] for entry in corrections if entry["note"] not in notes] == []


def test_a_withdrawn_test_is_removed_and_the_others_stay(tmp_path):
    (tmp_path / "a.py").write_text("def test_a(): ...\ndef test_b(): ...")
    entry = '[[withdrawn]]\nwhy = "w"\nfile = "a.py"\ntests = ["test_a"]'
    apply_differences(tmp_path, entry, CHANGELOG)
    assert {"test_a", "test_b"} & runpy.run_path(tmp_path / "a.py").keys() == {"test_b"}
    with pytest.raises(ValueError, match="lacks"):
        apply_differences(tmp_path, entry.replace("test_a", "test_c"), CHANGELOG)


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
        (("import own", "import another as own"), True),
        (("other", "other\npytestmark = pytest.mark.full"), False),
        (("def test_a", "@pytest.mark.full\ndef test_a"), False),
        (("other", "edited"), False),
        (("table", "edited"), False),
        (("seed", "edited"), False),
        (("helper", "helper\ny = added"), False),
    ],
)
def test_a_test_changes_with_its_helpers(tmp_path, edit, is_changed):
    old = write_tree(tmp_path / "old", TREE)
    new = write_tree(tmp_path / "new", {name: text.replace(*edit) for name, text in TREE.items()})
    assert has_changed(old, new, Path("tests/test_a.py"), "test_a") == is_changed
    is_file_changed = is_changed or edit == ("other", "edited")
    assert has_changed_file(old, new, Path("tests/test_a.py")) == is_file_changed


@pytest.mark.parametrize(
    ("edit", "is_changed"),
    [
        (("", ""), False),
        (("helper", "edited"), True),
        (("test_a(): own", "test_a(): edited"), True),
        (("import own", "import own\npytestmark = slow"), True),
    ],
)
def test_a_test_that_has_only_moved_is_unchanged(tmp_path, edit, is_changed):
    moved = {
        **TREE,
        "tests/below/test_b.py": TREE["tests/test_a.py"],
        "tests/aid.py": "from tests.below.shared import x",
        "tests/below/shared.py": TREE["tests/deep.py"],
    }
    del moved["tests/test_a.py"], moved["tests/deep.py"]
    old = write_tree(tmp_path / "old", TREE)
    new = write_tree(tmp_path / "new", {name: text.replace(*edit) for name, text in moved.items()})
    assert has_changed(old, new, Path("tests/test_a.py"), "test_a") == is_changed


def test_an_old_copy_elsewhere_does_not_hide_an_edit(tmp_path):
    tree = {**TREE, "tests/copy.py": TREE["tests/deep.py"]}
    old = write_tree(tmp_path / "old", tree)
    new = write_tree(tmp_path / "new", {**tree, "tests/deep.py": "x = edited"})
    assert has_changed(old, new, Path("tests/test_a.py"), "test_a")
