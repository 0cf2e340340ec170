"""Check that the manual's links, commands, options and log events match the code."""

import ast
import importlib.util
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import worknode_mesh
from cli.group import mesh
from mesh.core import errors
from tools import cli_reference as reference

ROOT = Path(__file__).parent.parent
DOCS = ROOT / "docs"
PAGES = [
    ROOT / "README.md",
    ROOT / "ARCHITECTURE.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "SECURITY.md",
]
PAGES += sorted(DOCS.rglob("*.md"))
LINK = re.compile(r"\[[^\]]*\]\((?!https?://|mailto:)([^)\s]+)\)")
FENCE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"``.+?``|`[^`]+`", re.DOTALL)


def prose(page: Path) -> str:
    return FENCE.sub("", page.read_text())


def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub and mkdocs name them."""
    headings = re.findall(r"^#+ (.+)$", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", text).strip().lower().replace(" ", "-") for text in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_relative_link_resolves(page: Path) -> None:
    broken = []
    for target in LINK.findall(CODE.sub("", prose(page))):
        path, _, anchor = target.partition("#")
        file = (page.parent / path).resolve() if path else page
        is_page = file.suffix == ".md" and file.exists()
        if not file.exists() or (anchor and is_page and anchor not in anchors(file)):
            broken.append(target)
    assert broken == []


def test_every_source_file_that_a_page_names_exists() -> None:
    tests = {path.name for path in (ROOT / "tests").rglob("test_*.py")}
    source = re.compile(r"`((?:capability|cli|crdt|mesh|simulations|tests|tools)/[\w/]+\.py)`")
    missing = []
    for page in PAGES:
        text = prose(page)
        missing += [path for path in source.findall(text) if not (ROOT / path).exists()]
        missing += [name for name in re.findall(r"`(test_\w+\.py)`", text) if name not in tests]
    assert missing == []


def commands(group: click.Group, before: str = "") -> Iterator[str]:
    context = click.Context(group)
    for name in group.list_commands(context):
        found = group.get_command(context, name)
        if isinstance(found, click.Group):
            yield from commands(found, f"{before}{name} ")
        else:
            yield f"{before}{name}"


def groups(group: click.Group) -> set[str]:
    context = click.Context(group)
    found = {name: group.get_command(context, name) for name in group.list_commands(context)}
    return {name for name, command in found.items() if isinstance(command, click.Group)}


def named(text: str) -> set[str]:
    """The commands that appear as `mesh NAME …` in the text."""
    spans = [span.strip("` \n") for span in CODE.findall(text)]
    words = [
        " ".join(span.split()).removeprefix("mesh ").split() for span in spans if _is_call(span)
    ]
    known = groups(mesh)
    return {" ".join(word[: 2 if word[0] in known and len(word) > 1 else 1]) for word in words}


def _is_call(span: str) -> bool:
    return re.match(r"mesh\s+[a-z]", span) is not None


@pytest.mark.full
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_command_that_a_page_names_exists(page: Path) -> None:
    real = set(commands(mesh)) | groups(mesh)
    assert sorted(named(prose(page)) - real) == []


def test_the_command_reference_is_up_to_date() -> None:
    page = reference.PAGE.read_text()
    assert page == reference.render(), "run `make generate`"
    assert sorted(set(commands(mesh)) - named(prose(reference.PAGE))) == []


def calls(page: Path) -> Iterator[list[str]]:
    """The words of each `mesh …` call in a page's code, up to a comment, pipe or nested command."""
    spans = [span.strip("` ") for span in CODE.findall(prose(page))]
    for block in re.findall(
        r"^```(?:sh|console)\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL
    ):
        spans += [line.removeprefix("$ ") for line in block.replace("\\\n", " ").splitlines()]
    for span in filter(_is_call, spans):
        unquoted = re.sub(r"'[^']*'|\"[^\"]*\"", "TEXT", span)
        yield re.split(r" (?:--|#|&&|\|) |;|\[-- ", unquoted)[0].split()[1:]


@pytest.mark.parametrize(
    "page", [page for page in PAGES if page != reference.PAGE], ids=lambda page: page.name
)
def test_every_option_that_a_page_uses_exists(page: Path) -> None:
    context = click.Context(mesh)
    wrong = []
    for words in calls(page):
        command = mesh.get_command(context, words[0])
        if isinstance(command, click.Group) and len(words) > 1 and words[1][0].islower():
            command = command.get_command(context, words[1])
        assert command is not None, words
        known = {name for param in command.params for name in (*param.opts, *param.secondary_opts)}
        used = set(re.findall(r"(?<![\w-])--?[a-z][a-z-]*", " ".join(words)))
        wrong += [f"{command.name} {option}" for option in sorted(used - known - {"--help"})]
    assert wrong == []


def test_the_index_links_to_every_page() -> None:
    index = (DOCS / "index.md").read_text()
    pages = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")} - {"index.md"}
    assert sorted(name for name in pages if f"]({name})" not in index) == []


def test_every_name_in_the_python_reference_exists() -> None:
    targets = re.findall(r"^::: (\S+)$", (DOCS / "reference/python.md").read_text(), re.MULTILINE)
    assert targets
    for target in targets:
        package, _, attribute = target.rpartition(".")
        path = ROOT.joinpath(*target.split("."))
        if not path.with_suffix(".py").exists() and not (path / "__init__.py").exists():
            source = ROOT.joinpath(*package.split(".")).with_suffix(".py").read_text()
            nodes = ast.parse(source).body
            aliases = {ast.unparse(it.target) for it in nodes if isinstance(it, ast.AnnAssign)}
            assert attribute in {getattr(node, "name", None) for node in nodes} | aliases, target


