"""The pytest plugin that chooses among a release's tests for `suite.py`, in whose copy it runs."""

import ast
import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

INTERFACES = ("tests/cli", "tests/mesh/api")
#: These run the README, the guides and the examples.
MANUAL = (
    "tests/test_examples.py",
    "tests/test_guides.py",
    "tests/test_manual.py",
    "tests/test_service_guide.py",
    "tests/test_steering_guide.py",
    "tests/test_transcripts.py",
    "tests/mesh/features/access/test_guide.py",
    "tests/mesh/worker/forge/test_guide.py",
)
#: These decide when a test runs and how its commands start, but not what it checks.
HARNESS = (
    "tests/cli/fork_server.py",
    "tests/cli/forked.py",
    "tests/cost.py",
    "tests/quick_tier.py",
    "tests/released/release.py",
    "tests/resuming.py",
    "tests/slow_tier.py",
    "tests/tiers.py",
    "tests/turns.py",
    "tests/waiting.py",
)
#: The same for these helpers, which find the processes that a test has to end.
HARNESS_NAMES = {"_has_children", "_is_node_of", "is_process_of"}
#: The same for these markers. With any of them, a test still runs in CI.
HARNESS_MARKERS = ("pytest.mark.full", "pytest.mark.new_interpreter", "pytest.mark.quick")
#: The start of the name of a fixture that `accepted.toml` adds, which today's tree cannot have.
ADDED_FIXTURE = "_accepted_"
#: A test is the same after a name that it imports has moved within one of these packages.
MOVABLE = ("mesh.", "tests.")
#: Here, only fixtures matter to what a test checks. The rest chooses plugins, profiles and seeds.
MAIN_CONFTEST = Path("tests/conftest.py")


def pytest_addoption(parser):
    parser.addoption("--changed-in", type=Path, help="Leave out the tests that this tree has too.")
    parser.addoption("--leave-out", type=Path, help="Leave out the cases that this file lists.")


def pytest_collection_modifyitems(config, items):
    old, new = config.rootpath, config.getoption("changed_in")
    listing = config.getoption("leave_out")
    left_out = set(listing.read_text().splitlines()) if listing else set()
    chosen, others = [], []
    for item in items:
        is_public = item.nodeid.startswith(INTERFACES + MANUAL) or "machine" in item.fixturenames
        path, name = item.path.relative_to(old), item.originalname
        is_due = is_public and (new is None or has_changed(old, new, path, name))
        (chosen if is_due and item.nodeid not in left_out else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = chosen


def has_changed(old, new, path, test):
    """Whether the tree *new* has edited or removed a *test* of *old*, or any of its helpers."""
    return test in _lost(old, new, path) or any(
        not name.startswith("test_") for file in _used(old, path) for name in _lost(old, new, file)
    )


def has_changed_file(old, new, path):
    """Whether `has_changed` may hold for any test in the file *path*."""
    return bool(_lost(old, new, path)) or has_changed(old, new, path, test=None)


@cache
def _lost(old, new, path):
    """
    Return the names of a file's top-level statements that *new* lacks; "" for unnamed ones.

    A statement has only moved if another file of *new* has gained it.
    """
    lost = _missing(old / path, new / path)
    if lost:
        lost -= _gained(old, new)
    if path == MAIN_CONFTEST:
        lost = {statement for statement in lost if "fixture'" in statement.code}
    names = {statement.name for statement in lost} - HARNESS_NAMES
    return {name for name in names if not name.startswith(ADDED_FIXTURE)}


@cache
def _gained(old, new):
    """Return the statements that any test file of *new* has, and the same file of *old* lacks."""
    gained = set()
    for file in new.glob("tests/**/*.py"):
        gained |= _missing(file, old / file.relative_to(new))
    return gained


def _missing(file, other):
    """Return the statements of *file* that *other* lacks."""
    if other.exists() and other.read_bytes() == file.read_bytes():
        return set()
    return _statements(file) - _statements(other)


class Statement(NamedTuple):
    """A top-level statement, apart from the file in which it stands."""

    name: str
    code: str
    #: The imports that it uses, except those from `MOVABLE` packages.
    imports: frozenset[str]
    #: The file's markers, if the statement is a test. They can take it out of the tiers.
    markers: frozenset[str]


@cache
def _statements(path):
    if not path.exists():
        return set()
    imports, markers, nodes = {}, frozenset(), []
    for node in ast.parse(path.read_text()).body:
        if isinstance(node, ast.Import | ast.ImportFrom):
            imports |= _fixed_imports(node)
        elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
            listed = getattr(node.value, "elts", [node.value])
            markers = frozenset(map(ast.dump, _without_harness(listed)))
        elif not _is_docstring(node):
            nodes.append(node)
    return {_statement(node, imports, markers) for node in nodes}


def _statement(node, imports, markers):
    match node:
        case ast.Assign(targets=[target, *_]) | ast.TypeAlias(name=target):
            name = ast.unparse(target)
        case _:
            name = getattr(node, "name", "")
    if hasattr(node, "decorator_list"):
        node.decorator_list = _without_harness(node.decorator_list)
    words = {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}
    used = frozenset(imports[word] for word in words if word in imports)
    if not name.startswith("test_"):
        markers = frozenset()
    return Statement(name, ast.dump(node), used, markers)


def _fixed_imports(node):
    """Return the full name of each name that *node* imports, unless its source may move."""
    prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
    if prefix.startswith(MOVABLE) and node.module != "mesh":
        return {}
    return {alias.asname or alias.name: prefix + alias.name for alias in node.names}


def _without_harness(markers):
    return [marker for marker in markers if ast.unparse(marker) not in HARNESS_MARKERS]


def _is_docstring(node):
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


@cache
def _used(root, path):
    """Return a test file, its conftests, and the helpers in `tests` that they name."""
    found, waiting = set(), [path, *(folder / "conftest.py" for folder in path.parents)]
    while waiting:
        file = waiting.pop()
        if file not in found and file.as_posix() not in HARNESS and (root / file).is_file():
            found.add(file)
            waiting += _named(root, file)
    return found


@cache
def _named(root, file):
    """Return the existing modules in `tests` that a file names."""
    found = set()
    text = (root / file).read_text()
    for module, names in re.findall(r"\b(tests(?:\.\w+)*)(?: import (.*))?", text):
        modules = (module, *(f"{module}.{name}" for name in re.findall(r"\w+", names)))
        found |= {Path(f"{name.replace('.', '/')}.py") for name in modules}
    return [path for path in found if (root / path).is_file()]
