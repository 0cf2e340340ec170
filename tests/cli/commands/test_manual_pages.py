"""`mesh help --page` prints the pages that messages and help refer to."""

import ast
import re

import pytest

import mesh
from cli.app import App
from cli.commands.help import FOLDER, MERGED, find_page
from cli.group import run
from mesh.core.errors import NotFound, UsageError


@pytest.mark.parametrize(
    "name", ["queries", "docs/reference/tasks/queries.md", "../tasks/queries.md#views"]
)
def test_a_page_is_found_by_its_name_its_path_or_a_link(name, capsys):
    assert run(App(), ["help", "--page", name]) == 0
    page = FOLDER / "reference/tasks/queries.md"
    assert capsys.readouterr().out == page.read_text()


def test_the_python_reference_has_signatures_in_place_of_directives(capsys):
    assert run(App(), ["help", "--page", "python"]) == 0
    page = capsys.readouterr().out
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```", page)
    defined = {getattr(it, "name", ""): it for block in blocks for it in ast.parse(block).body}
    session, handler = (
        {it.name: it.args for it in defined[name].body if hasattr(it, "args")}
        for name in ("Session", "Handler")
    )

    assert ":::" not in page
    assert set(mesh.__all__) - {"JsonValue"} <= set(defined)
    assert "set_budget" in session, "an inherited method"
    assert "perform" not in session, "a hidden method"
    assert [it.arg for it in handler["submit"].posonlyargs] == ["by", "value"]
    assert {"key", "tenant", "timeout"} <= {it.arg for it in handler["submit"].kwonlyargs}


@pytest.mark.parametrize("name", ["", "ueries", "*", "../README.md"])
def test_other_names_are_not_found(name):
    with pytest.raises(NotFound):
        run(App(), ["help", "--page", name])


@pytest.mark.parametrize("other", ["create", "--all"])
def test_a_page_excludes_other_topics(other):
    with pytest.raises(UsageError):
        run(App(), ["help", "--page", "queries", other])


def test_a_name_of_two_pages_needs_its_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("cli.commands.help.FOLDER", tmp_path)
    for folder in ("guides", "reference"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "steps.md").touch()
    with pytest.raises(UsageError):
        find_page("steps")
    assert find_page("guides/steps") == tmp_path / "guides/steps.md"


def test_every_page_that_a_message_names_is_found():
    root = FOLDER.parent
    sources = (path.read_text() for name in ("cli", "mesh") for path in (root / name).rglob("*.py"))
    names = {name for text in sources for name in re.findall(r"help --page ([a-z/-]+)", text)}
    assert "queries" in names
    for name in names:
        assert find_page(name).is_file()


@pytest.mark.parametrize(("former", "present"), MERGED.items())
def test_a_merged_page_is_found_by_its_released_name(former, present):
    assert not (FOLDER / former).exists()
    for name in (former, former.rpartition("/")[2].removesuffix(".md")):
        assert find_page(name).samefile(FOLDER / present)