def test_the_python_reference_has_exactly_the_public_names() -> None:
    page = (DOCS / "reference/python.md").read_text()
    documented = set(re.findall(r"^::: mesh\.\S*?(\w+)$", page, re.MULTILINE))
    packages = map(importlib.import_module, ("mesh", "mesh.testing"))
    assert documented == {name for package in packages for name in package.__all__}
    assert documented == set(worknode_mesh.__all__) - {"main"}
    named = documented - {"JsonValue"}  # A type alias does not know its name.
    assert {getattr(worknode_mesh, name).__name__ for name in named} == named
    assert worknode_mesh.JsonValue is importlib.import_module("mesh").JsonValue


@pytest.mark.parametrize(("name", "header"), [("Session", "`m`"), ("Task", "`task`")])
def test_the_python_reference_lists_or_hides_each_member(name: str, header: str) -> None:
    page = (DOCS / "reference/python.md").read_text()
    table = page.partition(f" of {header} |\n")[2].partition("\n\n")[0]
    options = page.partition(f".{name}\n")[2]
    hidden = options.partition("!^(")[2].partition(")")[0].split("|")
    cls = getattr(worknode_mesh, name)
    members = {member for base in cls.__mro__ if base is not dict for member in vars(base)}
    public = [member for member in members if not member.startswith("_")]
    assert sorted([*re.findall(r"`(\w+)`", table), *hidden]) == sorted(public)


def test_a_guide_has_no_table_and_no_older_version_and_links_to_its_rules() -> None:
    for page in (DOCS / "guides").glob("*.md"):
        assert not re.search(r"(?m)^\||\b0\.\d\.0\b", prose(page)), page.name
        assert "](../reference/" in prose(page), page.name


@pytest.mark.full
@pytest.mark.skipif(
    importlib.util.find_spec("material") is None or importlib.util.find_spec("mkdocs") is None,
    reason="what builds the site is not installed: pip install -e '.[docs]', or `make docs`",
)
def test_the_site_builds_strictly(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--quiet", "-d", str(tmp_path)],
        check=False,
        cwd=ROOT,
        env={**os.environ, "NO_MKDOCS_2_WARNING": "1"},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    reference = (tmp_path / "reference/python/index.html").read_text()
    assert "BackPressure" in reference
    assert 'Session.ask"' in reference
    assert "Task.settle" not in reference
    elsewhere = re.findall(r'<(?:script|link)[^>]+(?:src|href)="https?://[^"]*', reference)
    assert elsewhere == []


EVENT = re.compile(
    r"""\b(?:Log\(\s*(?:"(?P<level>\w+)"|level),\s*|_(?:note|warn|line)\((?:session,\s*)?)"""
    r"""\s*"(?P<event>[^"]+)\""""
)


def test_every_log_event_is_documented_with_its_level() -> None:
    page = (DOCS / "reference/operations/monitoring.md").read_text()
    rows = re.findall(r"^\| (`[^|]+`) \| (info|warning|error) \|", page, re.MULTILINE)
    on_page = {event: level for events, level in rows for event in re.findall(r"`([^`]+)`", events)}
    found: dict[str, str | None] = {}
    for package in ("capability", "mesh", "cli"):
        for path in sorted((ROOT / package).rglob("*.py")):
            for match in EVENT.finditer(path.read_text()):
                found[match["event"]] = match["level"] or found.get(match["event"])
    events = {event for event in found if re.fullmatch(r"[a-z]+\.[a-z_]+", event)}
    assert len(events) > 20
    assert sorted(events ^ set(on_page)) == []
    assert {e: found[e] for e in events if found[e]} == {e: on_page[e] for e in events if found[e]}


def test_examples_in_python_are_python() -> None:
    for page in PAGES:
        for block in re.findall(
            r"^```python\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL
        ):
            ast.parse(block)


def test_every_exit_code_is_documented() -> None:
    table = re.findall(
        r"^\| (\d) \| ", (DOCS / "reference/conventions.md").read_text(), re.MULTILINE
    )
    classes = [errors.MeshError]
    for found in classes:
        classes += found.__subclasses__()
    assert {str(found.exit_code) for found in classes} <= set(table)


def test_the_guides_of_one_repository_give_no_two_tasks_the_same_title() -> None:
    guides = [page.read_text() for page in (DOCS / "guides").glob("*.md")]
    text = "".join(guide for guide in guides if "the clone `shop`" in guide)
    text += (DOCS / "start/first-night.md").read_text()
    text += (DOCS / "reference/agents/machines.md").read_text()
    titles = re.findall(r"mesh create '([^']+)'", text)
    assert len(set(titles)) == len(titles) > 10


def test_no_two_pages_have_the_same_name() -> None:
    names = [page.name for page in DOCS.rglob("*.md")]
    assert len(set(names)) == len(names)


def test_every_page_that_the_source_names_exists() -> None:
    packages = ("capability", "cli", "crdt", "mesh", "simulations", "tools")
    sources = (path for name in packages for path in (ROOT / name).rglob("*.py"))
    pages = {it for path in sources for it in re.findall(r"docs/[\w/-]+\.md", path.read_text())}
    assert "docs/reference/cli.md" in pages
    assert sorted(page for page in pages if not (ROOT / page).exists()) == []
