"""The pytest plugin that chooses among a release's tests for `suite.py`, in whose copy it runs."""

import ast
import re
from functools import cache
from pathlib import Path

INTERFACES = ("tests/cli", "tests/mesh/api")
#: These decide when a test runs and how its commands start, but not what it checks.
HARNESS = (
    "tests/cli/fork_server.py",
    "tests/cli/forked.py",
    "tests/quick_tier.py",
    "tests/released/release.py",
    "tests/slow_tier.py",
    "tests/tiers.py",
)
#: The same for these helpers, which find the processes that a test has to end.
HARNESS_NAMES = frozenset({"_has_children", "_is_node_of", "is_process_of"})
#: Here, only fixtures matter to what a test checks. The rest chooses plugins, profiles and seeds.
MAIN_CONFTEST = Path("tests/conftest.py")


def pytest_addoption(parser):
    parser.addoption("--changed-in", type=Path, help="Leave out the tests that this tree has too.")


def pytest_collection_modifyitems(config, items):
    old, new = config.rootpath, config.getoption("changed_in")
    chosen, others = [], []
    for item in items:
        is_public = item.nodeid.startswith(INTERFACES) or "machine" in item.fixturenames
        path, name = item.path.relative_to(old), item.originalname
        is_due = is_public and (new is None or has_changed(old, new, path, name))
        (chosen if is_due else others).append(item)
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
    """Return the names of a file's top-level statements that *new* lacks; "" for unnamed ones."""
    if (new / path).exists() and (new / path).read_bytes() == (old / path).read_bytes():
        return set()
    lost = _statements(old / path) - _statements(new / path)
    if path == MAIN_CONFTEST:
        lost = {(name, text) for name, text in lost if "fixture'" in str(text)}
    return {name for name, _ in lost} - HARNESS_NAMES


def _statements(path):
    found = set()
    for node in ast.parse(path.read_text() if path.exists() else "").body:
        if isinstance(node, ast.ImportFrom):
            # A test is the same after one of the product's names has moved to another module.
            source = "" if node.module.startswith("mesh.") else node.module
            found |= {("", f"{source} {ast.dump(name)}") for name in node.names}
        else:
            found.add((getattr(node, "name", ""), ast.dump(node)))
    # A marker that is added to a whole file can take its tests out of the tiers.
    return found | {("", any("pytestmark" in text for _, text in found))}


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
